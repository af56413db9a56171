/** Placement strategies. Each ranks the nodes that passed the filters. */

/** Facts about a node. All amounts are reservations: CPU in nanocores (10⁻⁹ of a core), memory in bytes. */
export interface NodeLoad {
  readonly totalCpu: number
  readonly totalMemory: number
  readonly freeCpu: number
  readonly freeMemory: number
  /** Tasks of all services that are meant to run on the node. */
  readonly activeTasks: number
}

export interface ServiceFacts {
  /** Reservation of one task. */
  readonly cpu: number
  readonly memory: number
  /** Wanted number of tasks; 0 if unknown. */
  readonly replicas: number
  /** Number of nodes that have a task of the service. */
  readonly nodesInUse: number
}

/**
 * Ranks a node for the next task of a service. The lowest result wins. Between equal results, the node that the
 * scheduler saw first wins. `tasksOfService` is the number of tasks of the service on the node.
 *
 * The scheduler keeps nodes without a task of the service and nodes with one in two sorted groups. Within a group, the
 * order must not depend on `nodesInUse`, because it changes while the groups stay sorted. Only the first nodes of both
 * groups are compared with the current value. The order of nodes without a task must not depend on `replicas` either,
 * because services of different sizes share it.
 */
export type Strategy = (node: NodeLoad, tasksOfService: number, service: ServiceFacts) => number

/**
 * Distance between the tiers of a ranking. Higher than any count of tasks, and low enough that a double keeps 19
 * fractional bits.
 */
const TIER = 2 ** 32

/**
 * Returns the share of the node's CPU plus the share of its memory that would remain free. The lower, the better the
 * fit.
 */
function remainingShare(node: NodeLoad, service: ServiceFacts): number {
  const cpu = node.totalCpu > 0 ? (node.freeCpu - service.cpu) / node.totalCpu : 0
  const memory = node.totalMemory > 0 ? (node.freeMemory - service.memory) / node.totalMemory : 0
  return cpu + memory
}

/** More than any node's number of tasks, so that the tasks of the same service always count more. */
const MORE_THAN_TASKS_OF_A_NODE = 2 ** 24

/** Swarm's order: the fewest tasks of this service, then the fewest tasks of all services. */
export const spread: Strategy = (node, tasksOfService) => tasksOfService * MORE_THAN_TASKS_OF_A_NODE + node.activeTasks

/** Packs tasks on the fullest node by CPU and memory reservations together, so that other nodes become empty. */
export const pack: Strategy = (node, _tasksOfService, service) => remainingShare(node, service)

/** A service first gets tasks on this many nodes before they are packed, so that it survives the loss of two nodes. */
const AVAILABILITY_NODES = 3
/**
 * Weight of a task of the same service when nodes have equally many tasks. For any realistic count the sum is less than
 * one task.
 */
const TIE_WEIGHT = 2 ** -18

/**
 * Packs tasks on few nodes, but keeps each service available.
 *
 * Until the replicas are on three nodes (or on as many as there are replicas), nodes without a replica come first.
 * After that, the fullest node with enough free resources comes first. A node with a third of the replicas is used only
 * if no other node fits.
 *
 * Tasks without reservations go to the node with the fewest tasks, because their load is unknown.
 */
export const binpack: Strategy = (node, tasksOfService, service) => {
  const reserves = service.cpu > 0 || service.memory > 0
  const order = reserves ? remainingShare(node, service) : node.activeTasks + tasksOfService * TIE_WEIGHT
  const spreading = service.nodesInUse < Math.min(AVAILABILITY_NODES, service.replicas)
  const share = Math.ceil(service.replicas / AVAILABILITY_NODES)
  const aboveShare = reserves && tasksOfService > 0 && tasksOfService >= share
  const tier = tasksOfService === 0 ? 0 : aboveShare ? 2 : spreading ? 1 : 0
  return tier * TIER + order
}

/** To add a strategy, add a row here. */
const STRATEGIES: ReadonlyMap<string, Strategy> = new Map([
  ['binpack', binpack],
  ['spread', spread],
  ['pack', pack],
])

export function strategyNames(): readonly string[] {
  return [...STRATEGIES.keys()]
}

/** Returns the strategy with this name. Returns the default for '' and for a name written by a newer manager. */
export function strategyNamed(name: string): Strategy {
  return STRATEGIES.get(name) ?? binpack
}
