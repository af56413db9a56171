/**
 * The JSON of the routes `/metrics`, which Docker does not have. Managers serve them. Viewers and deployers get the
 * nodes, and the services, tasks and routes of their stacks.
 *
 * - `GET /metrics/current` returns `CurrentUsage`.
 * - `GET /metrics/series` returns `MetricsHistory`. Its parameters are those of `SeriesParameters`.
 * - `GET /metrics` returns the whole cluster in Prometheus's text format.
 */

export const METRIC_NAMES = [
  /** Processors in use: 1 is one full core. */
  'Cpu',
  /** Bytes, without the page cache that the kernel can drop. */
  'Memory',
  /** Bytes per second. */
  'DiskRead',
  'DiskWrite',
  'NetworkIn',
  'NetworkOut',
  /** Tasks that ended without being told to, in the whole step. Jobs that succeed do not count. */
  'Restarts',
  /** Bytes on the file system of the data root. Nodes only. */
  'DiskUsed',
  'DiskSize',
  /** HTTP requests per second. Not for tasks. */
  'Requests',
  /** Responses with a status of 500 or more, per second. */
  'Errors',
  /** Milliseconds until the task's response began. Estimated from a histogram. */
  'LatencyP50',
  'LatencyP95',
  'LatencyP99',
] as const
export type MetricName = (typeof METRIC_NAMES)[number]

export const SERIES_KINDS = ['node', 'service', 'task', 'route'] as const
export type SeriesKind = (typeof SERIES_KINDS)[number]

/** The query of `GET /metrics/series`. */
export interface SeriesParameters {
  /** The reply has one series for each object of this kind. Default: `service`. */
  readonly by?: SeriesKind
  /** Name or id. Not with `by=node`. */
  readonly service?: string
  /** Not with `by=node`. */
  readonly stack?: string
  /** Hostname or id. Only what was measured on this node counts. */
  readonly node?: string
  /** Unix seconds, RFC 3339, or a duration before now such as `24h`. Default: `1h`. */
  readonly since?: string
  /** Default: now. */
  readonly until?: string
  /** The most values that a series may have, from 1 to 2,000. Default: 360. */
  readonly points?: number
  /** Names from `METRIC_NAMES`, separated by commas. Default: all. */
  readonly metrics?: string
}

export interface Series {
  /** The id of the node or service. Otherwise the name. The successive tasks of a slot share a series. */
  readonly ID: string
  /** Such as `worker1`, `shop_web`, `shop_web.2`, or `shop_web/router` for a route. */
  readonly Name: string
  /** One value for each step; null where nothing was measured. A metric without any value is absent. */
  readonly Values: Readonly<Partial<Record<MetricName, readonly (number | null)[]>>>
}

export interface MetricsHistory {
  /** Value `i` is the average from `StartMs + i * StepMs` until the next step. Unix milliseconds. */
  readonly StartMs: number
  /** A multiple of 10 seconds. For times more than a day ago, a multiple of 5 minutes. */
  readonly StepMs: number
  readonly Points: number
  readonly Series: readonly Series[]
  /** A sentence for each node that did not answer. The managers' coarser copy stands in for it. */
  readonly Warnings: readonly string[]
}

/** The last 10 seconds. A metric is absent if it was not measured. `Restarts` covers the last hour. */
export type Usage = Readonly<Partial<Record<MetricName, number>>>

/** Processors, and bytes of memory. */
export interface ResourceAmounts {
  readonly Cpu: number
  readonly Memory: number
}

export interface NodeUsage {
  readonly ID: string
  readonly Name: string
  /** The whole machine. Empty if the node did not answer. */
  readonly Used: Usage
  /** The sum of the reservations of its tasks. */
  readonly Reserved: ResourceAmounts
  readonly Capacity: ResourceAmounts
  readonly Tasks: number
}

export interface ServiceUsage {
  readonly ID: string
  readonly Name: string
  /** The sums over its running tasks and its routes. */
  readonly Used: Usage
  readonly Reserved: ResourceAmounts
  /** 0 means no limit. */
  readonly Limit: ResourceAmounts
  readonly Tasks: number
}

export interface TaskUsage extends Omit<ServiceUsage, 'Tasks'> {
  readonly ServiceID: string
  readonly NodeID: string
}

export interface CurrentUsage {
  readonly Nodes: readonly NodeUsage[]
  readonly Services: readonly ServiceUsage[]
  /** The running tasks. Empty unless the query has `tasks=true`. */
  readonly Tasks: readonly TaskUsage[]
  /** A sentence for each node that did not answer. */
  readonly Warnings: readonly string[]
}
