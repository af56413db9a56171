/**
 * Plans which snapshots to send and to delete, from the lists of both sides. The model is zrepl's planner.
 *
 * A snapshot is called `EPOCH-SERIAL-MOMENT`. MOMENT is random, and the same for the snapshots that were taken of a
 * group of volumes together. So a name never means two different contents, not even after a recovery of the cluster.
 */
import { SNAPSHOT_NAME } from '../volumes/volume-limits.ts'

export interface SnapshotName {
  readonly epoch: number
  readonly serial: number
  readonly moment: string
}

export interface Transfer {
  readonly snapshot: string
  /** Only the differences from this snapshot are sent. Undefined for a full copy. */
  readonly parent: string | undefined
}

export function isSnapshotName(text: unknown): text is string {
  return typeof text === 'string' && SNAPSHOT_NAME.test(text)
}

/** Parses a name for which `isSnapshotName` holds. */
export function parseSnapshotName(name: string): SnapshotName {
  const [, epoch, serial, moment = ''] = SNAPSHOT_NAME.exec(name) ?? []
  return { epoch: Number(epoch), serial: Number(serial), moment }
}

/** Orders names from the oldest to the newest. */
export function compareSnapshots(first: string, second: string): number {
  const left = parseSnapshotName(first)
  const right = parseSnapshotName(second)
  return left.epoch - right.epoch || left.serial - right.serial
}

export function findNewest(names: readonly string[]): string | undefined {
  return names.toSorted(compareSnapshots).at(-1)
}

/**
 * Returns the name for a new snapshot, which is newer than all that exist.
 *
 * @param recoveredAtMs see `Replication`. A recovered cluster may use an epoch again, of which a replica still has
 * snapshots. Serials rise more slowly than milliseconds, so the snapshots of the lost cluster count as older.
 */
export function nameNextSnapshot(
  existing: readonly string[],
  epoch: number,
  moment: string,
  recoveredAtMs = 0,
): string {
  const serials = existing.map(parseSnapshotName).filter((each) => each.epoch === epoch)
  return `${epoch}-${Math.max(recoveredAtMs, ...serials.map(({ serial }) => serial)) + 1}-${moment}`
}

/**
 * Returns what the owner must send so that a replica has `snapshot`; undefined if it has it already.
 *
 * @param ancestors the owner's snapshots from which its data descends
 */
export function planTransfer(
  snapshot: string,
  ancestors: readonly string[],
  theirs: readonly string[],
): Transfer | undefined {
  if (theirs.includes(snapshot)) return undefined
  return { snapshot, parent: findNewest(ancestors.filter((name) => theirs.includes(name))) }
}

/**
 * Returns the snapshots that the owner can delete. It keeps the newest one, and those that it may have in common with a
 * replica: without them, the next transfer would be a full copy.
 */
export function planOwnerPruning(own: readonly string[], held: readonly string[]): readonly string[] {
  const newest = findNewest(own)
  return own.filter((name) => name !== newest && !held.includes(name))
}

/**
 * Returns the snapshots that a replica can delete.
 *
 * @param complete the owner has confirmed that this node has this moment of all volumes of the group
 */
export function planReplicaPruning(own: readonly string[], complete: string): readonly string[] {
  return own.includes(complete) ? own.filter((name) => compareSnapshots(name, complete) < 0) : []
}

/** Returns one snapshot from each list, all of the newest moment that the lists share. Undefined if there is none. */
export function findCommonMoment(lists: readonly (readonly string[])[]): readonly string[] | undefined {
  for (const candidate of (lists[0] ?? []).toSorted(compareSnapshots).reverse()) {
    const { moment } = parseSnapshotName(candidate)
    const found = lists.flatMap((names) => names.find((name) => name.endsWith(`-${moment}`)) ?? [])
    if (found.length === lists.length) return found
  }
  return undefined
}
