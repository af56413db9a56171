/** What happened in the cluster: what clients may load. The schemas are in `routes/`. */

export { HISTORY_LEVELS, type HistoryLevel, MAX_QUERY_RECORDS } from './allowed-values.ts'
export type * from './routes/history.ts'
