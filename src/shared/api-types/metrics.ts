/** Metrics: the definitions that clients may import. The schemas are in `routes/`. */
import type { LargestNodeLoss } from './routes/metrics.ts'

export { METRIC_NAMES, type MetricName, SERIES_KINDS, type SeriesKind } from './allowed-values.ts'
export type * from './routes/metrics.ts'

/** Says in one sentence whether the cluster has the memory to lose its largest node. */
export function formatNodeLoss(loss: LargestNodeLoss, formatBytes: (bytes: number) => string): string {
  const { Name, OtherNodes, MissingMemory } = loss
  if (OtherNodes === 0) return `If ${Name} fails, no other node can take its tasks.`
  if (MissingMemory === 0) return `The cluster has the memory to lose its largest node, ${Name}.`
  return `The cluster needs ${formatBytes(MissingMemory)} more memory to take over the tasks of its largest node, ${Name}.`
}
