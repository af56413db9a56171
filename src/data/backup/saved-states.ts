/** Reads the backups of the cluster's state, and chooses the state to restore for a given time. */
import { createReadStream, createWriteStream } from 'node:fs'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { BackupRepository } from '../../../proto/gen/objects.ts'
import { hasCode, notFound } from '../../shared/base/errors.ts'
import { STATE, type TargetSession } from './session.ts'
import type { Workspace } from './workspace.ts'

export interface SavedState {
  /** restic's id of the snapshot. */
  readonly id: string
  readonly timeMs: number
}

/**
 * The cluster's state is normally saved within this time after a volume is captured. A long upload can delay it
 * further.
 */
const STATE_DELAY_MS = 15 * 60_000

/** Returns true for the errors of reading a corrupt snapshot. Other snapshots may be intact. */
export const isCorruption = (error: unknown): boolean =>
  hasCode(error, 'program-failed') || hasCode(error, 'backup-damaged')

/**
 * Downloads a state, and passes its encrypted file to `read`.
 *
 * @throws unavailable `backup-target`; internal `program-failed`
 */
export async function withStateFile<T>(
  session: TargetSession,
  workspace: Workspace,
  { id }: SavedState,
  read: (file: ReturnType<typeof createReadStream>) => Promise<T>,
): Promise<T> {
  await using directory = await workspace.createDirectory()
  const path = join(directory.path, 'state')
  await session.withRestic(STATE, 'read', (restic) =>
    restic.restoreStream(id, (stream) => pipeline(stream, createWriteStream(path))),
  )
  const file = createReadStream(path)
  return await read(file).finally(() => file.destroy())
}

/**
 * Chooses the saved state for the time `atMs`, which is normally the newest state up to that time.
 *
 * A state is saved shortly after the volumes. If `atMs` lies between a volume backup and the state that belongs to it,
 * this later state is chosen. A later state that was saved for a change is not, because it has that change.
 *
 * @param saved the saved states, oldest first
 * @param repositories the backup lists from the newest state
 * @throws not-found `no-backup`
 */
export function chooseState(
  saved: readonly SavedState[],
  repositories: readonly BackupRepository[],
  atMs: number,
): SavedState {
  const { backups: listed = [], expired = [] } = repositories.find(({ id }) => id === STATE) ?? {}
  // An expired state stays at the target for up to a day, but its images may be gone.
  const states = saved.filter(({ id }) => !expired.includes(id))
  const before = states.findLast(({ timeMs }) => timeMs <= atMs)
  const after = states.find(({ timeMs }) => timeMs > atMs)
  const isForChange = listed.some(({ snapshotId, extra }) => snapshotId === after?.id && extra)
  const times = repositories.flatMap(({ volume, backups }) => (volume ? backups.map(({ timeMs }) => timeMs) : []))
  const isFollowed = ({ timeMs: stateMs }: SavedState): boolean =>
    times.some(
      (ms) => ms <= atMs && (!before || (!isForChange && ms > before.timeMs && stateMs - ms <= STATE_DELAY_MS)),
    )
  // If a volume got its first backup after the earlier state, that state may not contain the volume at all.
  const hasFirstBackup = ({ timeMs: stateMs }: SavedState): boolean =>
    repositories.some(({ volume, backups: [first] }) => {
      const isBetween = volume && first && first.timeMs <= atMs && first.timeMs > (before?.timeMs ?? 0)
      return isBetween && stateMs - first.recordedAtMs <= STATE_DELAY_MS
    })
  const chosen = after && (isFollowed(after) || hasFirstBackup(after)) ? after : before
  if (chosen) return chosen
  const oldestMs = times.reduce((least, ms) => Math.min(least, ms), states[0]?.timeMs ?? Infinity)
  const oldest = states[0] ? ` that old; the oldest is from ${new Date(oldestMs).toISOString()}` : ' yet'
  throw notFound('no-backup', `the cluster has no backup${oldest}`)
}
