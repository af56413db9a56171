/**
 * How much memory and CPU a task counts for on its node. The scheduler's table and `headroom.ts` add up the same
 * figures.
 *
 * Unlike a reservation, a footprint only ranks nodes. It never refuses one.
 */
import type { Estimate_Amounts as Amounts, Service, Task, TaskSpec } from '../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { findPreviewSource } from '../facts/previews.ts'
import type { ReadView } from '../store/index.ts'

const MIB = 2 ** 20
/** A task that was never measured counts for this much, so that twenty new tasks do not all choose one node. */
const UNKNOWN_TASK_BYTES = 128 * MIB
/** An estimate is the peak times this factor. The difference is left for the page cache and for growth. */
export const ESTIMATE_MARGIN = 1.15
/**
 * An upper bound for the values that a node reports, far above real machines. Sums over many tasks must remain safe
 * integers.
 */
export const MAX_TASK_BYTES = 2 ** 42

/** Memory in bytes, CPU in nanocores. */
export interface Footprint {
  /** The memory at the task's peak, and at least its reservation. */
  readonly peakMemory: number
  /** The memory that the task uses now, or will once it has started; 0 if unknown. */
  readonly currentMemory: number
  readonly cpu: number
}

export const NO_FOOTPRINT: Footprint = { peakMemory: 0, currentMemory: 0, cpu: 0 }

/** The reservations and limits of a task, in bytes and nanocores. 0 means none. */
export interface DeclaredResources {
  readonly cpu: number
  readonly memory: number
  readonly cpuLimit: number
  readonly memoryLimit: number
}

export function toDeclaredResources(spec: TaskSpec | undefined): DeclaredResources {
  const { reservations, limits } = spec?.resources ?? {}
  return {
    cpu: reservations?.nanoCpus ?? 0,
    memory: reservations?.memoryBytes ?? 0,
    cpuLimit: limits?.nanoCpus ?? 0,
    memoryLimit: limits?.memoryBytes ?? 0,
  }
}

/** Returns the estimate, lowered to the task's limits. */
export function capEstimate({ memoryBytes, nanoCpus }: Amounts, declared: DeclaredResources): Amounts {
  return {
    memoryBytes: Math.min(memoryBytes, declared.memoryLimit || Infinity),
    nanoCpus: Math.min(nanoCpus, declared.cpuLimit || Infinity),
  }
}

/** @param measuredBytes the task's memory in its node's newest sample */
export function toFootprint(
  declared: DeclaredResources,
  estimate: Amounts | undefined,
  measuredBytes?: number,
): Footprint {
  const assumed = { memoryBytes: measuredBytes ?? (declared.memory || UNKNOWN_TASK_BYTES), nanoCpus: 0 }
  const { memoryBytes, nanoCpus } = capEstimate(estimate ?? assumed, declared)
  return {
    peakMemory: Math.max(memoryBytes, declared.memory, measuredBytes ?? 0),
    currentMemory: measuredBytes ?? (estimate === undefined ? 0 : memoryBytes),
    cpu: Math.max(nanoCpus, declared.cpu),
  }
}

/**
 * Raises the footprint of a task that has not been measured to the size at which its predecessors were killed. The
 * estimate may be far lower, because it forgets growth that has ended in a kill.
 */
export function raiseAfterKills(footprint: Footprint, predecessor: Task['predecessor']): Footprint {
  if (predecessor === undefined || predecessor.kills === 0) return footprint
  // The killed task may not have reached its full size.
  const bytes = Math.max(footprint.currentMemory, Math.ceil(predecessor.usedBytes * ESTIMATE_MARGIN))
  return { ...footprint, currentMemory: bytes, peakMemory: Math.max(footprint.peakMemory, bytes) }
}

/** Returns the estimate for one task. A preview's service uses the estimate of its parent until it has its own. */
export function findEstimate(view: ReadView, serviceId: string): Amounts | undefined {
  const own = view.get('estimate', serviceId)
  if (own !== undefined) return own.current
  const parent = findParentService(view, view.get('service', serviceId))
  return parent && view.get('estimate', parent.id)?.current
}

function findParentService(view: ReadView, service: Service | undefined): Service | undefined {
  const { name = '', labels = {} } = service?.spec?.annotations ?? {}
  const stack = labels[STACK_LABEL] ?? ''
  const source = findPreviewSource(view, stack)
  return source && view.byName('service', source.id + name.slice(stack.length))[0]
}
