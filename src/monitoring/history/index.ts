/**
 * The history store: records of what happened in the cluster, kept by the managers outside the Raft log.
 *
 * Each manager stores all records in an SQLite file, on a thread of its own, and sends the others the records that they
 * lack. So a record survives restarts and, a moment after it was added, the loss of its manager. No majority is needed.
 * The thread ends while nothing happens. A node that has never seen a record loads nothing and creates no file.
 *
 * The history store never delays or fails its caller. On a full disk, it keeps a limited number of records in memory.
 */
export { HistoryArchive } from './archive.ts'
export type { NewRecord, HistoryStore, RecordQuery, HistoryRecord } from './contract.ts'
export { ManagerHistoryStore } from './store.ts'
