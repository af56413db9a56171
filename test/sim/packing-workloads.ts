/** How the simulated tasks use memory. */
import type { Random } from '../../src/shared/base/random.ts'

export const MIB = 2 ** 20
export const MINUTE_MS = 60_000
export const HOUR_MS = 60 * MINUTE_MS
export const DAY_MS = 24 * HOUR_MS

/** Returns the bytes that a task uses at a time, `ageMs` after its start. */
export type Workload = (nowMs: number, ageMs: number) => number

export const steady =
  (bytes: number): Workload =>
  () =>
    bytes

/** Swings between 60 % of its peak and the peak. */
export function cyclic(peakBytes: number, periodMs: number, random: Random): Workload {
  // The visitors of different services come at similar times.
  const shiftMs = random.below(periodMs / 4)
  return (nowMs) => peakBytes * (0.8 + 0.2 * Math.sin((2 * Math.PI * (nowMs + shiftMs)) / periodMs))
}

/** Doubles its use for a fiftieth of each period, as for a nightly export. */
export function spiking(peakBytes: number, periodMs: number, random: Random): Workload {
  const shiftMs = random.below(periodMs)
  return (nowMs) => ((nowMs + shiftMs) % periodMs < periodMs / 50 ? peakBytes : peakBytes / 2)
}

/** Adds its initial size in each period, until it is restarted. */
export const leaking =
  (initialBytes: number, periodMs: number): Workload =>
  (_nowMs, ageMs) =>
    initialBytes * (1 + ageMs / periodMs)
