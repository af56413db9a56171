/**
 * Decides which messages about releases are due. Pure.
 *
 * The store keeps the releases, and every leader gives the same id to each. So a new leader finds those that the old
 * one has missed, and the ledger tells it which ones a target has got.
 */
import type { AlertTarget } from '../../../proto/gen/objects.ts'
import type { EndedRelease } from '../../../proto/gen/status.ts'
import type { ReleaseNotice } from '../../shared/api-types/status.ts'
import { followsAny, subscribedAtMs } from '../../shared/problems/alert-targets.ts'

export interface ReleaseEntry {
  readonly id: string
  readonly release: ReleaseNotice
  readonly startedMs: number
  readonly endedMs: number
  /** The ids of the targets that have got it. */
  readonly sent: readonly string[]
}

export interface DueRelease {
  readonly state: 'release'
  readonly entry: ReleaseEntry
  readonly key: string
}

/** Beyond this number, the oldest are given up. They stay out, although the store may list them again. */
const MAX_RELEASES = 500

export function toReleaseEntry(ended: EndedRelease): ReleaseEntry {
  const { stack, number, endedAtMs } = ended
  return {
    // The numbers start again when a stack is removed.
    id: `${stack}.${number}.${endedAtMs}`,
    release: {
      Stack: stack,
      Number: number,
      Outcome: ended.outcome as ReleaseNotice['Outcome'],
      RollbackTo: ended.rollbackTo,
      User: ended.user,
      Commit: ended.commit,
      CommitSubject: ended.commitSubject,
    },
    startedMs: ended.createdAtMs,
    endedMs: endedAtMs,
    sent: [],
  }
}

export const wantsReleases = ({ subscription }: AlertTarget): boolean => subscription?.releases === true

export const wantsRelease = (target: AlertTarget, { release, endedMs }: ReleaseEntry): boolean =>
  wantsReleases(target) && endedMs > subscribedAtMs(target) && followsAny(target, [release.Stack])

export function listDueReleases(entries: readonly ReleaseEntry[], target: AlertTarget): readonly DueRelease[] {
  return entries
    .filter((entry) => wantsRelease(target, entry) && !entry.sent.includes(target.id))
    .map((entry) => ({ state: 'release', entry, key: target.id }))
}

/** Returns one entry for each release that has ended after the date, the oldest first. */
export function mergeReleases(entries: readonly ReleaseEntry[], afterMs: number): readonly ReleaseEntry[] {
  const merged = [...Map.groupBy(entries, ({ id }) => id).values()].map((copies) =>
    copies.reduce((a, b) => ({ ...a, sent: [...new Set([...a.sent, ...b.sent])].sort() })),
  )
  const recent = merged.filter(({ endedMs }) => endedMs > afterMs)
  return recent.sort((a, b) => a.endedMs - b.endedMs || (a.id < b.id ? -1 : 1)).slice(-MAX_RELEASES)
}
