/**
 * Removes the tasks of a removed service after the usual code has thrown for them. Removal is the operator's way out of
 * a fault, so it must not depend on the code that has the bug. These functions therefore share none with the reaper or
 * with the writing of statuses, and read only a few fields. See docs/design/faults.md.
 *
 * They skip no guard: a task stays in the store, with its addresses and volumes, until its node has reported its end.
 */
import { NodeState, TaskState, TaskStatus, type Task } from '../../../proto/gen/objects.ts'
import type { TaskStatusUpdate } from '../../../proto/gen/dispatcher.ts'
import type { ReadView, WriteView } from '../store/contract.ts'

const END_STATES: readonly TaskState[] = [TaskState.COMPLETE, TaskState.SHUTDOWN, TaskState.FAILED, TaskState.REJECTED]

function findTaskOfRemovedService(view: ReadView, taskId: string): Task | undefined {
  const task = view.get('task', taskId)
  if (task === undefined || task.serviceId === '') return undefined
  return view.get('service', task.serviceId) === undefined ? task : undefined
}

/** Tells the node to remove the task, or removes the task if no container of it can run. Ignores all other tasks. */
export function advanceRemoval(view: WriteView, taskId: string): void {
  const task = findTaskOfRemovedService(view, taskId)
  if (task === undefined) return
  if (!mayHaveContainer(view, task)) view.remove('task', taskId)
  else if (task.desiredState !== TaskState.REMOVE) view.update('task', { ...task, desiredState: TaskState.REMOVE })
}

function mayHaveContainer(view: ReadView, { nodeId, status }: Task): boolean {
  const node = view.get('node', nodeId)
  if (node === undefined || status === undefined) return false
  if (status.state === TaskState.ORPHANED) return node.status?.state === NodeState.DOWN
  return status.state >= TaskState.ASSIGNED && status.state <= TaskState.RUNNING
}

/**
 * Returns the report without anything but the state, if it says that a task of a removed service has ended on its own
 * node. Otherwise returns undefined.
 */
export function toBareEnd(view: ReadView, nodeId: string, update: TaskStatusUpdate): TaskStatusUpdate | undefined {
  const { taskId, status: { state = TaskState.NEW } = {} } = update
  const isEnd = END_STATES.includes(state) && findTaskOfRemovedService(view, taskId)?.nodeId === nodeId
  return isEnd ? { taskId, status: TaskStatus.create({ state }) } : undefined
}

/** Stores the state of a report that `toBareEnd` accepts. Ignores all other reports. */
export function writeBareEnd(view: WriteView, nodeId: string, update: TaskStatusUpdate): void {
  const task = view.get('task', update.taskId)
  const state = toBareEnd(view, nodeId, update)?.status?.state
  if (task?.status === undefined || state === undefined) return
  view.update('task', { ...task, status: { ...task.status, state, appliedAtMs: view.nowMs } })
}
