/** The calls for metrics. src/monitoring/history/metrics has the types of their messages, with comments. */
import * as z from 'zod/mini'
import { SERIES_KINDS } from '../../api-types/metrics.ts'
import { COLUMNS, MAX_TIERS, SAMPLE_MS } from '../metric-columns.ts'
import { listOf, MANAGERS, NOTHING, TEXTS, type CallTable } from './declaration.ts'

/** Far more than the tasks and routes of a real node. */
const MAX_MEASUREMENTS = 10_000

const AMOUNT = z.number().check(z.nonnegative(), z.lte(1e20))
/** A worker's names end up on terminals. */
const NAME = z.string().check(z.regex(/^\P{C}{0,300}$/u))
const STEP_MS = AMOUNT.check(z.positive(), z.multipleOf(SAMPLE_MS))
const RESOURCES = z.object({ Cpu: AMOUNT, Memory: AMOUNT })

const MEASUREMENT = z.object({
  kind: z.enum(['node', 'task', 'route']),
  name: NAME,
  service: NAME,
  serviceId: NAME,
  stack: NAME,
  amounts: listOf(AMOUNT, COLUMNS.length),
  task: z.exactOptional(z.object({ id: NAME, reserved: RESOURCES, limit: RESOURCES })),
})
const MEASUREMENTS = listOf(MEASUREMENT, MAX_MEASUREMENTS)

const ROWS = listOf(listOf(AMOUNT, COLUMNS.length + 1))
const LAYER = z.object({
  stepMs: STEP_MS,
  steps: listOf(z.tuple([AMOUNT, AMOUNT])),
  series: listOf(z.object({ name: NAME, serviceId: NAME, rows: ROWS })),
})

/** Repeated or overlapping rows would let a small response cause much work. */
function isOrdered({ stepMs, steps, series }: z.output<typeof LAYER>): boolean {
  const ascends = (rows: readonly (readonly number[])[]): boolean =>
    rows.every(([startMs = 0], index) => startMs >= (rows[index - 1]?.[0] ?? -Infinity) + stepMs)
  const hasUniqueNames = new Set(series.map(({ name }) => name)).size === series.length
  return hasUniqueNames && ascends(steps) && series.every(({ rows }) => ascends(rows))
}

export const METRICS_CALLS = {
  'metrics.current': {
    callers: MANAGERS,
    request: z.enum(['latest', 'totals']),
    reply: z.object({ latest: MEASUREMENTS, totals: MEASUREMENTS, restarts: MEASUREMENTS }),
  },
  'metrics.minute': { callers: MANAGERS, request: NOTHING, reply: MEASUREMENTS },
  'metrics.series': {
    callers: MANAGERS,
    request: z.object({
      by: z.enum(SERIES_KINDS),
      startMs: AMOUNT,
      endMs: AMOUNT,
      stepMs: STEP_MS,
      service: z.optional(z.string()),
      stacks: z.optional(TEXTS),
    }),
    reply: listOf(LAYER.check(z.refine(isOrdered)), MAX_TIERS),
  },
} as const satisfies CallTable
