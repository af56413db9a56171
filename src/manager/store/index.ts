/**
 * The replicated objects in memory, with indexes, transactions and watches.
 *
 * Guarantees:
 * - All managers that applied the same index have the same objects. `apply` and `restore` use only the entry and the
 *   state. For an entry of a later version they throw `store-entry-unknown`, and the manager must end.
 * - A transaction sees all committed changes and those already in its entry. It is written completely or not at all.
 *   One entry is proposed at a time, and waiting transactions share the next one (group commit). The callback runs
 *   once, not before the next microtask.
 * - `meta.version` is the index of the entry that last wrote the object. If an object was already changed in the
 *   current entry, its version is provisional and below zero. Read it again after `update` has resolved, and never
 *   return it to a client.
 * - `meta.specBase` is the version that the object had before its spec was last written.
 * - The store sets `meta` and ignores values from callers, except the version in an update, which must be the version
 *   that the caller read.
 * - Services, networks, secrets and configs have unique names.
 * - A write that an index cannot handle is refused before it is proposed. An error of a listener never reaches Raft.
 * - After a snapshot is restored, listeners and watches receive the differences as one commit.
 *
 * The caller must:
 * - call `apply` with every committed entry, in order, once; for an entry without data only the index is recorded
 * - treat all objects as immutable
 * - write only on the leader
 * - keep transactions below 200 changes and 1 MiB, for example with `updateEach`
 *
 * Errors of `update`: `already-exists`, `name-conflict`, `not-found`, `out-of-sequence`, `transaction-too-large`,
 * `index-failed`, `store-busy`, and all errors of the callback and the proposer.
 */
export type * from './contract.ts'
export { ChangeFeed } from './change-feed.ts'
export { LARGE_TRANSACTION, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_CHANGES } from './limits.ts'
export { framed, unframed } from './frames.ts'
export { defineIndex, defineSelection } from './indexes.ts'
export { objectsIn } from './restore.ts'
export { createStore } from './store.ts'
export { updateEach } from './update-each.ts'
export { concernedNodes, toFaultObject, volumeKeys } from './kinds.ts'
