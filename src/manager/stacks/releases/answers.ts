/** Compares the server errors of a service's new tasks with those of its old ones. Pure. */

export interface Answers {
  readonly requests: number
  readonly errors: number
}

/** With fewer requests to the new tasks, their errors say nothing. */
export const MIN_REQUESTS = 10
/** One or two errors fail no release, however few requests there are. */
const MIN_ERRORS = 5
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
export function subtractAnswers(all: Answers, earlier: Answers = { requests: 0, errors: 0 }): Answers {
  const requests = Math.max(0, all.requests - earlier.requests)
  return { requests, errors: Math.min(requests, Math.max(0, all.errors - earlier.errors)) }
}

/**
 * Returns true if the new tasks answer with clearly more errors: by the z-test for two proportions. Without enough old
 * answers to compare with, most of the new ones must be errors.
 */
export function isWorse(old: Answers, fresh: Answers): boolean {
  if (fresh.requests < MIN_REQUESTS || fresh.errors < MIN_ERRORS) return false
  const share = fresh.errors / fresh.requests
  if (old.requests < MIN_REQUESTS) return share > 0.5 && old.errors * 2 <= old.requests
  const rise = share - old.errors / old.requests
  const pooled = (old.errors + fresh.errors) / (old.requests + fresh.requests)
  return rise >= MIN_RISE && rise >= MIN_Z * Math.sqrt(pooled * (1 - pooled) * (1 / old.requests + 1 / fresh.requests))
}
