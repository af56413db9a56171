/**
 * The samples that nodes measure, store and send.
 *
 * Every number is an amount, not a rate or a level: microseconds of CPU time, or KiB times seconds of memory. So
 * samples are combined over time, tasks and nodes by adding them. Rates and percentiles are computed last (`toUsage`).
 */
import type { MetricName, ResourceAmounts, Usage } from '../../../shared/api-types/metrics.ts'
import { AMOUNTS, COLUMNS, LATENCY_BOUNDS_MS, SAMPLE_MS } from '../../../shared/peer/metric-columns.ts'

export { COLUMNS, LATENCY_BOUNDS_MS, SAMPLE_MS }

type AmountName = (typeof AMOUNTS)[number]

/** The index of each amount. The buckets of the histogram follow at `FIRST_BUCKET`. */
export const AT = Object.fromEntries(AMOUNTS.map((name, index) => [name, index])) as Record<AmountName, number>
export const FIRST_BUCKET = AMOUNTS.length

/** One number for each of `COLUMNS`. Zeros at the end may be left out. */
export type Amounts = readonly number[]

/**
 * The subject of a measurement. The successive tasks of a slot share a series, so a crash loop does not create
 * thousands.
 */
export interface Subject {
  readonly kind: 'node' | 'task' | 'route'
  /** `shop_web.2` or `shop_web/router`. '' for the node. */
  readonly name: string
  /** All '' for the node, and for the route of a plain container. */
  readonly service: string
  readonly serviceId: string
  readonly stack: string
}

export interface TaskResources {
  readonly id: string
  readonly reserved: ResourceAmounts
  readonly limit: ResourceAmounts
}

export interface Measurement extends Subject {
  readonly amounts: Amounts
  /** Set for a running task in the newest sample. */
  readonly task?: TaskResources
}

/** All measurements of one node for a period. The first describes the node itself. */
export interface Sample {
  readonly nodeId: string
  readonly startMs: number
  readonly measurements: readonly Measurement[]
}

/** The reply of `metrics.current`. */
export interface NodeReport {
  readonly latest: readonly Measurement[]
  /** Sums since essaimd started. Empty unless asked for. */
  readonly totals: readonly Measurement[]
  /** The restarts of the last hour. */
  readonly restarts: readonly Measurement[]
}

export const NODE: Subject = { kind: 'node', name: '', service: '', serviceId: '', stack: '' }

export const toKey = ({ kind, name, service, stack }: Subject): string => [kind, name, service, stack].join('\n')

export function toAmounts(named: Partial<Record<AmountName, number>>): Amounts {
  const amounts = AMOUNTS.map((name) => Math.round(named[name] ?? 0))
  return amounts.slice(0, amounts.findLastIndex((amount) => amount > 0) + 1)
}

export const addAmounts = (a: Amounts, b: Amounts): Amounts =>
  a.length < b.length ? addAmounts(b, a) : a.map((amount, index) => amount + (b[index] ?? 0))

export const sumAmounts = (list: readonly { readonly amounts: Amounts }[]): Amounts =>
  list.reduce<Amounts>((sum, { amounts }) => addAmounts(sum, amounts), [])

/** Adds up the measurements of each subject. */
export function mergeMeasurements(measurements: readonly Measurement[]): readonly Measurement[] {
  const merged = new Map<string, Measurement>()
  for (const { task: _, ...each } of measurements) {
    const key = toKey(each)
    merged.set(key, { ...each, amounts: addAmounts(merged.get(key)?.amounts ?? [], each.amounts) })
  }
  return [...merged.values()]
}

/** Returns the amounts as if they had been measured for `SAMPLE_MS` instead of `measuredMs`. Restarts stay a count. */
export const normalise = (amounts: Amounts, measuredMs: number): Amounts =>
  amounts.map((amount, index) => (index === AT.restarts ? amount : (amount * SAMPLE_MS) / Math.max(measuredMs, 1)))

/** Converts amounts that cover `SAMPLE_MS`. Leaves out metrics that were not measured. */
export function toUsage(amounts: Amounts): Usage {
  const perSecond = (name: AmountName): number => (amounts[AT[name]] ?? 0) / (SAMPLE_MS / 1_000)
  const usage: Partial<Record<MetricName, number>> = { Restarts: amounts[AT.restarts] ?? 0 }
  if (perSecond('ms') > 0) {
    usage.Cpu = perSecond('cpuUs') / 1e6
    usage.Memory = perSecond('memoryKibSeconds') * 1_024
    usage.DiskRead = perSecond('readBytes')
    usage.DiskWrite = perSecond('writtenBytes')
    usage.NetworkIn = perSecond('receivedBytes')
    usage.NetworkOut = perSecond('sentBytes')
  }
  if (perSecond('diskSizeKibSeconds') > 0) {
    usage.DiskUsed = perSecond('diskUsedKibSeconds') * 1_024
    usage.DiskSize = perSecond('diskSizeKibSeconds') * 1_024
  }
  if (perSecond('requests') > 0) {
    usage.Requests = perSecond('requests')
    usage.Errors = perSecond('errors')
  }
  const buckets = amounts.slice(FIRST_BUCKET)
  if (buckets.some((count) => count > 0)) {
    usage.LatencyP50 = estimatePercentile(buckets, 0.5)
    usage.LatencyP95 = estimatePercentile(buckets, 0.95)
    usage.LatencyP99 = estimatePercentile(buckets, 0.99)
  }
  // More digits would only be noise that makes the replies larger.
  for (const name of Object.keys(usage) as MetricName[]) usage[name] = Number(usage[name]?.toPrecision(5))
  return usage
}

/** Interpolates within a bucket, as Prometheus's `histogram_quantile` does. */
function estimatePercentile(buckets: Amounts, share: number): number {
  let left = share * buckets.reduce((sum, count) => sum + count, 0)
  let lowerMs = 0
  for (const [index, upperMs] of LATENCY_BOUNDS_MS.entries()) {
    const count = buckets[index] ?? 0
    if (count >= left) return lowerMs + ((upperMs - lowerMs) * left) / count
    left -= count
    lowerMs = upperMs
  }
  return lowerMs
}
