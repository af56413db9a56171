/** Metrics: what clients may load. The schemas are in `routes/`. */

export { METRIC_NAMES, type MetricName, SERIES_KINDS, type SeriesKind } from './allowed-values.ts'
export type * from './routes/metrics.ts'
