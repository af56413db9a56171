/** The search in the logs of services: what clients may load. The schemas are in `routes/`. */

export type * from './routes/logs.ts'

/** The largest value of `tail`. */
export const MAX_LOG_TAIL = 10_000
