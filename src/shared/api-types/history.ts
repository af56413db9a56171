/** What happened in the cluster: what clients may load. The schemas are in `routes/`. */

export type * from './routes/history.ts'

/** From the lowest to the highest. */
export const HISTORY_LEVELS = ['info', 'warning', 'error'] as const
export type HistoryLevel = (typeof HISTORY_LEVELS)[number]

/** The most records that one query of the history or the audit log returns. */
export const MAX_QUERY_RECORDS = 10_000
