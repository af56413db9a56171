/** Removes the tasks of global services from nodes that are no longer eligible. Pure. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, type Node, type Task } from '../../../proto/gen/objects.ts'
import { terminationStep, type StoreStep } from './steps.ts'
import { shouldRun } from '../task-rules/task-life.ts'

/** Returns true if the change may affect eligibility. Heartbeats do not. */
export function isRelevant(node: Node, previous: Node | undefined): boolean {
  return (
    previous === undefined ||
    node.role !== previous.role ||
    node.status?.state !== previous.status?.state ||
    node.status?.address !== previous.status?.address ||
    !isDeepStrictEqual(node.status?.conditions, previous.status?.conditions) ||
    !isDeepStrictEqual(node.plannedReboot, previous.plannedReboot) ||
    !isDeepStrictEqual(node.spec, previous.spec) ||
    !isDeepStrictEqual(node.description, previous.description)
  )
}

/** Returns the steps that stop a service's tasks on a node that is no longer eligible. */
export function leaveNode(tasks: readonly Task[], fate: 'excludes' | 'lost', nowMs: number): readonly StoreStep[] {
  return tasks
    .filter((task) => shouldRun(task))
    .map((task): StoreStep =>
      fate === 'lost'
        ? { type: 'desire', taskId: task.id, state: TaskState.SHUTDOWN }
        : terminationStep(task, TaskState.SHUTDOWN, nowMs),
    )
}
