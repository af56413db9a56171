/** Problems and alerts: the definitions that clients may import. The schemas are in `routes/`. */
import type { Problem } from './routes/status.ts'

export { ALERT_FORMATS, type AlertFormat } from './allowed-values.ts'
export type * from './routes/status.ts'

/**
 * The beginning or the end of one problem. It may arrive twice. It is also repeated when a warning becomes critical.
 */
export interface AlertNotice {
  /** The same for the beginning and the end. A problem that returns later gets a new one. */
  readonly ID: string
  readonly State: 'firing' | 'resolved' | 'test'
  /** The cluster's id. */
  readonly Cluster: string
  /** For people. */
  readonly Text: string
  readonly StartedAt: string
  readonly EndedAt: string | null
  /** Null in a test. */
  readonly Problem: Problem | null
}

/**
 * The body that a webhook with the format `json` receives: the most important notice of a round, with a `Text` about
 * all.
 */
export interface AlertMessage extends AlertNotice {
  /** All notices of the round, the most important first. They have the same `State`. Empty in a test. */
  readonly Alerts: readonly AlertNotice[]
}
