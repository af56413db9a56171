/**
 * Writes the cluster's metrics in Prometheus's text format. Loaded at the first scrape. docs/reference/metrics.md lists
 * them.
 *
 * Counters have the label `node`, because each starts again at 0 with the essaimd that counts it.
 */
import { Registry, type Metric } from 'prom-client'
import { sumResources, toLatest, type ClusterView } from './current.ts'
import { AT, FIRST_BUCKET, LATENCY_BOUNDS_MS, sumAmounts, toKey, toUsage, type Measurement } from './samples.ts'

export interface ScrapeFacts {
  readonly certificates: readonly { readonly domain: string; readonly expiresMs: number }[]
}

type Labels = Readonly<Record<string, string>>
type Type = 'gauge' | 'counter' | 'histogram'

interface Value {
  readonly metricName: string
  readonly labels: Labels
  readonly value: number
}

/** Collects values for prom-client. Its own classes cannot take a histogram that was counted elsewhere. */
class Exposition {
  readonly registry = new Registry()
  readonly #families = new Map<string, Value[]>()

  /** A value that was not measured is left out. */
  add(name: string, help: string, labels: Labels, value: number | undefined): void {
    if (value !== undefined) this.family(name, name.endsWith('_total') ? 'counter' : 'gauge', help)('', labels, value)
  }

  /** Returns a function that adds a value, with a suffix such as `_sum`. */
  family(shortName: string, type: Type, help: string): (suffix: string, labels: Labels, value: number) => void {
    const name = `essaim_${shortName}`
    const values = this.#families.get(name) ?? []
    if (!this.#families.has(name))
      this.registry.registerMetric({ name, get: () => ({ name, help, type, values }) } as unknown as Metric)
    this.#families.set(name, values)
    return (suffix, labels, value) => void values.push({ metricName: name + suffix, labels, value })
  }
}

export function formatPrometheus(view: ClusterView, facts: ScrapeFacts): Promise<string> {
  const out = new Exposition()
  const services = new Map(view.services.map((service) => [service.id, service]))
  for (const { id, name, capacity, report } of view.nodes) {
    const node = { node: name, node_id: id }
    const latest = toLatest(report)
    const latestByKey = Map.groupBy(latest, toKey)
    const reserved = report && sumResources(latest, 'reserved')
    out.add('node_up', 'Whether the node has responded.', node, report ? 1 : 0)
    out.add('node_cpu_capacity_cores', 'CPUs that tasks can reserve.', node, capacity.Cpu)
    out.add('node_memory_capacity_bytes', 'Memory that tasks can reserve.', node, capacity.Memory)
    out.add('node_cpu_reserved_cores', 'CPUs that running tasks have reserved.', node, reserved?.Cpu)
    out.add('node_memory_reserved_bytes', 'Memory that running tasks have reserved.', node, reserved?.Memory)
    for (const [key, [total]] of Map.groupBy(report?.totals ?? [], toKey)) {
      const service = services.get(total?.serviceId ?? '')
      const labels = { ...node, service: service?.name ?? '', stack: service?.stack ?? '' }
      const now = latestByKey.get(key) ?? []
      if (total?.kind === 'node') addResources(out, node, total, now)
      else if (total === undefined || service === undefined) continue
      else if (total.kind === 'task') addTask(out, { ...labels, task: total.name }, total, now)
      else addRoute(out, { ...labels, route: total.name }, total)
    }
  }
  for (const { name, stack, runningTasks, desiredTasks } of view.services) {
    out.add('service_running_tasks', 'Tasks that are running.', { service: name, stack }, runningTasks)
    out.add('service_desired_tasks', 'Tasks that should be running.', { service: name, stack }, desiredTasks)
  }
  for (const { domain, expiresMs } of facts.certificates)
    out.add('certificate_expiry_timestamp_seconds', 'When the certificate expires.', { domain }, expiresMs / 1_000)
  return out.registry.metrics()
}

function addResources(
  out: Exposition,
  labels: Labels,
  { kind, amounts }: Measurement,
  now: readonly Measurement[],
): void {
  const total = (name: keyof typeof AT): number => amounts[AT[name]] ?? 0
  const { Memory, DiskUsed, DiskSize } = toUsage(sumAmounts(now))
  out.add(`${kind}_cpu_seconds_total`, 'CPU time used.', labels, total('cpuUs') / 1e6)
  out.add(`${kind}_memory_used_bytes`, 'Memory in use, without page cache that can be dropped.', labels, Memory)
  out.add(`${kind}_disk_read_bytes_total`, 'Bytes read from disks.', labels, total('readBytes'))
  out.add(`${kind}_disk_written_bytes_total`, 'Bytes written to disks.', labels, total('writtenBytes'))
  out.add(`${kind}_network_receive_bytes_total`, 'Bytes received.', labels, total('receivedBytes'))
  out.add(`${kind}_network_transmit_bytes_total`, 'Bytes sent.', labels, total('sentBytes'))
  out.add(`${kind}_disk_used_bytes`, 'Used space on the file system of the data root.', labels, DiskUsed)
  out.add(`${kind}_disk_size_bytes`, 'Size of the file system of the data root.', labels, DiskSize)
}

function addTask(out: Exposition, labels: Labels, total: Measurement, now: readonly Measurement[]): void {
  addResources(out, labels, total, now)
  out.add(
    'task_restarts_total',
    'Tasks of this slot that ended by themselves.',
    labels,
    total.amounts[AT.restarts] ?? 0,
  )
  for (const field of ['reserved', 'limit'] as const) {
    const { Cpu, Memory } = sumResources(now, field)
    out.add(`task_cpu_${field}_cores`, `CPUs: ${field}. Absent if not set.`, labels, Cpu || undefined)
    out.add(`task_memory_${field}_bytes`, `Memory: ${field}. Absent if not set.`, labels, Memory || undefined)
  }
}

function addRoute(out: Exposition, labels: Labels, { amounts }: Measurement): void {
  out.add('route_requests_total', 'HTTP requests.', labels, amounts[AT.requests] ?? 0)
  out.add('route_errors_total', 'Responses with a status of 500 or more.', labels, amounts[AT.errors] ?? 0)
  const add = out.family('route_latency_seconds', 'histogram', 'Time until the response of the task began.')
  let count = 0
  for (const [index, le] of [...LATENCY_BOUNDS_MS.map((ms) => String(ms / 1_000)), '+Inf'].entries()) {
    count += amounts[FIRST_BUCKET + index] ?? 0
    add('_bucket', { ...labels, le }, count)
  }
  add('_sum', labels, (amounts[AT.latencySumMs] ?? 0) / 1_000)
  add('_count', labels, count)
}
