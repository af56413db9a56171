/** Tasks whose node is not the scheduler's choice. Pure. */
import type { Task } from '../../../proto/gen/objects.ts'
import type { Binding } from '../volumes/index.ts'

/** A task whose node is already chosen, by the orchestrator or by the data of its volumes. */
export interface BoundTask {
  readonly task: Task
  readonly binding: Binding
  /** `changedAt` of its node when the node last refused it. The task is tried again after the node's next change. */
  stuckAt: number
}

/** Returns the only node that the task may run on; '' if it may run on any. */
export function targetOf({ task, binding }: Pick<BoundTask, 'task' | 'binding'>): string {
  return task.nodeId === '' ? binding.nodeId : task.nodeId
}

/** Returns true if the scheduler would decide the same for both. */
export function isSameBinding(left: Binding, right: Binding): boolean {
  return left.nodeId === right.nodeId && left.waitsFor === right.waitsFor && left.explain?.('') === right.explain?.('')
}
