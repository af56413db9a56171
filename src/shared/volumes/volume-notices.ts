/** Starts the notice of a replicated volume that has all its replicas, of which none may take over. */
export const NO_FAILOVER = 'no automatic failover'

/**
 * Data that a container writes to an anonymous volume or its own layer, instead of a mount. All are paths in the
 * container.
 */
export interface StrayData {
  /** The volume that the image declares, or the directory of a database. */
  readonly path: string
  readonly mount: string
  /** One of the written files, or "its database". */
  readonly file: string
}

export function formatStrayData({ path, mount, file }: StrayData): string {
  return `it writes ${file} to ${path}, outside the volume that is mounted at ${mount}`
}
