import type { Series, Usage, SeriesParameters } from '../../../src/shared/api-types/metrics.ts'
import { useLive } from '../data/live.ts'
import { formatCores, type Column } from '../ui/index.ts'
import './plots.css'
import { formatBytes } from '../../../src/shared/base/units.ts'

const WIDTH = 72
const HEIGHT = 16

/** Returns the last half hour of CPU usage and memory, for sparklines. */
export function useShapes(subject: Partial<SeriesParameters>): readonly Series[] {
  const query = { ...subject, since: '30m', points: 30, metrics: 'Cpu,Memory' }
  return useLive('GET /metrics/series', { query, everyMs: 60_000 }).data?.Series ?? []
}

/** `minTop` is the least height of the scale, so that noise does not look like load. */
const MEASURES = [
  { title: 'CPU', metric: 'Cpu', format: formatCores, minTop: 0.02 },
  { title: 'Memory', metric: 'Memory', format: formatBytes, minTop: 4 * 2 ** 20 },
] as const

/** Returns the columns CPU and Memory, each with the current value and its sparkline. */
export function createUsageColumns<Row>(
  findUsage: (row: Row) => Usage | undefined,
  findShape: (row: Row) => Series['Values'] | undefined,
): readonly Column<Row>[] {
  return MEASURES.map(({ title, metric, format, minTop }) => ({
    title,
    number: true,
    wideOnly: true,
    sortBy: (row) => findUsage(row)?.[metric] ?? -1,
    cell(row) {
      const value = findUsage(row)?.[metric]
      return (
        <span class={`sparkline ${metric}`}>
          <Sparkline values={(value !== undefined && findShape(row)?.[metric]) || []} minTop={minTop} />
          <span>{value === undefined ? '–' : format(value)}</span>
        </span>
      )
    },
  }))
}

/** Shows the shape of a series since its first value. It starts at zero, and has gaps where values are null. */
function Sparkline({ values: all, minTop }: { readonly values: readonly (number | null)[]; readonly minTop: number }) {
  const values = all.slice(
    all.findIndex((value) => value !== null),
    all.findLastIndex((value) => value !== null) + 1,
  )
  const top = Math.max(minTop, ...values.map((value) => 1.2 * (value ?? 0)))
  const points = values.map((value, index) =>
    value === null
      ? '|'
      : `${((index / (values.length - 1)) * WIDTH).toFixed(1)},${(HEIGHT * (1 - value / top)).toFixed(1)}`,
  )
  const runs =
    values.length < 2
      ? []
      : points
          .join(' ')
          .split('|')
          .map((run) => run.trim())
          .filter(Boolean)
  return (
    <svg width={WIDTH} height={HEIGHT} aria-hidden="true">
      <path class="sparkline-area" d={runs.map((run) => `M${run}V${HEIGHT}H${parseFloat(run)}z`).join('')} />
      <path d={runs.map((run) => `M${run}h0`).join('')} />
    </svg>
  )
}
