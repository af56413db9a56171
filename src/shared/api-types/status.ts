/** Problems and alerts: the definitions that clients may import. The schemas are in `routes/`. */
import type { Problem } from './routes/status.ts'

export { ALERT_FORMATS, ALERT_SEVERITIES, type AlertFormat, type AlertSeverity } from './allowed-values.ts'
export type * from './routes/status.ts'

export interface ReleaseNotice {
  readonly Stack: string
  readonly Number: number
  /** `rollback`: a user has returned to an earlier release. `reverted`: it did not complete, and has rolled back. */
  readonly Outcome: 'deployed' | 'rollback' | 'reverted'
  /** The number of that earlier release, or 0. */
  readonly RollbackTo: number
  /** '' for the local socket. */
  readonly User: string
  /** '' if it was not deployed from a commit. */
  readonly Commit: string
  readonly CommitSubject: string
}

/**
 * The beginning or the end of one problem, or the end of a release. It may arrive twice. It is also repeated when a
 * warning becomes critical.
 */
export interface AlertNotice {
  /** The same for the beginning and the end. A problem that returns later gets a new one. */
  readonly ID: string
  readonly State: 'firing' | 'resolved' | 'release' | 'test'
  /** The cluster's id. */
  readonly Cluster: string
  /** For people. */
  readonly Text: string
  readonly StartedAt: string
  readonly EndedAt: string | null
  /** Null for a release and in a test. */
  readonly Problem: Problem | null
  readonly Release?: ReleaseNotice
}

/**
 * The body that a webhook with the format `json` receives: the most important notice of a round, with a `Text` about
 * all.
 */
export interface AlertMessage extends AlertNotice {
  /** All notices of the round, the most important first. They have the same `State`. Empty in a test. */
  readonly Alerts: readonly AlertNotice[]
}
