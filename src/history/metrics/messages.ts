/** Checks what other nodes send. A worker may be hostile, and its names end up on terminals. */
import { SERIES_KINDS } from '../../api-types/metrics.ts'
import { invalidArgument } from '../../base/errors.ts'
import { isObject, isText, listOf, type TypeCheck } from '../../base/json-shape.ts'
import { COLUMNS, SAMPLE_MS, type Amounts, type Measurement, type NodeReport } from './samples.ts'
import { TIERS, type SeriesLayer, type SeriesQuery } from './tiers.ts'

/** Far more than the tasks and routes of a real node. */
const MAX_MEASUREMENTS = 10_000

const isAmount: TypeCheck = (value) => typeof value === 'number' && value >= 0 && value <= 1e20
const isName: TypeCheck = (value) => typeof value === 'string' && /^\P{C}{0,300}$/u.test(value)
const isStep: TypeCheck = (value) => isAmount(value) && Number(value) > 0 && Number(value) % SAMPLE_MS === 0
const isOneOf =
  (values: readonly unknown[]): TypeCheck =>
  (value) =>
    values.includes(value)
const optional =
  (check: TypeCheck): TypeCheck =>
  (value) =>
    value === undefined || check(value)
const atMost =
  (length: number, check: TypeCheck): TypeCheck =>
  (value) =>
    listOf(check)(value) && (value as unknown[]).length <= length
/** Unlike in `createShape`, every field is required. */
function hasFields(fields: Readonly<Record<string, TypeCheck>>): TypeCheck {
  const checks = Object.entries(fields)
  return (value) => isObject(value) && checks.every(([key, check]) => check((value as Record<string, unknown>)[key]))
}

const isResources = hasFields({ Cpu: isAmount, Memory: isAmount })
const isMeasurements = atMost(
  MAX_MEASUREMENTS,
  hasFields({
    kind: isOneOf(['node', 'task', 'route']),
    name: isName,
    service: isName,
    serviceId: isName,
    stack: isName,
    amounts: atMost(COLUMNS.length, isAmount),
    task: optional(hasFields({ id: isName, reserved: isResources, limit: isResources })),
  }),
)
const isLayer = hasFields({
  stepMs: isStep,
  steps: listOf(atMost(2, isAmount)),
  series: listOf(hasFields({ name: isName, serviceId: isName, rows: listOf(atMost(COLUMNS.length + 1, isAmount)) })),
})

/** Repeated or overlapping rows would let a small answer cause much work. */
function isOrdered({ stepMs, steps, series }: SeriesLayer): boolean {
  const ascends = (rows: readonly Amounts[]): boolean =>
    rows.every(([startMs = 0], index) => startMs >= (rows[index - 1]?.[0] ?? -Infinity) + stepMs)
  const hasUniqueNames = new Set(series.map(({ name }) => name)).size === series.length
  return hasUniqueNames && ascends(steps) && series.every(({ rows }) => ascends(rows))
}

const isLayers = atMost(TIERS.own.length, (value) => isLayer(value) && isOrdered(value as SeriesLayer))
const isReport = hasFields({ latest: isMeasurements, totals: isMeasurements, restarts: isMeasurements })
const isQuery = hasFields({
  by: isOneOf(SERIES_KINDS),
  startMs: isAmount,
  endMs: isAmount,
  stepMs: isStep,
  service: optional(isText),
  stacks: optional(listOf(isText)),
})

function checked(value: unknown, check: TypeCheck): unknown {
  if (check(value)) return value
  throw invalidArgument('bad-metrics', 'its message about metrics is malformed')
}

export const parseMeasurements = (reply: unknown) => checked(reply, isMeasurements) as readonly Measurement[]
export const parseReport = (reply: unknown) => checked(reply, isReport) as NodeReport
export const parseLayers = (reply: unknown) => checked(reply, isLayers) as readonly SeriesLayer[]
export const parseQuery = (request: unknown) => checked(request, isQuery) as SeriesQuery
