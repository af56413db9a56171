/** Compares the server errors of a service's new tasks with those of its old ones. Pure. */
import type { RequestCounts } from '../../../shared/causes/releases.ts'

export interface Answers {
  readonly requests: number
  readonly errors: number
}

/** With fewer requests to the new tasks, their errors say nothing. */
export const MIN_REQUESTS = 10
/** One or two bad answers fail no release, however few requests there are. */
export const MIN_COUNT = 5
/** The share of errors must rise by this much. With many requests, even a harmless rise is significant. */
const MIN_RISE = 0.05
/** The test is repeated every half second, so it must be strict: chance alone exceeds this once in 4,000 tests. */
const MIN_Z = 3.5

export function sumAnswers(all: readonly Answers[]): Answers {
  return {
    requests: all.reduce((sum, { requests }) => sum + requests, 0),
    errors: all.reduce((sum, { errors }) => sum + errors, 0),
  }
}

/** The counts are for the last two minutes, so they may have fallen below earlier ones. */
export function subtractAnswers(all: Answers, earlier: Answers): Answers {
  const requests = Math.max(0, all.requests - earlier.requests)
  return { requests, errors: Math.min(requests, Math.max(0, all.errors - earlier.errors)) }
}

/**
 * Returns true if the new tasks answer with clearly more errors. Without enough old
 * answers to compare with, most of the new ones must be errors.
 */
export function isWorse(old: Answers, fresh: Answers): boolean {
  if (fresh.requests < MIN_REQUESTS || fresh.errors < MIN_COUNT) return false
  const share = fresh.errors / fresh.requests
  if (old.requests < MIN_REQUESTS) return share > 0.5 && old.errors * 2 <= old.requests
  const counts = { count: fresh.errors, requests: fresh.requests, oldCount: old.errors, oldRequests: old.requests }
  return riseOf(counts) >= MIN_RISE && isSignificant(counts)
}

/** Returns by how much the share of the counted requests has risen, from -1 to 1. */
export function riseOf({ count, requests, oldCount, oldRequests }: RequestCounts): number {
  return count / Math.max(1, requests) - oldCount / Math.max(1, oldRequests)
}

/** Returns true if chance does not explain the rise, by the z-test for two proportions. */
export function isSignificant(counts: RequestCounts): boolean {
  const { count, requests, oldCount, oldRequests } = counts
  if (count < MIN_COUNT || oldRequests === 0) return false
  const pooled = (oldCount + count) / (oldRequests + requests)
  return riseOf(counts) > MIN_Z * Math.sqrt(pooled * (1 - pooled) * (1 / oldRequests + 1 / requests))
}
