/** What happened in the cluster. Viewers and deployers get the entries of their stacks and of nodes. */
import * as z from 'zod/mini'
import { HISTORY_LEVELS, MAX_QUERY_RECORDS } from '../allowed-values.ts'
import { between, FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

/** Clients must accept kinds that they do not know. */
export const HistoryKind = z.enum([
  // A service was created, changed, restarted or removed.
  'deploy',
  // An update has ended or paused.
  'update',
  'rollback',
  'scale',
  // A task failed, or could not start.
  'failure',
  // A task exited with status 0, or a scheduled run was skipped.
  'exit',
  // No node can take a task.
  'wait',
  // A task was replaced on another node.
  'move',
  'node',
  'volume',
  'backup',
  'certificate',
  'problem',
])
export type HistoryKind = Infer<typeof HistoryKind>

export const FieldChange = z.object({
  /** Such as `Image`, `Resources.Limits.MemoryBytes` or `Env.DATABASE_URL`. */
  Field: TEXT,
  Action: z.enum(['added', 'changed', 'removed']),
  /** Both are absent for fields that may hold a password, such as variables, labels and commands. */
  Old: z.optional(TEXT),
  New: z.optional(TEXT),
})
export type FieldChange = Infer<typeof FieldChange>

/** One thing that happened. */
export const HistoryEvent = z.object({
  Kind: HistoryKind,
  Level: z.enum(HISTORY_LEVELS),
  /** One sentence, without a full stop: "anna updated shop_web to version 4". */
  Text: TEXT,
  /** The task's own error, which may quote its spec. Only deployers and admins get it, also at the end of `Text`. */
  Quote: z.optional(TEXT),
  Service: z.optional(TEXT),
  Stack: z.optional(TEXT),
  Volume: z.optional(TEXT),
  /** The hostname. For a move, that of the node which the task has left. */
  Node: z.optional(TEXT),
  /** Absent for the cluster's own actions, and for clients of a manager's socket. */
  User: z.optional(TEXT),
  /** The task's id. */
  Task: z.optional(TEXT),
  Changes: z.optional(z.array(FieldChange)),
  /** The service was removed. */
  Removed: z.optional(FLAG),
  /** The last lines that a failed task has written. */
  Logs: z.optional(TEXTS),
})
export type HistoryEvent = Infer<typeof HistoryEvent>

/** An event with its repetitions. `Node`, `Task` and `Logs` are those of the first one. */
export const HistoryEntry = z.object({
  ...HistoryEvent.shape,
  /** When it first happened, in RFC 3339. */
  Time: TIME,
  LastTime: TIME,
  Count: INTEGER,
  /** The hostnames of all repetitions. */
  Nodes: TEXTS,
})
export type HistoryEntry = Infer<typeof HistoryEntry>

export const History = z.object({
  /** Ordered by `Time`. */
  Entries: z.array(HistoryEntry),
  /** True if earlier entries or repetitions were left out. Ask for them with `until`. */
  Truncated: FLAG,
})
export type History = Infer<typeof History>

/** Scaling and restarts do not make a version. A rollback makes a new one. */
export const ServiceVersion = z.object({
  /** Counts from 1. */
  Number: INTEGER,
  Time: TIME,
  /** Empty for the cluster's own actions, and for clients of a manager's socket. */
  User: TEXT,
  /** Such as "created", "updated", "image updated automatically" or "rolled back to version 3". */
  Cause: TEXT,
  Image: TEXT,
  Current: FLAG,
  /** A rollback has made it, so the version before it may have failed. */
  IsRollback: z.optional(FLAG),
  /** Compared with the version before. Empty for the oldest one. */
  Changes: z.array(FieldChange),
  /** What a rollback to this version would change now. */
  RollbackChanges: z.array(FieldChange),
})
export type ServiceVersion = Infer<typeof ServiceVersion>

export const HISTORY_ROUTES = {
  /** Returns what happened, without control characters. Every manager responds, even without a majority. */
  'GET /history': {
    role: 'viewer',
    query: z.object({
      /** Unix seconds, a time in RFC 3339, or a duration before now. Default: a day before `until`. */
      since: z.optional(TEXT),
      /** As `since`. Default: now. */
      until: z.optional(TEXT),
      /** The number of newest entries. */
      tail: z._default(between(1, MAX_QUERY_RECORDS), 200),
      /** The lowest level. */
      level: z._default(z.enum(HISTORY_LEVELS), 'info'),
      /** Give at most one of `service`, `stack`, `node` and `name`. They take names, also of removed objects. */
      service: z.optional(TEXT),
      stack: z.optional(TEXT),
      node: z.optional(TEXT),
      /** Matches services, stacks, nodes and volumes. */
      name: z.optional(TEXT),
    }),
    reply: History,
  },
  /** Lists a service's versions, oldest first. `POST /services/{id}/update?rollback=NUMBER` restores one. */
  'GET /services/{id}/versions': { role: 'viewer', reply: z.array(ServiceVersion) },
} satisfies RouteTable
