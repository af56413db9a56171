/**
 * Decides how many replicas a service needs. Pure.
 *
 * Two rules keep the number from oscillating. Tasks are added above 110 % of the target, but removed only if the rest
 * stays below 90 %. And the service keeps the largest number that it needed during the last quiet period.
 */
import { formatMebibytes } from '../../shared/base/units.ts'
import { METRICS, type Metric, type ScalePolicy } from '../../shared/automation/scale-policy.ts'

/** The sums over all nodes and tasks of a service. */
export type Load = Readonly<Record<Metric, number>> & {
  /** Tasks that run but whose CPU and memory use is not known yet. */
  readonly unmeasured: number
}

export interface Need {
  readonly replicas: number
  readonly reason: string
}

/**
 * The needs of the last quiet period, oldest first. A need is dropped when a later one is at least as large, so the
 * first one is the maximum of the period.
 */
export type Peaks = readonly (Need & { readonly atMs: number })[]

const TOLERANCE = 0.1

const AMOUNTS: Readonly<Record<Metric, (value: number) => string>> = {
  requests: (value) => `${Number(value.toFixed(1))} requests/s`,
  concurrency: (value) => `${Number(value.toFixed(1))} open requests`,
  cpu: (value) => `${Number(value.toFixed(2))} CPUs`,
  memory: (value) => `${formatMebibytes(value)} of memory`,
}

/** Returns the number of replicas for the load of this moment. The metric that needs the most replicas decides. */
export function needOf(policy: ScalePolicy, replicas: number, load: Load): Need {
  if (policy.min === 0 && load.requests === 0 && load.concurrency === 0) return { replicas: 0, reason: 'no requests' }
  let need: Need = { replicas: replicas === 0 ? 1 : 0, reason: 'a request arrived' }
  for (const metric of METRICS) {
    const target = policy.targets[metric]
    if (target === undefined) continue
    const unknown = metric === 'cpu' || metric === 'memory' ? load.unmeasured : 0
    const desired = Math.max(1, replicasFor(load[metric] / target, unknown, replicas))
    const reason = `${AMOUNTS[metric](load[metric])}, target ${AMOUNTS[metric](target)} per task`
    if (desired > need.replicas) need = { replicas: desired, reason }
  }
  if (need.replicas > policy.max) return { replicas: policy.max, reason: `${need.reason}, limited by the maximum` }
  return { ...need, replicas: Math.max(need.replicas, policy.min, 1) }
}

/**
 * @param work the load divided by the target, which is the number of tasks that it would keep busy
 * @param unknown tasks without a measurement. They count as idle for adding tasks, and as busy for removing them.
 */
function replicasFor(work: number, unknown: number, replicas: number): number {
  if (work > replicas * (1 + TOLERANCE)) return Math.ceil(work)
  return Math.min(replicas, Math.ceil(work / (1 - TOLERANCE)) + unknown)
}

/** Adds the need of this moment. The first of the returned peaks is the number of replicas to run. */
export function withNeed(peaks: Peaks, need: Need, nowMs: number, quietMs: number): Peaks {
  const larger = peaks.filter(({ replicas, atMs }) => replicas > need.replicas && nowMs - atMs < quietMs)
  return [...larger, { ...need, atMs: nowMs }]
}
