/**
 * Makes the kernel's OOM killer follow the ranking, in case memory runs out between two readings.
 *
 * The kernel kills the process with the highest sum of its `oom_score_adj` and its share of the memory in thousandths.
 * No adjustment is negative: that would need CAP_SYS_RESOURCE, and would protect containers better than sshd.
 */
import { computeBaseline, computeRecentRise } from './history.ts'
import { hasData, isOomImminent, rankVictims, type MemoryRoom, type MemoryUser } from './victims.ts'

export const EXPENDABLE_SCORE = 1_000
/** Even the smallest worker of such a container goes before a database that has most of the memory. */
export const SUSPECT_SCORE = 950
/** All memory of a new container is growth. So each of its processes goes before those of a steady container. */
const ARRIVING_SCORE = 750
/** The container's own share is subtracted, so that the kernel compares growth since the last reading, not size. */
const STATELESS_SCORE = 700
const PROTECTED_SCORE = 0
/** Scores are rounded down to this, because each change is written to every process. */
const SCORE_STEP = 10

/** Returns the `oom_score_adj` of a container that has not been measured yet. */
export function planStartScore(user: MemoryUser): number {
  if (user.kind === 'expendable') return EXPENDABLE_SCORE
  return hasData(user) || user.reservedBytes > 0 ? PROTECTED_SCORE : SUSPECT_SCORE
}

/** Returns the `oom_score_adj` for the processes of each container, by id. */
export function planOomScores(users: readonly MemoryUser[], room: MemoryRoom): ReadonlyMap<string, number> {
  const suspect = findSuspect(users, room)
  const toScore = (user: MemoryUser): number => {
    const { usedBytes } = user.history
    if (user.kind === 'expendable') return EXPENDABLE_SCORE
    if (user === suspect) return SUSPECT_SCORE
    if (hasData(user) || usedBytes < user.reservedBytes) return PROTECTED_SCORE
    if (user.history.arrival !== undefined) return ARRIVING_SCORE
    const score = STATELESS_SCORE - (1_000 * usedBytes) / room.totalBytes
    return Math.max(PROTECTED_SCORE, Math.floor(score / SCORE_STEP) * SCORE_STEP)
  }
  return new Map(users.map((user) => [user.id, toScore(user)]))
}

/** Returns the next victim, if its culprit is about to fill the node. Old growth says nothing about who will burst next. */
function findSuspect(users: readonly MemoryUser[], room: MemoryRoom): MemoryUser | undefined {
  const next = rankVictims(users).find(({ user }) => user.kind !== 'expendable')
  if (next === undefined) return undefined
  const { history } = next.culprit
  const riseBytes = Math.min(computeRecentRise(history), Math.max(0, history.usedBytes - computeBaseline(history)))
  return isOomImminent({ ...room, freeBytes: room.freeBytes / 2 - riseBytes }) ? next.user : undefined
}
