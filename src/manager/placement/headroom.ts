/** Adds up the footprints of a node's tasks from the store, for loops that have no table of nodes. */
import { TaskState, type Node, type Task } from '../../../proto/gen/objects.ts'
import type { NodeSample } from '../../../proto/gen/usage.ts'
import type { ReadView } from '../store/index.ts'
import { findEstimate, raiseAfterKills, toDeclaredResources, toFootprint, type Footprint } from './footprint.ts'
import { memoryForTasks } from './stored.ts'

/** The newest sample of each node, by node id. A node without a sample counts with the estimates of its tasks. */
export type SamplesByNode = ReadonlyMap<string, NodeSample>

export const NO_SAMPLES: SamplesByNode = new Map()

/** The memory of a node, in bytes. */
export interface MemoryBalance {
  readonly node: Node
  /** The memory for containers. */
  readonly capacity: number
  /** The memory that remains if all tasks reach their peaks. It can be negative. */
  readonly headroom: number
  /** The memory that is available now. */
  readonly available: number
  /** The tasks that run on the node, or are about to. */
  readonly tasks: ReadonlyMap<Task, Footprint>
}

/** Returns the footprint of a task. Without `measuredBytes`, that is the footprint of a new task of its service. */
export function findFootprint(
  view: ReadView,
  task: Pick<Task, 'spec' | 'serviceId'>,
  measuredBytes?: number,
): Footprint {
  return toFootprint(toDeclaredResources(task.spec), findEstimate(view, task.serviceId), measuredBytes)
}

export function computeBalance(view: ReadView, node: Node, samples: SamplesByNode): MemoryBalance {
  const sample = samples.get(node.id)
  const measured = new Map(sample?.tasks.map(({ taskId, memoryBytes }) => [taskId, memoryBytes]))
  const capacity = memoryForTasks(node)
  const tasks = new Map<Task, Footprint>()
  let headroom = capacity - (sample?.otherMemoryBytes ?? 0)
  let available = headroom
  for (const task of view.tasks({ nodeId: node.id })) {
    if (!needsMemory(task)) continue
    const measuredBytes = measured.get(task.id)
    const usual = findFootprint(view, task, measuredBytes)
    const footprint = measuredBytes === undefined ? raiseAfterKills(usual, task.predecessor) : usual
    tasks.set(task, footprint)
    headroom -= footprint.peakMemory
    available -= footprint.currentMemory
  }
  return { node, capacity, headroom, available, tasks }
}

function needsMemory({ spec, status, desiredState, withdrawing, stop }: Task): boolean {
  const hasEnded = (status?.state ?? TaskState.NEW) > TaskState.RUNNING
  const isStopping = desiredState > TaskState.COMPLETE || withdrawing || stop !== undefined
  return spec?.runtime?.$case === 'container' && !hasEnded && !isStopping
}

/** Honest machines of one cluster rarely differ by more than 8 GB against 2 GB. */
const CROWDING_FACTOR = 4

/**
 * Returns the number of tasks from which a node is crowded: it has over four times as many as the other nodes on
 * average. Nodes report their own size and use. This limits the share of the tasks, and of their secrets, that a node
 * can attract with false reports.
 */
export function computeCrowdingLimit(tasks: number, nodes: number): number {
  return Math.ceil((CROWDING_FACTOR * tasks) / (nodes + CROWDING_FACTOR - 1)) + 1
}
