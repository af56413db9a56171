/**
 * What happened in the cluster, and the earlier versions of services. Docker does not have these routes.
 *
 * - `GET /history` → `History`. Parameters: `since` (default 24h) and `until` as for `/events`; `tail` (default 200);
 *   `level` (the lowest one); and at most one of `service`, `stack`, `node` and `name`, which matches all three and
 *   volumes. They take names, also of removed objects. Every manager answers, even without a majority.
 * - `GET /services/{id}/versions` → `ServiceVersion[]`, oldest first.
 * - `POST /services/{id}/update?version=INDEX&rollback=NUMBER` restores a version. It needs no body.
 *
 * Viewers and deployers get the entries of their stacks and of nodes. No text has control characters.
 */

/** From the lowest to the highest. */
export const HISTORY_LEVELS = ['info', 'warning', 'error'] as const
export type HistoryLevel = (typeof HISTORY_LEVELS)[number]

/** Clients must accept kinds that they do not know. */
export type HistoryKind =
  /** A service was created, changed, restarted or removed. */
  | 'deploy'
  /** An update has ended or paused. */
  | 'update'
  | 'rollback'
  | 'scale'
  /** A task failed, or could not start. */
  | 'failure'
  /** A task exited with status 0, or a scheduled run was skipped. */
  | 'exit'
  /** No node can take a task. */
  | 'wait'
  /** A task was replaced on another node. */
  | 'move'
  | 'node'
  | 'volume'
  | 'backup'
  | 'certificate'
  | 'problem'

export interface FieldChange {
  /** Such as `Image`, `Resources.Limits.MemoryBytes` or `Env.DATABASE_URL`. */
  readonly Field: string
  readonly Action: 'added' | 'changed' | 'removed'
  /** Both are absent for fields that may hold a password, such as variables, labels and commands. */
  readonly Old?: string
  readonly New?: string
}

/** One thing that happened. */
export interface HistoryEvent {
  readonly Kind: HistoryKind
  readonly Level: HistoryLevel
  /** One sentence, without a full stop: "anna updated shop_web to version 4". */
  readonly Text: string
  readonly Service?: string
  readonly Stack?: string
  readonly Volume?: string
  /** The hostname. For a move, that of the node which the task has left. */
  readonly Node?: string
  /** Absent for the cluster's own actions, and for clients of a manager's socket. */
  readonly User?: string
  /** The task's id. */
  readonly Task?: string
  readonly Changes?: readonly FieldChange[]
  /** The last lines that a failed task has written. */
  readonly Logs?: readonly string[]
}

/** An event with its repetitions. `Node`, `Task` and `Logs` are those of the first one. */
export interface HistoryEntry extends HistoryEvent {
  /** When it first happened, in RFC 3339. */
  readonly Time: string
  readonly LastTime: string
  readonly Count: number
  /** The hostnames of all repetitions. */
  readonly Nodes: readonly string[]
}

export interface History {
  /** Ordered by `Time`. */
  readonly Entries: readonly HistoryEntry[]
  /** True if earlier entries or repetitions were left out. Ask for them with `until`. */
  readonly Truncated: boolean
}

/** Scaling and restarts do not make a version. A rollback makes a new one. */
export interface ServiceVersion {
  /** Counts from 1. */
  readonly Number: number
  readonly Time: string
  /** '' as in `HistoryEvent`. */
  readonly User: string
  /** Such as "created", "updated", "image updated automatically" or "rolled back to version 3". */
  readonly Cause: string
  readonly Image: string
  readonly Current: boolean
  /** Compared with the version before. Empty for the oldest one. */
  readonly Changes: readonly FieldChange[]
  /** What a rollback to this version would change now. */
  readonly RollbackChanges: readonly FieldChange[]
}
