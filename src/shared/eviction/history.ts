/** Remembers how much memory a container has used, in constant space. Times count from the container's start. */

export interface MemoryHistory {
  readonly ageMs: number
  /** The newest reading. */
  readonly usedBytes: number
  /** Until the container has settled: the level that its use has last risen to. */
  readonly arrival: Reading | undefined
  /** Two readings that are `RECENT_MS` apart, the older first. */
  readonly recent: readonly [Reading, Reading]
  readonly series: Series
}

interface Reading {
  readonly atMs: number
  readonly bytes: number
}

/** Evenly spaced readings, the oldest first. */
interface Series {
  readonly bytes: readonly number[]
  readonly stepMs: number
  readonly lastAtMs: number
}

/** Smaller changes are noise, and evicting a smaller container does not help. */
export const SIGNIFICANT_BYTES = 4 * 2 ** 20
/** A new container has settled when its use has not risen for this long. */
const LEVEL_MS = 20_000
/** A container that still rises after this time is growing, not starting. */
const MAX_ARRIVAL_MS = 5 * 60_000
const RECENT_MS = 30_000
/** A full series doubles its step. When it covers `MAX_SERIES_MS`, it drops its oldest reading instead. */
const MAX_READINGS = 64
const MAX_SERIES_MS = 7 * 24 * 3_600_000
const FIRST_STEP_MS = 500

/** Returns the history of a container whose past is unknown. Its current use counts as normal. */
export function adoptHistory(ageMs: number, bytes: number): MemoryHistory {
  const reading = { atMs: ageMs, bytes }
  return {
    ageMs,
    usedBytes: bytes,
    arrival: ageMs < LEVEL_MS ? reading : undefined,
    recent: [reading, reading],
    series: { bytes: [bytes], stepMs: FIRST_STEP_MS, lastAtMs: ageMs },
  }
}

export const NEW_HISTORY: MemoryHistory = adoptHistory(0, 0)

/** Returns the history with one more reading. @param elapsedMs since the previous reading; it need not be regular */
export function addReading(history: MemoryHistory, elapsedMs: number, bytes: number): MemoryHistory {
  const { arrival, recent } = history
  const ageMs = history.ageMs + elapsedMs
  const reading = { atMs: ageMs, bytes }
  const level = arrival && bytes >= arrival.bytes + SIGNIFICANT_BYTES ? reading : arrival
  // The readings of its start must not lower its baseline.
  if (level && ageMs - level.atMs >= LEVEL_MS) return adoptHistory(ageMs, bytes)
  return {
    ageMs,
    usedBytes: bytes,
    arrival: ageMs <= MAX_ARRIVAL_MS ? level : undefined,
    recent: ageMs - recent[1].atMs >= RECENT_MS ? [recent[1], reading] : recent,
    series: extendSeries(history.series, ageMs, history.usedBytes),
  }
}

function extendSeries(series: Series, untilMs: number, usedBytes: number): Series {
  let { bytes, stepMs, lastAtMs } = series
  while (lastAtMs + stepMs <= untilMs) {
    lastAtMs += stepMs
    bytes = [...bytes.slice(1 - MAX_READINGS), usedBytes]
    if (bytes.length === MAX_READINGS && stepMs * MAX_READINGS < MAX_SERIES_MS) {
      bytes = bytes.filter((_, index) => index % 2 === 1)
      stepMs *= 2
    }
  }
  return { bytes, stepMs, lastAtMs }
}

/** Returns the container's normal use in bytes. It is the median, which lags behind a leak of any speed. */
export function computeBaseline({ series: { bytes } }: MemoryHistory): number {
  return bytes.toSorted((a, b) => a - b)[Math.floor((bytes.length - 1) / 2)] ?? 0
}

/** Returns the bytes that the container has added in the last 30 to 60 seconds. */
export const computeRecentRise = ({ usedBytes, recent }: MemoryHistory): number =>
  Math.max(0, usedBytes - recent[0].bytes)

/** A trend compares the lowest readings of successive periods, which ignores spikes and garbage collection. */
const TREND_PERIODS = 5
const READINGS_PER_PERIOD = 6
const MIN_TREND_MS = 20 * 60_000
/** Growth that takes longer to use up the memory is not yet worth a warning. */
const TREND_HORIZON_MS = 3 * 24 * 3_600_000

/**
 * Returns how much the container has grown, if it has grown in each recent period and will soon have no room left.
 *
 * @param roomBytes how much more it can use
 */
export function findSteadyGrowth(
  { series: { bytes, stepMs } }: MemoryHistory,
  roomBytes: number,
): { readonly grownBytes: number; readonly durationMs: number } | undefined {
  const durationMs = (TREND_PERIODS - 1) * READINGS_PER_PERIOD * stepMs
  if (durationMs < MIN_TREND_MS) return undefined
  const lows = Array.from({ length: TREND_PERIODS }, (_, period) => {
    const start = bytes.length - (TREND_PERIODS - period) * READINGS_PER_PERIOD
    return Math.min(...bytes.slice(start, start + READINGS_PER_PERIOD))
  })
  const rises = lows.slice(1).map((low, index) => low - (lows[index] ?? 0))
  const slowestBytes = Math.min(...rises)
  const fullInMs = (roomBytes / slowestBytes) * READINGS_PER_PERIOD * stepMs
  if (slowestBytes < SIGNIFICANT_BYTES || fullInMs > TREND_HORIZON_MS) return undefined
  return { grownBytes: rises.reduce((sum, rise) => sum + rise), durationMs }
}
