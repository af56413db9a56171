/** Metrics: what clients may load. The schemas are in `routes/`. */

export type * from './routes/metrics.ts'

export const METRIC_NAMES = [
  /** Processors in use: 1 is one full core. */
  'Cpu',
  /** Bytes, without the page cache that the kernel can drop. */
  'Memory',
  /** Bytes per second. */
  'DiskRead',
  'DiskWrite',
  'NetworkIn',
  'NetworkOut',
  /** Tasks that ended without being told to, in the whole step. Jobs that succeed do not count. */
  'Restarts',
  /** Bytes on the file system of the data root. Nodes only. */
  'DiskUsed',
  'DiskSize',
  /** HTTP requests per second. Not for tasks. */
  'Requests',
  /** Responses with a status of 500 or more, per second. */
  'Errors',
  /** Milliseconds until the task's response began. Estimated from a histogram. */
  'LatencyP50',
  'LatencyP95',
  'LatencyP99',
] as const
export type MetricName = (typeof METRIC_NAMES)[number]

export const SERIES_KINDS = ['node', 'service', 'task', 'route'] as const
export type SeriesKind = (typeof SERIES_KINDS)[number]
