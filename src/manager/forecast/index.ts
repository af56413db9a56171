/**
 * Predicts what a drain or a failure of a node does to its tasks and volumes.
 *
 * It changes the node in a draft of the store, and then asks the code that the leader's loops use: the planner of
 * moves, the orchestrator's decision for a slot, and the scheduler. So there is no second set of rules that could
 * disagree.
 *
 * The loops work at the same time, and here they take turns. Among equally good nodes, the cluster may choose another.
 */
import type { Forecast, ForecastRequest } from '../../../proto/gen/forecast.ts'
import { NodeAvailability, NodeSpec, NodeState, NodeStatus, type Node } from '../../../proto/gen/objects.ts'
import type { WriteView } from '../store/index.ts'
import type { Scenario } from './scenario.ts'
import { forecastTasks } from './tasks.ts'
import { forecastVolumes } from './volumes.ts'

export { computeCapacity } from './capacity.ts'
export { forecastTasks }

/** @param draft is left in a state that must not be stored */
export function forecastNode(
  draft: WriteView,
  node: Node,
  { fails, keepsMajority }: Omit<ForecastRequest, 'nodeId'>,
  context: Pick<Scenario, 'samples' | 'nowMs' | 'random'>,
): Forecast {
  draft.update('node', fails ? toDown(node) : toDrained(node))
  const obstacle = fails && !keepsMajority ? 'the managers have no majority without this node' : undefined
  const scenario = { draft, nodeId: node.id, fails, obstacle, ...context }
  // Tasks follow their data, so the volumes come first.
  const volumes = forecastVolumes(scenario).toSorted(byName)
  return { volumes, tasks: forecastTasks(scenario).toSorted(byName) }
}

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
