/** Decides which nodes may run tasks of global services, and removes tasks from the others. Pure. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, type Node, type Service, type Task } from '../../../proto/gen/objects.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import { stopStep, type StoreStep } from './steps.ts'
import { isDrained, isLost, isWanted } from './task-life.ts'

export type Eligibility =
  /** New tasks are created there. */
  | 'takes'
  /** Existing tasks stay, but no new ones are created: the node is paused or not ready yet. */
  | 'keeps'
  /** No tasks may run there. */
  | 'excludes'
  /** The node is down or removed, so its tasks cannot be stopped. */
  | 'lost'

/** Returns whether a global service may run on the node. */
export function eligibility(service: Service, node: Node | undefined): Eligibility {
  if (node === undefined || isLost(node)) return 'lost'
  if (isDrained(node) || node.eviction?.global || !belongsOn(service.spec?.task, node)) return 'excludes'
  return takesTasks(node) ? 'takes' : 'keeps'
}

/** Returns true if the change may affect eligibility. Heartbeats do not. */
export function isRelevant(node: Node, previous: Node | undefined): boolean {
  return (
    previous === undefined ||
    node.role !== previous.role ||
    node.status?.state !== previous.status?.state ||
    node.status?.address !== previous.status?.address ||
    !isDeepStrictEqual(node.eviction, previous.eviction) ||
    !isDeepStrictEqual(node.spec, previous.spec) ||
    !isDeepStrictEqual(node.description, previous.description)
  )
}

/** Returns the steps that stop a service's tasks on a node that is no longer eligible. */
export function leaveNode(tasks: readonly Task[], fate: 'excludes' | 'lost', nowMs: number): readonly StoreStep[] {
  return tasks
    .filter((task) => isWanted(task))
    .map((task): StoreStep =>
      fate === 'lost'
        ? { type: 'desire', taskId: task.id, state: TaskState.SHUTDOWN }
        : stopStep(task, TaskState.SHUTDOWN, nowMs),
    )
}
