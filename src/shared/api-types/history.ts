/** The cluster's history: the definitions that clients may import. The schemas are in `routes/`. */

export { HISTORY_LEVELS, type HistoryLevel, MAX_QUERY_RECORDS } from './allowed-values.ts'
export type * from './routes/history.ts'
