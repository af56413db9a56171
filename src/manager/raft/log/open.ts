/** Opens a raft directory and combines the log and the newest snapshot into the core's initial state. */
import type { Entry, HardState, InitialState, SnapshotMeta } from '../core/index.ts'
import type { Disk } from './disk.ts'
import { corruptLog } from './errors.ts'
import { recoverLog, segmentName, segmentSequences, type RecoveredLog, type TailCut } from './recovery.ts'
import { SnapshotReader, snapshotIndexes, snapshotName } from './snapshot-file.ts'
import { LogStore, type LogStart, type LogStoreOptions } from './store.ts'

export type RaftLogOptions = LogStoreOptions

export interface OpenedLog {
  readonly store: LogStore
  /** Undefined for an empty directory. */
  readonly initial: InitialState | undefined
  readonly cut: TailCut | undefined
}

const NO_SNAPSHOT: SnapshotMeta = { index: 0, term: 0, members: [] }

/** @throws data-loss `raft-log-corrupt` */
export async function openRaftLog(options: RaftLogOptions): Promise<OpenedLog> {
  const { disk } = options
  await removeLeftovers(disk)
  const recovered = await recoverLog(disk, options.keys)
  const snapshot = await newestSnapshot(options)
  const isEmpty = recovered.segments.length === 0 && snapshot === undefined
  const initial = isEmpty ? undefined : combine(recovered, snapshot ?? NO_SNAPSHOT)
  await removeUnused(disk, recovered)
  const store = await LogStore.open(options, {
    segments: recovered.segments,
    lastEnd: recovered.lastEnd,
    hardState: initial?.hardState,
    base: initial === undefined ? undefined : baseOf(initial),
  })
  const hasState = initial !== undefined && (initial.hardState.term > 0 || initial.snapshot.index > 0)
  return { store, initial: hasState ? initial : undefined, cut: recovered.cut }
}

/** Removes unfinished files. */
async function removeLeftovers(disk: Disk): Promise<void> {
  for (const name of await disk.list()) if (name.endsWith('.tmp')) await disk.remove(name)
}

/**
 * Removes the segments after the last one with a valid group. They were prepared but not used, or their first write was
 * incomplete.
 */
async function removeUnused(disk: Disk, recovered: RecoveredLog): Promise<void> {
  const last = recovered.segments.at(-1)?.sequence ?? 0
  for (const sequence of segmentSequences(await disk.list()))
    if (sequence > last) await disk.remove(segmentName(sequence))
  await disk.syncDirectory()
}

async function newestSnapshot(options: RaftLogOptions): Promise<SnapshotMeta | undefined> {
  const newest = snapshotIndexes(await options.disk.list()).at(-1)
  if (newest === undefined) return undefined
  const reader = await SnapshotReader.open(options.disk, options.keys, newest)
  await reader.close()
  return reader.meta
}

function combine(recovered: RecoveredLog, snapshot: SnapshotMeta): InitialState {
  if (recovered.base !== undefined && recovered.base.index > snapshot.index) {
    throw corruptLog(snapshotName(recovered.base), 0, 'the snapshot that precedes the log is missing')
  }
  const entries = entriesBehind(recovered.entries, snapshot)
  const found = recovered.hardState ?? { term: 0, vote: 0, commit: 0, catchingUp: false }
  const hardState: HardState = {
    // The process may have exited after a snapshot was stored but before its term was written to the log.
    term: Math.max(found.term, snapshot.term),
    vote: snapshot.term > found.term ? 0 : found.vote,
    commit: Math.max(found.commit, snapshot.index),
    catchingUp: found.catchingUp || recovered.cut !== undefined,
  }
  return { hardState, snapshot, entries }
}

/**
 * Returns the snapshot as the new base of the log if no entries follow it. The process may have exited after it stored
 * a received snapshot, but before it wrote that base. The segments then still hold older entries, which the next
 * entries would not continue.
 */
function baseOf({ snapshot, entries }: InitialState): LogStart['base'] {
  return snapshot.index > 0 && entries.length === 0 ? { index: snapshot.index, term: snapshot.term } : undefined
}

/**
 * Returns the entries after the snapshot. If the log disagrees with the snapshot, none of its entries was committed.
 */
function entriesBehind(entries: readonly Entry[], snapshot: SnapshotMeta): readonly Entry[] {
  const first = entries[0]
  if (first === undefined) return []
  if (first.index > snapshot.index + 1) {
    const missing = `entries ${snapshot.index + 1} to ${first.index - 1} are neither in the log nor in a snapshot`
    throw corruptLog(segmentName(0), 0, missing)
  }
  if (first.index === snapshot.index + 1) return entries
  const at = entries.findIndex((entry) => entry.index === snapshot.index)
  return at >= 0 && entries[at]?.term === snapshot.term ? entries.slice(at + 1) : []
}
