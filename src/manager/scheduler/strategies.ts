/** Placement strategies. Each ranks the nodes that passed the filters. */
import type { Footprint } from '../placement/index.ts'
import { isStrategyName, type StrategyName } from '../../shared/service-spec/strategies.ts'

/** Facts about a node. CPU is in nanocores (10⁻⁹ of a core), and memory in bytes. */
export interface NodeLoad {
  readonly totalCpu: number
  readonly totalMemory: number
  /**
   * The amount that remains if every task uses its estimate or its reservation, whichever is larger. It can be
   * negative.
   */
  readonly cpuHeadroom: number
  readonly memoryHeadroom: number
  /** The memory that is available now. */
  readonly availableMemory: number
  /** Tasks of all services that are meant to run on the node. */
  readonly activeTasks: number
  /** See `computeCrowdingLimit`. */
  readonly isCrowded: boolean
  readonly isDiskFilling: boolean
}

export interface ServiceFacts {
  /** The resources that one task needs. */
  readonly footprint: Footprint
  readonly hasReservation: boolean
  readonly hasVolumes: boolean
  /** Desired number of tasks; 0 if unknown. */
  readonly replicas: number
  /** Number of nodes that have a task of the service. */
  readonly nodesInUse: number
  /** On a node with more tasks of the service, a replacement would leave it less spread. Infinity for other tasks. */
  readonly maxTasks: number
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

/** Every order within a tier is below this. A double still keeps 26 fractional bits beside the highest penalty. */
const TIER = 2 ** 20

/** Penalties, from the mildest to the worst. Each outweighs all that can occur together before it. */
const CROWDED = TIER
const LACKS_HEADROOM = 2 * TIER
const DISK_FILLING = 4 * TIER
const HAS_REPLICA = 8 * TIER
const HAS_THIRD_OF_REPLICAS = 16 * TIER
const REDUCES_SPREAD = 32 * TIER
const LACKS_MEMORY = 64 * TIER

/** Returns true if the task is known to need more memory than the node has available now. */
export function lacksMemory(node: NodeLoad, { currentMemory }: Footprint): boolean {
  return currentMemory > 0 && node.availableMemory < currentMemory
}

function penaliseShortage(node: NodeLoad, service: ServiceFacts): number {
  const memory = lacksMemory(node, service.footprint) ? LACKS_MEMORY : 0
  const disk = service.hasVolumes && node.isDiskFilling ? DISK_FILLING : 0
  return memory + disk
}

const toShare = (amount: number, total: number): number => (total > 0 ? amount / total : 0)

/** A shortage of CPU only slows tasks down, so it counts less than memory. */
const CPU_WEIGHT = 0.25
/** Each task adds this share for the page cache and the bursts that no estimate has. It also distributes tiny tasks. */
const TASK_WEIGHT = 0.002
/** Replicas get busy at the same time, so they stay evenly distributed over nodes with similar headroom. */
const REPLICA_WEIGHT = 0.01

/** Prefers the node on which the largest share of headroom remains. */
function emptiestFirst(node: NodeLoad, tasksOfService: number, { footprint }: ServiceFacts): number {
  const memory = 1 - toShare(node.memoryHeadroom - footprint.peakMemory, node.totalMemory)
  const cpu = 1 - toShare(node.cpuHeadroom - footprint.cpu, node.totalCpu)
  const order = memory + cpu * CPU_WEIGHT + node.activeTasks * TASK_WEIGHT + tasksOfService * REPLICA_WEIGHT
  return Math.min(order, TIER - 1)
}

/** Prefers the fullest node on which the peaks of all tasks fit. The margin of the estimates stays free there. */
function fullestFirst(node: NodeLoad, tasksOfService: number, service: ServiceFacts): number {
  const memory = node.memoryHeadroom - service.footprint.peakMemory
  const cpu = node.cpuHeadroom - service.footprint.cpu
  if (memory < 0) return LACKS_HEADROOM + emptiestFirst(node, tasksOfService, service)
  if (cpu < 0) return CROWDED + emptiestFirst(node, tasksOfService, service)
  return toShare(cpu, node.totalCpu) + toShare(memory, node.totalMemory)
}

function mostHeadroomFirst(node: NodeLoad, tasksOfService: number, service: ServiceFacts): number {
  const order = emptiestFirst(node, tasksOfService, service)
  if (node.memoryHeadroom < service.footprint.peakMemory) return LACKS_HEADROOM + order
  return node.isCrowded ? CROWDED + order : order
}

/** More than any node's number of tasks, so that the tasks of the same service always count more. */
const MORE_THAN_TASKS_OF_A_NODE = 2 ** 24

/** Swarm's order: the fewest tasks of this service, then the fewest tasks of all services. */
export const spread: Strategy = (node, tasksOfService) => tasksOfService * MORE_THAN_TASKS_OF_A_NODE + node.activeTasks

/** A node's size class is the nearest power of two of its memory. */
const SIZE_CLASSES = 64
/** More than any result of `fullestFirst` for a node on which the task fits. */
const SIZE_CLASS_WEIGHT = 3

/**
 * Packs tasks on the fullest node by CPU and memory together, so that other nodes become empty. Tasks without a
 * reservation fill the largest nodes first. That needs fewer nodes, and their spikes share a larger margin.
 */
export const pack: Strategy = (node, tasksOfService, service) => {
  const rank = fullestFirst(node, tasksOfService, service)
  const fits = rank < TIER
  const smallness = fits && !service.hasReservation ? SIZE_CLASSES - Math.round(Math.log2(node.totalMemory + 1)) : 0
  return penaliseShortage(node, service) + smallness * SIZE_CLASS_WEIGHT + rank
}

/** A service first gets tasks on this many nodes before they are packed, so that it survives the loss of two nodes. */
const AVAILABILITY_NODES = 3

/**
 * Uses the nodes' memory well, but keeps each service available.
 *
 * Until the replicas are on three nodes (or on as many as there are replicas), nodes without a replica come first.
 * After that, a task with a reservation goes to the fullest node on which it fits. A node with a third of the replicas
 * gets it only if no other node fits. A task without a reservation goes where the most headroom remains, because it may
 * outgrow its estimate.
 */
export const binpack: Strategy = (node, tasksOfService, service) => {
  const rank = service.hasReservation ? fullestFirst : mostHeadroomFirst
  return (
    penaliseShortage(node, service) + penaliseReplicas(tasksOfService, service) + rank(node, tasksOfService, service)
  )
}

function penaliseReplicas(tasks: number, { hasReservation, replicas, nodesInUse, maxTasks }: ServiceFacts): number {
  if (tasks === 0) return 0
  if (tasks > maxTasks) return REDUCES_SPREAD
  if (hasReservation && tasks >= Math.ceil(replicas / AVAILABILITY_NODES)) return HAS_THIRD_OF_REPLICAS
  return nodesInUse < Math.min(AVAILABILITY_NODES, replicas) ? HAS_REPLICA : 0
}

const STRATEGIES: Readonly<Record<StrategyName, Strategy>> = { binpack, spread, pack }

/** Returns the strategy with this name. Returns the default for '' and for a name written by a newer manager. */
export function strategyNamed(name: string): Strategy {
  return isStrategyName(name) ? STRATEGIES[name] : binpack
}
