/** Exponential backoff. Pure. */

export interface BackoffSchedule {
  readonly firstMs: number
  readonly maxMs: number
  /** Default: 2. */
  readonly factor?: number
}

/** For work that a bug has failed, and for other work that has no reason for its own schedule. */
export const DEFAULT_BACKOFF: BackoffSchedule = { firstMs: 1_000, maxMs: 30_000 }

/** Returns the pause after this number of attempts in a row. After the first one, that is `firstMs`. */
export function computeBackoffMs({ firstMs, maxMs, factor = 2 }: BackoffSchedule, attempts: number): number {
  return Math.min(firstMs * factor ** (attempts - 1), maxMs)
}
