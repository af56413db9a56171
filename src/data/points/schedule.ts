/** Decides how long a volume waits for its next periodic copy, and how long that may pause it. Pure. */
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'

const HOUR_MS = 3_600_000
export const COPY_PERIOD_MS = 5 * 60_000
/** The changing volumes of a node share this much reading and writing, which is 43 GB a day. */
const NODE_BYTES_PER_MS = 500
/** The cost delays no volume further. Only the duration of its copy does. */
const MAX_COST_WAIT_MS = HOUR_MS
/** A copy takes longer when it shares the budget, so this also limits all copies together. */
const REST_FACTOR = 4
/** Replaces `REST_FACTOR` for an unchanged volume. Scanning an idle volume gains nothing, so it gets less time. */
const IDLE_REST_FACTOR = 300
const MAX_BACKOFF_MS = 6 * HOUR_MS
const FAILURE_BACKOFF: BackoffSchedule = { firstMs: 2 * COPY_PERIOD_MS, maxMs: MAX_BACKOFF_MS }
/** Going through the names takes a third of this time on a quiet machine. Database clients tolerate the maximum. */
const WALK = { msPerEntry: 0.01, maxMs: 10_000 }

/**
 * Returns the longest pause for volumes with this many files and directories. Their pauses are also rarer, because each
 * entry counts as a cost.
 */
export const computeMaxPauseMs = (usualMs: number, entries: number): number =>
  Math.max(usualMs, Math.min(Math.round(entries * WALK.msPerEntry), WALK.maxMs))

export interface CopyOutcome {
  readonly isChanging: boolean
  readonly tookMs: number
  /** What the new point has read and written, or 0. */
  readonly costBytes: number
  /** The number of attempts in a row that have failed. */
  readonly failures: number
}

/**
 * Returns the time from the start of one attempt to the start of the next.
 *
 * @param sharers how many groups of volumes on the node are changing, including this one
 */
export function computeIntervalMs({ isChanging, tookMs, costBytes, failures }: CopyOutcome, sharers: number): number {
  // The next attempt continues the failed one's copy, so it need not rest in proportion to that.
  if (failures > 0) return tookMs + computeBackoffMs(FAILURE_BACKOFF, failures)
  if (!isChanging) return Math.max(COPY_PERIOD_MS, Math.min(IDLE_REST_FACTOR * tookMs, MAX_BACKOFF_MS))
  const costMs = Math.min((costBytes * sharers) / NODE_BYTES_PER_MS, MAX_COST_WAIT_MS)
  return Math.max(COPY_PERIOD_MS, REST_FACTOR * tookMs, costMs)
}
