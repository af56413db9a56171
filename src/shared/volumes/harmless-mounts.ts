/** Recognises the mounts that look like a use of the host, but work in a user namespace. */

/** Returns true for the host's time zone files. Every user may read them, so their owner does not matter. */
export function isTimeZonePath(path: string): boolean {
  return /^\/(etc\/(localtime|timezone)|usr\/share\/zoneinfo(\/[\w+-]+)*\/?)$/.test(path)
}

/**
 * Returns true if a volume's options create a new tmpfs. With `bind`, the kernel ignores the type and mounts the
 * device.
 */
export function isTmpfsVolume(driver: string, options: Readonly<Record<string, string>>): boolean {
  return ['', 'local'].includes(driver) && options['type'] === 'tmpfs' && !/bind|remount/.test(options['o'] ?? '')
}
