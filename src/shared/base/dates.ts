/**
 * Dates that survive a wrong clock (docs/design/clocks.md). Date new data with `latestMs`, and delete by age with
 * `earliestMs`. Data then never seems older than it is.
 */
import type { Clock, DateRange } from './clock.ts'

/** Essaim did not exist before this date, so a clock that shows an earlier one is wrong. */
export const FIRST_POSSIBLE_DATE_MS = Date.UTC(2025, 0)
/** Smaller differences between two dates say nothing about the clock. */
const TOLERANCE_MS = 60_000
/** Twice the difference that the clocks of a cluster may have. */
export const CLOCK_SKEW_MS = 3_600_000

/** Returns the current date. With `Store.clock`, this is the date of the machine, not the time of the store. */
export function readDate(clock: Clock): DateRange {
  if (clock.dateRange) return clock.dateRange()
  const nowMs = clock.wallMs()
  return { earliestMs: nowMs, latestMs: nowMs, isSetBack: false }
}

/** Returns true for a date that a clock wrote while it was ahead. */
export const isInFuture = (dateMs: number, nowMs: number, toleranceMs = TOLERANCE_MS): boolean =>
  dateMs > nowMs + toleranceMs

/** Returns the start of a waiting period. A date in the future counts as long ago, so that it delays nothing. */
export const toWaitStart = (dateMs: number, nowMs: number): number => (isInFuture(dateMs, nowMs) ? 0 : dateMs)

/** Returns the dates that data from any node can have. Others come from a wrong clock. */
export function toPossibleDates(now: DateRange): { readonly firstMs: number; readonly lastMs: number } {
  return {
    firstMs: now.latestMs >= FIRST_POSSIBLE_DATE_MS ? FIRST_POSSIBLE_DATE_MS : -Infinity,
    lastMs: now.isSetBack ? Infinity : now.latestMs + CLOCK_SKEW_MS,
  }
}

/** Returns true for a date that would make its data expire decades early, or late. Replace it with `latestMs`. */
export function isImpossibleDate(dateMs: number, now: DateRange): boolean {
  const { firstMs, lastMs } = toPossibleDates(now)
  return dateMs < firstMs || dateMs > lastMs
}

/**
 * Moves the dates of a series that are in the future to before now. They keep their order and, where possible, their
 * distances. No date becomes earlier than the true one, so a restore to a given time never gets later writes.
 *
 * @param datesMs the oldest first
 * @param nextMs a date at which all of them were in the past
 */
export function correctDates(
  datesMs: readonly number[],
  { latestMs, isSetBack }: DateRange,
  nextMs = latestMs,
): readonly number[] {
  if (isSetBack) return datesMs
  const errorMs = Math.max(...datesMs) - Math.min(nextMs, latestMs) + 1
  let previousMs = 0
  return datesMs.map((dateMs) => {
    previousMs = isInFuture(dateMs, latestMs) ? Math.max(dateMs - errorMs, previousMs + 1) : dateMs
    return previousMs
  })
}

/** The times of a stored object: see `Meta` in proto/objects.proto. */
interface ObjectTimes {
  readonly createdAtMs: number
  readonly updatedAtMs: number
  readonly createdDateMs?: number | undefined
  readonly updatedDateMs?: number | undefined
}

export const createdDateOf = (meta: ObjectTimes | undefined): number => meta?.createdDateMs ?? meta?.createdAtMs ?? 0

export const updatedDateOf = (meta: ObjectTimes | undefined): number => meta?.updatedDateMs ?? meta?.updatedAtMs ?? 0

/** Converts a past time of the store's clock into a date, with a later reading of both clocks. */
export function toDate(storeMs: number, later: Pick<ObjectTimes, 'updatedAtMs' | 'updatedDateMs'> | undefined): number {
  if (later?.updatedDateMs === undefined || !isInFuture(storeMs, later.updatedDateMs)) return storeMs
  return storeMs - (later.updatedAtMs - later.updatedDateMs)
}
