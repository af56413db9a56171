/** Limits that nodes and managers must agree on. */

/** The leader refuses a report about volumes with more items. The node sends several. */
export const MAX_REPORT_ITEMS = 100

/** The name of a replicated volume's snapshot: see src/shared/replication/snapshots.ts. */
export const SNAPSHOT_NAME = /^(\d{1,15})-(\d{1,15})-([a-z0-9]{8,32})$/

/**
 * For a deployer's task. The transaction that assigns it claims its volumes and gives up the earlier ones, within 200
 * changes.
 */
export const MAX_MOUNTED_VOLUMES = 80

/**
 * A larger volume gets restore points only on demand, or as snapshots. Its first copy would take more than half a
 * minute.
 */
export const MAX_COPIED_POINT_BYTES = 5e9
