/** Adds up the newest samples of the nodes, for `essaim top` and the dashboard. Pure. */
import type { Capacity } from '../../../../proto/gen/forecast.ts'
import type {
  CurrentUsage,
  NodeUsage,
  ResourceAmounts,
  ServiceUsage,
  TaskUsage,
  Usage,
} from '../../../shared/api-types/metrics.ts'
import { AT, normalise, sumAmounts, toUsage, type Measurement, type NodeReport } from './samples.ts'

/** The cluster as one user may see it. */
export interface ClusterView {
  readonly nodes: readonly {
    readonly id: string
    readonly name: string
    readonly capacity: ResourceAmounts
    /** Undefined if the node did not respond. */
    readonly report: NodeReport | undefined
  }[]
  readonly services: readonly {
    readonly id: string
    readonly name: string
    readonly stack: string
    readonly runningTasks: number
    readonly desiredTasks: number
  }[]
  /** Only with the latest measurements. */
  readonly capacity?: Capacity | undefined
  readonly warnings: readonly string[]
}

/** Returns the newest measurements of a node, as if they had taken exactly `SAMPLE_MS`. */
export function toLatest(report: NodeReport | undefined): readonly Measurement[] {
  const measuredMs = report?.latest[0]?.amounts[AT.ms] ?? 0
  return (report?.latest ?? []).map((each) => ({ ...each, amounts: normalise(each.amounts, measuredMs) }))
}

export function sumResources(measurements: readonly Measurement[], field: 'reserved' | 'limit'): ResourceAmounts {
  const sum = (resource: keyof ResourceAmounts): number =>
    measurements.reduce((total, { task }) => total + (task?.[field][resource] ?? 0), 0)
  return { Cpu: Number(sum('Cpu').toFixed(9)), Memory: sum('Memory') }
}

const countTasks = (measurements: readonly Measurement[]): number => measurements.filter(({ task }) => task).length

const toUsed = (measurements: readonly Measurement[], restarts: readonly unknown[] = []): Usage => ({
  ...toUsage(sumAmounts(measurements)),
  Restarts: restarts.length,
})

export function toCurrentUsage(view: ClusterView, withTasks: boolean): CurrentUsage {
  const nodes = view.nodes.map((node) => ({ ...node, latest: toLatest(node.report) }))
  const restarts = nodes.flatMap(({ report }) => report?.restarts ?? [])
  const restartsOfService = Map.groupBy(restarts, ({ serviceId }) => serviceId)
  const restartsOfSlot = Map.groupBy(restarts, ({ name }) => name)
  const byService = Map.groupBy(
    nodes.flatMap(({ latest }) => latest),
    ({ serviceId }) => serviceId,
  )
  const visible = new Set(view.services.map(({ id }) => id))
  const toTasks = (NodeID: string, latest: readonly Measurement[]): readonly TaskUsage[] =>
    latest.flatMap((each) => {
      const { task, name: Name, serviceId: ServiceID } = each
      if (task === undefined || !visible.has(ServiceID)) return []
      const resources = { Reserved: sumResources([each], 'reserved'), Limit: sumResources([each], 'limit') }
      return { ID: task.id, Name, ServiceID, NodeID, Used: toUsed([each], restartsOfSlot.get(Name)), ...resources }
    })
  const { estimates = {}, headroomBytes = {}, largestNode } = view.capacity ?? {}
  return {
    ...(largestNode && {
      LargestNode: {
        Name: largestNode.hostname,
        OtherNodes: largestNode.otherNodes,
        MissingMemory: largestNode.missingBytes,
      },
    }),
    Nodes: nodes.map(({ id, name, capacity, report, latest }): NodeUsage => ({
      ID: id,
      Name: name,
      Used: latest.length === 0 ? {} : toUsed(latest.slice(0, 1), report?.restarts),
      Reserved: sumResources(latest, 'reserved'),
      Capacity: capacity,
      ...(headroomBytes[id] !== undefined && { Headroom: headroomBytes[id] }),
      Tasks: countTasks(latest),
    })),
    Services: view.services.map(({ id, name }): ServiceUsage => {
      const own = byService.get(id) ?? []
      const estimate = estimates[id]
      return {
        ID: id,
        Name: name,
        Used: toUsed(own, restartsOfService.get(id)),
        Reserved: sumResources(own, 'reserved'),
        Limit: sumResources(own, 'limit'),
        ...(estimate && { Estimate: { Cpu: estimate.nanoCpus / 1e9, Memory: estimate.memoryBytes } }),
        Tasks: countTasks(own),
      }
    }),
    Tasks: withTasks ? nodes.flatMap(({ id, latest }) => toTasks(id, latest)) : [],
    Warnings: view.warnings,
  }
}
