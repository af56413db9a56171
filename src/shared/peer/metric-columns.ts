/** The layout of metrics, which their files and the calls between nodes share. */

/** A node keeps its metrics in so many resolutions. */
export const MAX_TIERS = 3

export const SAMPLE_MS = 10_000

/** Upper bounds of the histogram of latencies. One more bucket has the rest. */
export const LATENCY_BOUNDS_MS = [1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000] as const

export const AMOUNTS = [
  /** How long CPU and memory were measured. 0 for a route. */
  'ms',
  'cpuUs',
  'memoryKibSeconds',
  'readBytes',
  'writtenBytes',
  'receivedBytes',
  'sentBytes',
  'restarts',
  'diskUsedKibSeconds',
  'diskSizeKibSeconds',
  'requests',
  'errors',
  'latencySumMs',
] as const

/** The files and the calls between nodes use this order. */
export const COLUMNS = [...AMOUNTS, ...[...LATENCY_BOUNDS_MS, 'rest'].map((_, index) => `latency${index}`)]
