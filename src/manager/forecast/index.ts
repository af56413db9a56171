/**
 * Predicts what a drain, a reboot or a failure of nodes does to their tasks, volumes and services.
 *
 * It changes the nodes in a draft of the store, and then asks the code that the leader's loops use: the planner of
 * moves, the orchestrator's decision for a slot, and the scheduler. So there is no second set of rules that could
 * disagree.
 *
 * The loops work at the same time, and here they take turns. Among equally good nodes, the cluster may choose another.
 */
import type { Forecast } from '../../../proto/gen/forecast.ts'
import { NodeAvailability, NodeSpec, NodeState, NodeStatus, type Node } from '../../../proto/gen/objects.ts'
import type { WriteView } from '../store/index.ts'
import { forecastPauses, listExposedServices } from './pauses.ts'
import type { Scenario } from './scenario.ts'
import { forecastTasks } from './tasks.ts'
import { forecastVolumes } from './volumes.ts'

export { computeCapacity } from './capacity.ts'
export { listDrains } from './drain-waits.ts'

/** @param draft is left in a state that must not be stored */
export function forecastNodes(
  draft: WriteView,
  nodes: readonly Node[],
  { event, keepsMajority = true }: { readonly event: Scenario['event']; readonly keepsMajority?: boolean },
  context: Pick<Scenario, 'samples' | 'nowMs' | 'random'>,
): Forecast {
  const nodeIds = nodes.map(({ id }) => id)
  const exposed = listExposedServices(draft, nodeIds)
  const change = { drain: toDrained, failure: toDown, reboot: toRebooting }[event]
  for (const node of nodes) draft.update('node', change(node))
  const obstacle = event === 'failure' && !keepsMajority ? 'the remaining managers have no majority' : undefined
  const scenario = { draft, nodeIds, event, obstacle, ...context }
  // Tasks follow their data, so the volumes come first. They stay for a reboot.
  const volumes = event === 'reboot' ? [] : nodeIds.flatMap((nodeId) => forecastVolumes(scenario, nodeId))
  const tasks = forecastTasks(scenario).toSorted(byName)
  const pauses = forecastPauses(scenario, exposed, tasks).toSorted(byName)
  return { volumes: volumes.toSorted(byName), tasks, pauses }
}

const toRebooting = (node: Node): Node => ({ ...node, plannedReboot: {} })

const toDown = (node: Node): Node => ({
  ...node,
  status: NodeStatus.fromPartial({ ...node.status, state: NodeState.DOWN }),
})

const toDrained = (node: Node): Node => ({
  ...node,
  spec: NodeSpec.fromPartial({ ...node.spec, availability: NodeAvailability.DRAIN }),
})

const byName = (left: { readonly name: string }, right: { readonly name: string }): number =>
  left.name.localeCompare(right.name, 'en', { numeric: true })
