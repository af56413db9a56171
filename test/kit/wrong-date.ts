import type { Clock, DateRange } from '../../src/shared/base/clock.ts'

export const YEAR_MS = 365 * 24 * 3_600_000

/** Returns what `CheckedClock` reports soon after the clock has jumped. */
export const toJumpedDate = (trueMs: number, errorMs: number): DateRange => ({
  earliestMs: trueMs + Math.min(errorMs, 0),
  latestMs: trueMs + Math.max(errorMs, 0),
  isSetBack: errorMs < 0,
})

/** Makes a clock jump, until the result is disposed. */
export function jumpClock(clock: Clock, errorMs: number): Disposable {
  const readTrueMs = clock.wallMs.bind(clock)
  const shift = (byMs: number): void => {
    Object.assign(clock, { wallMs: () => readTrueMs() + byMs, dateRange: () => toJumpedDate(readTrueMs(), byMs) })
  }
  shift(errorMs)
  return { [Symbol.dispose]: () => shift(0) }
}
