/**
 * The log on disk: encrypted segments, written in groups, and snapshot files.
 *
 * Writes complete in order, and only when they would survive a power failure. If the log ends with an incomplete write
 * at the start, that write is removed and reported. Any other corruption to synced data stops the start with an error
 * that names the file, the offset and what to do.
 *
 * The caller must:
 * - terminate the process on `onFatal`
 * - stop proposing on `onFull(true)`
 * - expect that a member may have lost acknowledged entries if the end of its log was removed (`hardState.catchingUp`)
 * - compact only entries before a snapshot that is on disk
 */
export type { Disk, DiskFile } from './disk.ts'
export { openNodeDisk } from './node-disk.ts'
export { openRaftLog, type OpenedLog } from './open.ts'
export { LogStore, DEFAULT_SEGMENT_BYTES } from './store.ts'
export { SnapshotReader, SnapshotWriter, snapshotIndexes, snapshotName } from './snapshot-file.ts'
