import type { ComponentChildren } from 'preact'
import type { MetricsHistory, Series } from '../../../src/api-types/metrics.ts'
import { useLive } from '../data/live.ts'
import './plots.css'

const WIDTH = 72
const HEIGHT = 20

/** Returns the last half hour of processors and memory, for sparklines. */
export function useShapes(subject: Readonly<Record<string, string>>): readonly Series[] {
  const query = new URLSearchParams({ ...subject, since: '30m', points: '30', metrics: 'Cpu,Memory' })
  return useLive<MetricsHistory>(`/metrics/series?${query}`, { everyMs: 60_000 }).data?.Series ?? []
}

interface SparklineProps {
  readonly values: readonly (number | null)[] | undefined
  /** The current value, with its unit. */
  readonly children: ComponentChildren
}

/** Shows the shape of a series since its first value, beside its number. It starts at zero, and has gaps where values are null. */
export function Sparkline({ values: all = [], children }: SparklineProps) {
  const values = all.slice(all.findIndex((value) => value !== null))
  const top = Math.max(...values.map((value) => value ?? 0)) || 1
  const path = values.map((value, index) => {
    if (value === null) return ''
    const point = `${((index / Math.max(values.length - 1, 1)) * WIDTH).toFixed(1)} ${(HEIGHT - 1 - (value / top) * (HEIGHT - 2)).toFixed(1)}`
    return (values[index - 1] ?? null) === null ? `M${point}h0` : `L${point}`
  })
  return (
    <span class="sparkline">
      <svg width={WIDTH} height={HEIGHT} aria-hidden="true">
        {values.length > 1 && <path d={path.join('')} />}
      </svg>
      <span>{children}</span>
    </span>
  )
}
