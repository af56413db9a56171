/** Applies the filters to objects of the store, for loops that have no table of nodes. */
import {
  NodeAvailability,
  NodeState,
  TaskState,
  TaskStatus,
  type Network,
  type Node,
  type Task,
} from '../../../proto/gen/objects.ts'
import { networkPluginOf } from '../../shared/service-spec/plugin-names.ts'
import type { ReadView } from '../store/index.ts'
import { checksFor, firstRefusal, type ClusterFacts, type NodeCheck, type NodeRoom } from './filters.ts'
import { computeFreeResources } from './generic-resources.ts'
import { toHeld, toRequirement } from './requirement.ts'

/** Returns true if the node is up and accepts new tasks. */
export function takesTasks(node: Node): boolean {
  if (node.plannedReboot !== undefined || node.description?.shutdown !== undefined) return false
  return node.status?.state === NodeState.READY && node.spec?.availability === NodeAvailability.ACTIVE
}

/** The facts about a network that filters need. */
export interface NetworkFacts {
  readonly subnets: readonly string[]
  readonly plugin: string | undefined
}

export function toNetworkFacts({ spec, ipam }: Network): NetworkFacts {
  // A plugin may give the host an address in its own subnet. That is no conflict.
  const configs = spec?.globalPlugin === true ? [] : (ipam?.configs ?? [])
  return { subnets: configs.map(({ subnet }) => subnet), plugin: networkPluginOf(spec?.driver?.name) }
}

/**
 * Returns why the node refuses the task, once the tasks that are stopping there have ended. Returns undefined if it can
 * run the task.
 * @param without a task of the node to treat as ended too
 */
export function refusalOn(view: ReadView, task: Task, node: Node, without?: Task): NodeCheck | undefined {
  const others = [...view.tasks({ nodeId: node.id })].filter(({ id }) => id !== without?.id)
  return refusalAmong(others, task, node, toClusterFacts(view))
}

/** Returns why the node cannot run all these tasks in addition to its own. */
export function refusalOfAll(view: ReadView, tasks: readonly Task[], node: Node): NodeCheck | undefined {
  const placed = [...view.tasks({ nodeId: node.id })]
  for (const task of tasks) {
    const refusal = refusalAmong(placed, task, node, toClusterFacts(view))
    if (refusal !== undefined) return refusal
    placed.push({ ...task, withdrawing: false, status: TaskStatus.fromPartial({ state: TaskState.ASSIGNED }) })
  }
  return undefined
}

function toClusterFacts(view: ReadView): ClusterFacts {
  const facts = (networkId: string): NetworkFacts | undefined => {
    const network = view.get('network', networkId)
    return network && toNetworkFacts(network)
  }
  return {
    subnetsOf: (networkId) => facts(networkId)?.subnets ?? [],
    pluginOf: (networkId) => facts(networkId)?.plugin,
  }
}

/** Like `refusalOn`, with the node's tasks as a list. */
export function refusalAmong(
  tasks: readonly Task[],
  task: Task,
  node: Node,
  cluster: ClusterFacts,
): NodeCheck | undefined {
  const staying = tasks.filter((other) => other.id !== task.id && holdsRoom(other))
  const ofService = staying.filter(({ serviceId }) => serviceId === task.serviceId).length
  const checks = checksFor(toRequirement(task), cluster)
  const isBound = task.nodeId !== '' || task.volumeNodeId !== ''
  return checks[firstRefusal(checks, toRoom(node, staying), ofService, isBound)]
}

function holdsRoom({ status, desiredState, withdrawing }: Task): boolean {
  const state = status?.state ?? TaskState.NEW
  return state >= TaskState.ASSIGNED && state <= TaskState.RUNNING && desiredState <= TaskState.COMPLETE && !withdrawing
}

/**
 * Returns the bytes that new tasks may reserve on an empty node. Running tasks are measured against the whole memory,
 * so that a larger reserve of the node stops none of them.
 */
export function memoryForTasks({ description }: Node): number {
  return Math.max(0, (description?.resources?.memoryBytes ?? 0) - Math.max(0, description?.reservedMemoryBytes ?? 0))
}

function toRoom(node: Node, tasks: readonly Task[]): NodeRoom {
  const { nanoCpus = 0, generic = [] } = node.description?.resources ?? {}
  const held = tasks.map(toHeld)
  return {
    node,
    takesTasks: takesTasks(node),
    freeCpu: held.reduce((free, { cpu }) => free - cpu, nanoCpus),
    freeMemory: held.reduce((free, { memory }) => free - memory, memoryForTasks(node)),
    freeGeneric: computeFreeResources(
      generic,
      tasks.map(({ assignedGenericResources }) => assignedGenericResources),
    ),
    hostPorts: new Set(held.flatMap(({ hostPorts }) => hostPorts)),
  }
}
