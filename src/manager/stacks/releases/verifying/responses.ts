/** Compares the server error rates of a service's new and old tasks. Pure. */
import type { RequestCounts } from '../../../../shared/causes/releases.ts'

export interface ResponseCounts {
  readonly requests: number
  readonly errors: number
}

/** The minimum number of requests from which an error rate is meaningful. */
export const MIN_REQUESTS = 10
/** The minimum number of bad responses. One or two must not fail a release, however few requests there are. */
export const MIN_COUNT = 5
/** The minimum rise of the error rate. With many requests, even a harmless rise is statistically significant. */
const MIN_RISE = 0.05
/** The minimum z-score, which chance exceeds once in 4,000 tests. It is strict because the test runs twice a second. */
const MIN_Z = 3.5

export function sumResponses(all: readonly ResponseCounts[]): ResponseCounts {
  return {
    requests: all.reduce((sum, { requests }) => sum + requests, 0),
    errors: all.reduce((sum, { errors }) => sum + errors, 0),
  }
}

/** Subtracts earlier counts, stopping at zero. The counts cover only the last two minutes, so they can decrease. */
export function subtractResponses(all: ResponseCounts, earlier: ResponseCounts): ResponseCounts {
  const requests = Math.max(0, all.requests - earlier.requests)
  return { requests, errors: Math.min(requests, Math.max(0, all.errors - earlier.errors)) }
}

/**
 * Returns true if the new tasks have a clearly higher error rate than the old tasks. If the old tasks had too few
 * requests for a comparison, more than half of the new responses must be errors.
 */
export function isWorse(old: ResponseCounts, fresh: ResponseCounts): boolean {
  if (fresh.requests < MIN_REQUESTS || fresh.errors < MIN_COUNT) return false
  const share = fresh.errors / fresh.requests
  if (old.requests < MIN_REQUESTS) return share > 0.5 && old.errors * 2 <= old.requests
  const counts = { count: fresh.errors, requests: fresh.requests, oldCount: old.errors, oldRequests: old.requests }
  return riseOf(counts) >= MIN_RISE && isSignificant(counts)
}

/** Returns the rise of `count / requests` from the old tasks to the new tasks, between -1 and 1. */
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
