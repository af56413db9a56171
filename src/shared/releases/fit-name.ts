/** Shortens the names that Essaim puts together. Pure, and also for the browser. */

/** Applies to service names, network names and domain labels (RFC 1035). */
export const MAX_DNS_LABEL_LENGTH = 63

const HASH_LENGTH = 8

/** FNV-1a. It keeps names apart, and is no protection against somebody who chooses them. */
function hashName(name: string): string {
  let hash = 0x811c9dc5
  for (const byte of new TextEncoder().encode(name)) hash = Math.imul(hash ^ byte, 0x01000193)
  return (hash >>> 0).toString(16).padStart(HASH_LENGTH, '0')
}

/** Returns a name that fits as it is. In a longer one, a hash of the whole name replaces the end. */
export function fitName(name: string, maxLength = MAX_DNS_LABEL_LENGTH): string {
  if (name.length <= maxLength) return name
  return name.slice(0, Math.max(0, maxLength - HASH_LENGTH)) + hashName(name).slice(0, Math.max(0, maxLength))
}

/** Returns a key that fits behind the name of its stack and `_`. */
export const fitKey = (stack: string, key: string, maxLength = MAX_DNS_LABEL_LENGTH): string =>
  fitName(key, maxLength - stack.length - 1)
