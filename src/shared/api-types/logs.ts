/** The search in the logs of services: the definitions that clients may import. The schemas are in `routes/`. */

export { MAX_LOG_TAIL } from './allowed-values.ts'
export type * from './routes/logs.ts'
