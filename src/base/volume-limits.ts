/** Limits that nodes and managers must agree on. */

/** The leader refuses a report about volumes with more items. The node sends several. */
export const MAX_REPORT_ITEMS = 100
