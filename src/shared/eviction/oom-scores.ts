/**
 * Makes the kernel's OOM killer follow the ranking, in case memory runs out between two readings.
 *
 * The kernel kills the process with the highest sum of its `oom_score_adj` and its share of the memory in thousandths.
 * No adjustment is negative: that would need CAP_SYS_RESOURCE, and would protect containers better than sshd.
 */
import { computeBaseline, computeRecentRise, SIGNIFICANT_BYTES, type MemoryHistory } from './history.ts'
import { hasData, isOomImminent, rankVictims, type MemoryRoom, type MemoryUser } from './victims.ts'

export const EXPENDABLE_SCORE = 1_000
/** Even the smallest worker of such a container is killed before a database that has most of the memory. */
export const LIKELY_LEAK_SCORE = 950
/**
 * All memory of a new container is growth. So each of its processes is killed before the processes of a steady
 * container.
 */
const ARRIVING_SCORE = 750
const STATELESS_SCORE = 700
/** Added for a container that has risen in the last minute. */
const RISING_PENALTY = 25
/** The score of containers with data is a multiple of this, because each change is written to every process. */
const SCORE_STEP = 50
const PROTECTED_SCORE = 0

/** Returns the `oom_score_adj` of a container that has not been measured yet. */
export function planStartScore(user: MemoryUser): number {
  if (user.kind === 'expendable') return EXPENDABLE_SCORE
  return hasData(user) || user.reservedBytes > 0 ? PROTECTED_SCORE : LIKELY_LEAK_SCORE
}

/** Returns the score of each container, by id. See `toProcessScore`. */
export function planOomScores(users: readonly MemoryUser[], room: MemoryRoom): ReadonlyMap<string, number> {
  const likelyLeak = findLikelyLeak(users, room)
  const dataScore = computeDataScore(users, room)
  const toScore = (user: MemoryUser): number => {
    if (user.kind === 'expendable') return EXPENDABLE_SCORE
    // A database that fills its buffers looks like a leak. With a leak's score, a neighbour's burst would kill it.
    if (user.kind === 'database') return PROTECTED_SCORE
    if (user === likelyLeak) return LIKELY_LEAK_SCORE
    const penalty = computeNewGrowth(user.history) < SIGNIFICANT_BYTES ? 0 : RISING_PENALTY
    if (isProtected(user)) return dataScore + penalty
    return user.history.arrival === undefined ? STATELESS_SCORE + penalty : ARRIVING_SCORE
  }
  return new Map(users.map((user) => [user.id, toScore(user)]))
}

const isProtected = (user: MemoryUser): boolean => hasData(user) || user.history.usedBytes < user.reservedBytes

/**
 * Returns the score of containers with data, or within their reservation. It is just above the size of the largest of
 * them. So a new worker is killed before a steady database, but usually after the stateless tasks.
 */
function computeDataScore(users: readonly MemoryUser[], { totalBytes }: MemoryRoom): number {
  const largestBytes = Math.max(0, ...users.filter(isProtected).map(({ history }) => history.usedBytes))
  const steps = Math.ceil((1_000 * largestBytes) / totalBytes / SCORE_STEP)
  return Math.min(steps * SCORE_STEP, STATELESS_SCORE - SCORE_STEP)
}

export const dependsOnProcessSize = (score: number): boolean => score > PROTECTED_SCORE && score < ARRIVING_SCORE

/**
 * Returns the `oom_score_adj` for one process of a container. Below the score of arrivals, it cancels the size of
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

/**
 * Returns the next victim, if its culprit is about to fill the node. Old growth says nothing about who will burst next.
 */
function findLikelyLeak(users: readonly MemoryUser[], room: MemoryRoom): MemoryUser | undefined {
  const next = rankVictims(users).find(({ user }) => user.kind !== 'expendable')
  if (next === undefined) return undefined
  const riseBytes = computeNewGrowth(next.culprit.history)
  return isOomImminent({ ...room, freeBytes: room.freeBytes / 2 - riseBytes }) ? next.user : undefined
}
