/** Metrics. Viewers and deployers get the nodes, and the services, tasks and routes of their stacks. */
import * as z from 'zod/mini'
import { METRIC_NAMES, SERIES_KINDS } from '../allowed-values.ts'
import { between, FLAG, INTEGER, NUMBER, TEXT, TEXTS, type Infer, type RouteTable } from './declaration.ts'

export const SeriesParameters = z.object({
  /** The reply has one series for each object of this kind. */
  by: z._default(z.enum(SERIES_KINDS), 'service'),
  /** Adds the series up to one, with the name `total`. */
  total: z.optional(FLAG),
  /** Name or id. Not with `by=node`. */
  service: z.optional(TEXT),
  /** Not with `by=node`. */
  stack: z.optional(TEXT),
  /** Hostname or id. Only what was measured on this node counts. */
  node: z.optional(TEXT),
  /** Unix seconds, RFC 3339, or a duration before now such as `24h`. Default: `1h`. */
  since: z.optional(TEXT),
  /** Default: now. */
  until: z.optional(TEXT),
  /** The most values that a series may have. */
  points: z._default(between(1, 2_000), 360),
  /** Names of metrics, such as `Cpu`, separated by commas. Default: all. */
  metrics: z.optional(TEXT),
})
export type SeriesParameters = Infer<typeof SeriesParameters>

export const Series = z.object({
  /** The id of the node or service. Otherwise the name. The successive tasks of a slot share a series. */
  ID: TEXT,
  /** Such as `worker1`, `shop_web`, `shop_web.2`, or `shop_web/router` for a route. */
  Name: TEXT,
  /** One value for each step; null where nothing was measured. A metric without any value is absent. */
  Values: z.partialRecord(z.enum(METRIC_NAMES), z.array(z.nullable(NUMBER))),
})
export type Series = Infer<typeof Series>

export const MetricsHistory = z.object({
  /** Value `i` is the average from `StartMs + i * StepMs` until the next step. Unix milliseconds. */
  StartMs: INTEGER,
  /** A multiple of 10 seconds. For times more than a day ago, a multiple of 5 minutes. */
  StepMs: INTEGER,
  Points: INTEGER,
  Series: z.array(Series),
  /** A sentence for each node that did not respond. The managers' coarser copy stands in for it. */
  Warnings: TEXTS,
})
export type MetricsHistory = Infer<typeof MetricsHistory>

/** The last 10 seconds. A metric is absent if it was not measured. `Restarts` covers the last hour. */
export const Usage = z.partialRecord(z.enum(METRIC_NAMES), NUMBER)
export type Usage = Infer<typeof Usage>

/** CPUs, and bytes of memory. */
export const ResourceAmounts = z.object({
  Cpu: NUMBER,
  Memory: NUMBER,
})
export type ResourceAmounts = Infer<typeof ResourceAmounts>

export const NodeUsage = z.object({
  ID: TEXT,
  Name: TEXT,
  /** The whole machine. Empty if the node did not respond. */
  Used: Usage,
  /** The sum of the reservations of its tasks. */
  Reserved: ResourceAmounts,
  Capacity: ResourceAmounts,
  /** The bytes of memory that remain if all its tasks reach their estimates. It can be negative. */
  Headroom: z.optional(NUMBER),
  Tasks: INTEGER,
})
export type NodeUsage = Infer<typeof NodeUsage>

export const ServiceUsage = z.object({
  ID: TEXT,
  Name: TEXT,
  /** The sums over its running tasks and its routes. */
  Used: Usage,
  Reserved: ResourceAmounts,
  /** 0 means no limit. */
  Limit: ResourceAmounts,
  /** What the scheduler expects one task to need. Absent until a task was measured. */
  Estimate: z.optional(ResourceAmounts),
  Tasks: INTEGER,
})
export type ServiceUsage = Infer<typeof ServiceUsage>

export const TaskUsage = z.object({
  ...z.omit(ServiceUsage, { Tasks: true, Estimate: true }).shape,
  ServiceID: TEXT,
  NodeID: TEXT,
})
export type TaskUsage = Infer<typeof TaskUsage>

/** Whether the other nodes have the memory for the tasks of the largest node, by their estimates. */
export const LargestNodeLoss = z.object({
  Name: TEXT,
  /** How many other nodes accept tasks. */
  OtherNodes: INTEGER,
  /** The bytes that the tasks without room would need; 0 if all fit. */
  MissingMemory: NUMBER,
})
export type LargestNodeLoss = Infer<typeof LargestNodeLoss>

export const CurrentUsage = z.object({
  LargestNode: z.optional(LargestNodeLoss),
  Nodes: z.array(NodeUsage),
  Services: z.array(ServiceUsage),
  /** The running tasks. Empty unless the query has `tasks=true`. */
  Tasks: z.array(TaskUsage),
  /** A sentence for each node that did not respond. */
  Warnings: TEXTS,
})
export type CurrentUsage = Infer<typeof CurrentUsage>

export const METRICS_ROUTES = {
  /** Returns the whole cluster in Prometheus's text format. */
  'GET /metrics': { role: 'viewer', download: 'text/plain; version=0.0.4; charset=utf-8' },
  /** Returns what nodes and services use now. */
  'GET /metrics/current': { role: 'viewer', query: z.object({ tasks: z._default(FLAG, false) }), reply: CurrentUsage },
  /** Returns the course of metrics over time. */
  'GET /metrics/series': { role: 'viewer', query: SeriesParameters, reply: MetricsHistory },
} satisfies RouteTable
