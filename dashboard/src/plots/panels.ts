/** Chooses the plots for a series of the API. */
import type { MetricName, ResourceAmounts, Series } from '../../../src/shared/api-types/metrics.ts'
import { formatBytes } from '../../../src/shared/base/units.ts'
import { formatCores } from '../ui/index.ts'
import type { Line, Panel } from './chart.ts'

/** Reservations, limits or capacities, by their label. They are today's, and 0 means none. */
export type Levels = Readonly<Record<string, ResourceAmounts | undefined>>

const round = (value: number): string => Number(value.toPrecision(value < 1 ? 2 : 3)).toLocaleString('en')
const formatRate = (perSecond: number): string => `${round(perSecond)}/s`
const formatLatency = (ms: number): string => (ms < 1_000 ? `${round(ms)} ms` : `${round(ms / 1_000)} s`)
const formatFlow = (bytes: number): string => `${formatBytes(bytes)}/s`

/** A level far above the use would flatten the line, so it is left out. */
const MAX_LEVEL_FACTOR = 8

export function toPanels({ Values }: Series, levels: Levels): readonly Panel[] {
  const line = (metric: MetricName, label: string, colour: string): readonly Line[] => {
    const values = Values[metric]
    return values === undefined ? [] : [{ label, values, colour }]
  }
  const pair = (first: readonly [MetricName, string], second: readonly [MetricName, string]): readonly Line[] => [
    ...line(...first, '--series-1'),
    ...line(...second, '--series-2'),
  ]
  const resource = (metric: keyof ResourceAmounts): readonly Line[] => {
    const used = Values[metric] ?? []
    const peak = Math.max(0, ...used.map((value) => value ?? 0))
    const flat = Object.entries(levels).flatMap(([label, { [metric]: level } = { Cpu: 0, Memory: 0 }], index) =>
      level > 0 && level < peak * MAX_LEVEL_FACTOR
        ? { label, values: used.map(() => level), colour: index === 0 ? '--series-2' : '--muted', isLevel: true }
        : [],
    )
    return [...line(metric, 'used', '--series-1'), ...flat]
  }
  const hasErrors = Values.Errors?.some(Boolean) === true
  const requests = [
    ...line('Requests', 'all', '--series-1'),
    ...line('Errors', 'errors', hasErrors ? '--danger' : '--muted'),
  ]
  const restarts = Values.Restarts?.some(Boolean) ? line('Restarts', 'ended tasks', '--danger') : []
  const flow = { format: formatFlow, minTop: 4_096, isBytes: true }
  const space = line('DiskSize', 'size', '--muted').map((size) => ({ ...size, isLevel: true }))
  const panels: readonly Panel[] = [
    { title: 'Requests', lines: requests, format: formatRate, minTop: 1 },
    {
      title: 'Latency',
      lines: pair(['LatencyP50', 'median'], ['LatencyP95', '95%']),
      format: formatLatency,
      minTop: 10,
    },
    { title: 'CPU', lines: resource('Cpu'), format: formatCores, minTop: 0.1 },
    { title: 'Memory', lines: resource('Memory'), format: formatBytes, minTop: 2 ** 20, isBytes: true },
    { title: 'Restarts', lines: restarts, format: round, minTop: 2 },
    { title: 'Network', lines: pair(['NetworkIn', 'in'], ['NetworkOut', 'out']), ...flow },
    { title: 'Disk', lines: pair(['DiskWrite', 'written'], ['DiskRead', 'read']), ...flow },
    { title: 'Disk space', lines: [...line('DiskUsed', 'used', '--series-1'), ...space], ...flow, format: formatBytes },
  ]
  return panels.filter(({ lines }) => lines.length > 0)
}
