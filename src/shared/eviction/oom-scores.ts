/**
 * Makes the kernel's OOM killer follow the ranking, in case memory runs out between two readings.
 *
 * The kernel kills the process with the highest sum of its `oom_score_adj` and its share of the memory in thousandths.
 * No adjustment is negative: that would need CAP_SYS_RESOURCE, and would protect containers better than sshd.
 */
import { computeBaseline, computeRecentRise, SIGNIFICANT_BYTES, type MemoryHistory } from './history.ts'
import { hasData, isOomImminent, rankVictims, type MemoryRoom, type MemoryUser } from './victims.ts'

export const EXPENDABLE_SCORE = 1_000
/** Even the smallest worker of such a container goes before a database that has most of the memory. */
export const SUSPECT_SCORE = 950
/** All memory of a new container is growth. So each of its processes goes before those of a steady container. */
const ARRIVING_SCORE = 750
/** A stateless container that has risen in the last minute. */
const RISING_SCORE = 725
const STEADY_SCORE = 700
const PROTECTED_SCORE = 0

/** Returns the `oom_score_adj` of a container that has not been measured yet. */
export function planStartScore(user: MemoryUser): number {
  if (user.kind === 'expendable') return EXPENDABLE_SCORE
  return hasData(user) || user.reservedBytes > 0 ? PROTECTED_SCORE : SUSPECT_SCORE
}

/** Returns the score of each container, by id. See `toProcessScore`. */
export function planOomScores(users: readonly MemoryUser[], room: MemoryRoom): ReadonlyMap<string, number> {
  const suspect = findSuspect(users, room)
  const toScore = (user: MemoryUser): number => {
    const { usedBytes } = user.history
    if (user.kind === 'expendable') return EXPENDABLE_SCORE
    if (user === suspect) return SUSPECT_SCORE
    if (hasData(user) || usedBytes < user.reservedBytes) return PROTECTED_SCORE
    if (user.history.arrival !== undefined) return ARRIVING_SCORE
    return computeNewGrowth(user.history) < SIGNIFICANT_BYTES ? STEADY_SCORE : RISING_SCORE
  }
  return new Map(users.map((user) => [user.id, toScore(user)]))
}

export const dependsOnProcessSize = (score: number): boolean => score === STEADY_SCORE || score === RISING_SCORE

/**
 * Returns the `oom_score_adj` for one process of a container. In a settled, stateless container it cancels the size of
 * the process. The kernel then compares growth, whether a container has one large process or many small ones.
 *
 * @param share of the process in the memory for containers, from 0 to 1
 */
export function toProcessScore(score: number, share: number): number {
  return dependsOnProcessSize(score) ? Math.max(PROTECTED_SCORE, Math.floor(score - 1_000 * share)) : score
}

/** Returns the bytes above the baseline that are less than a minute old. */
function computeNewGrowth(history: MemoryHistory): number {
  return Math.min(computeRecentRise(history), Math.max(0, history.usedBytes - computeBaseline(history)))
}

/** Returns the next victim, if its culprit is about to fill the node. Old growth says nothing about who will burst next. */
function findSuspect(users: readonly MemoryUser[], room: MemoryRoom): MemoryUser | undefined {
  const next = rankVictims(users).find(({ user }) => user.kind !== 'expendable')
  if (next === undefined) return undefined
  const riseBytes = computeNewGrowth(next.culprit.history)
  return isOomImminent({ ...room, freeBytes: room.freeBytes / 2 - riseBytes }) ? next.user : undefined
}
