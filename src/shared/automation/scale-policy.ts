/** Reads the labels `essaim.scale.*`. docs/guides/scaling.md describes them. */
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../base/stack-labels.ts'
import { sizeBytes } from '../base/units.ts'
import { badLabel, PERIOD, periodMs, type LabelReader } from './labels.ts'

/** Units: requests per second, open requests, CPUs, bytes. */
export const METRICS = ['requests', 'concurrency', 'cpu', 'memory'] as const
export type Metric = (typeof METRICS)[number]

export interface ScalePolicy {
  readonly min: number
  readonly max: number
  /** The load that one task should carry. */
  readonly targets: Readonly<Record<Metric, number | undefined>>
  /** A task is removed when it has not been needed for this time. */
  readonly quietMs: number
  /** The service sleeps and wakes together with the others of its stack that have this setting. */
  readonly withStack?: true
}

const SCALE = 'essaim.scale'
/** The same as Kubernetes' stabilization window. */
const DEFAULT_QUIET_MS = 300_000
/** A smaller target probably lacks its unit. */
const MIN_MEMORY_BYTES = 1024 * 1024

/** @throws invalid-argument `bad-label` */
export function readScalePolicy(labels: LabelReader, spec: ServiceSpec): ScalePolicy | undefined {
  const [first] = labels.under(SCALE)
  if (first === undefined) return undefined
  labels.allowOnly(
    SCALE,
    ['min', 'max', ...METRICS, 'quiet', 'with-stack'].map((name) => `.${name}`),
  )
  if (spec.mode?.mode?.$case !== 'replicated') throw badLabel(first, 'only replicated services can be autoscaled')
  const targets = readTargets(labels, spec)
  const hasTarget = METRICS.some((metric) => targets[metric] !== undefined)
  const min = labels.count(`${SCALE}.min`, 0) ?? 1
  const least = Math.max(min, 1)
  const max = labels.count(`${SCALE}.max`, least) ?? (hasTarget ? undefined : least)
  if (max === undefined) throw badLabel(`${SCALE}.max`, 'missing; set the largest number of replicas')
  if (max > least && !hasTarget)
    throw badLabel(`${SCALE}.max`, `needs a target; set ${SCALE}.requests, .concurrency, .cpu or .memory`)
  const withStack = labels.flag(`${SCALE}.with-stack`)
  if (withStack && (min > 0 || labels.text(STACK_LABEL) === undefined))
    throw badLabel(`${SCALE}.with-stack`, `needs ${SCALE}.min=0, and a service of a stack`)
  const quietMs = labels.read(`${SCALE}.quiet`, PERIOD, periodMs) ?? DEFAULT_QUIET_MS
  return { min, max, targets, quietMs, ...(withStack && { withStack }) }
}

function readTargets(labels: LabelReader, spec: ServiceSpec): ScalePolicy['targets'] {
  const { reservations, limits } = spec.task?.resources ?? {}
  const cpus = (reservations?.nanoCpus || limits?.nanoCpus || 1e9) / 1e9
  const bytes = reservations?.memoryBytes || limits?.memoryBytes || 0
  return {
    requests: labels.read(`${SCALE}.requests`, 'a number above 0', positive),
    concurrency: labels.read(`${SCALE}.concurrency`, 'a number above 0', positive),
    cpu: labels.read(`${SCALE}.cpu`, 'a percentage such as 70%', (text) => share(text, cpus)),
    memory: labels.read(
      `${SCALE}.memory`,
      'a size of at least 1M, or a percentage if the service has a memory reservation or limit',
      (text) => {
        const target = share(text, bytes) ?? sizeBytes(text) ?? 0
        return target >= MIN_MEMORY_BYTES ? target : undefined
      },
    ),
  }
}

function positive(text: string): number | undefined {
  return /^\d{1,9}(\.\d{1,9})?$/.test(text) && Number(text) > 0 ? Number(text) : undefined
}

function share(text: string, whole: number): number | undefined {
  const percent = text.endsWith('%') ? positive(text.slice(0, -1)) : undefined
  return percent === undefined ? undefined : (whole * percent) / 100
}
