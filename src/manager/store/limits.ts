/** Limits of the store, and what happens when each is exceeded. */
import { MAX_TRANSACTION_BYTES, MAX_TRANSACTION_CHANGES } from '../../shared/base/limits.ts'

export { MAX_TRANSACTION_BYTES, MAX_TRANSACTION_CHANGES }

export interface TransactionLimits {
  readonly changes: number
  readonly bytes: number
}

export const DEFAULT_TRANSACTION: TransactionLimits = { changes: MAX_TRANSACTION_CHANGES, bytes: MAX_TRANSACTION_BYTES }

/**
 * For a rare change that must be atomic, such as a release with all its configs. Together with the transactions that
 * share its entry, it stays below the 8 MiB that Raft accepts.
 */
export const LARGE_TRANSACTION: TransactionLimits = { changes: 2_000, bytes: 6 * 1024 * 1024 }

/**
 * Limit of waiting transactions. Further ones fail with `store-busy`. An entry holds 200 changes and takes about 2 ms,
 * so the queue empties in under a second if transactions can be grouped. If none can, it takes more than a minute.
 */
export const MAX_WAITING_TRANSACTIONS = 50_000

/**
 * Transactions without changes run for at most this time without a pause. Then other work of the manager gets its turn.
 * A new leader checks all tasks, and most need no change. With a million tasks, no heartbeat would otherwise be
 * responded for half a minute.
 */
export const MAX_BUSY_MS = 10

/** Number of commits that a watch may be behind. Beyond it, the watch closes with `watch-overrun`. */
export const DEFAULT_WATCH_BOUND = 10_000

/**
 * Limit of refused entries whose reason is kept for the caller that proposed them. Only one entry is in progress at a
 * time, so this is more than enough.
 */
export const MAX_KEPT_REFUSALS = 64

/** A snapshot chunk ends after this many bytes. A larger object gets its own chunk of at most 1.1 MiB. */
export const SNAPSHOT_CHUNK_BYTES = 256 * 1024

/** A snapshot chunk ends after this many objects, which take about 3 ms to encode. */
export const SNAPSHOT_CHUNK_OBJECTS = 400

/**
 * Limit of snapshots that are read at the same time. When another begins, the oldest fails with `snapshot-superseded`.
 */
export const MAX_OPEN_SNAPSHOTS = 4
