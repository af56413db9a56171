/** How long a slot waits: for an old task to exit, and for a new task to serve. */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../../shared/causes/conditions.ts'
import { SERVING_TIMEOUT_MS } from '../../task-rules/departure.ts'
import { OLD_TASK_WAIT_MS } from '../../task-rules/restart.ts'
import { createdAtMs, isLost, mayRun, shouldRun, stateOf, terminatingSinceMsOf } from '../../task-rules/task-life.ts'
import type { SlotInput } from './contract.ts'

/** Returns true if the task may still run on a reachable node, so that a stop-first successor must not start. */
export function isInTheWay(task: Task, input: SlotInput): boolean {
  const { nodeOf, standingOf, job, nowMs } = input
  if (!mayRun(task) || isLost(nodeOf(task))) return false
  // An unhealthy node may never confirm the exit. Only a task that can still change data is worth the wait.
  if (task.desiredState > TaskState.COMPLETE && findBlockingCondition(nodeOf(task)) !== undefined) {
    const mayChangeData = job || (task.exclusive && standingOf(task) !== 'without-data')
    if (!mayChangeData) return false
  }
  return findExitDeadlineMs(task, input) > nowMs
}

/**
 * Returns when to stop waiting for a task's exit; Infinity until it has been terminated. Its node has killed it long
 * before that. The wait counts from the order, so no report of that node prolongs it.
 */
export function findExitDeadlineMs(task: Task, { graceMsOf }: SlotInput): number {
  if (task.desiredState <= TaskState.COMPLETE) return Infinity
  return terminatingSinceMsOf(task) + graceMsOf(task) + OLD_TASK_WAIT_MS
}

/**
 * Returns when the service stops waiting for a task to serve. The time counts from the moment at which the task
 * could start, and does not run while an old task is still terminating. Nothing waits for the first task of a slot.
 */
export function findServingDeadlineMs(task: Task, input: SlotInput): number {
  const hasRival = input.tasks.some((each) => each !== task && shouldRun(each))
  const notServingSinceMs = task.notServingSinceMs ?? (hasRival ? createdAtMs(task) : undefined)
  if (notServingSinceMs === undefined) return -Infinity
  if (task.predecessor?.overlaps === true) return notServingSinceMs + SERVING_TIMEOUT_MS
  const terminated = input.tasks.filter((each) => !shouldRun(each))
  const exiting = terminated.filter((each) => isInTheWay(each, input))
  if (exiting.length > 0) return Math.max(...exiting.map((each) => findExitDeadlineMs(each, input)))
  // An exit that is reported after its deadline has not kept this task from starting.
  const exitsMs = terminated
    .filter((each) => stateOf(each) === TaskState.SHUTDOWN)
    .map((each) => Math.min(each.status?.appliedAtMs ?? 0, findExitDeadlineMs(each, input)))
  return Math.max(notServingSinceMs, ...exitsMs) + SERVING_TIMEOUT_MS
}

export function earliest(...timesMs: readonly (number | undefined)[]): number | undefined {
  const first = Math.min(...timesMs.map((timeMs) => timeMs ?? Infinity))
  return first === Infinity ? undefined : first
}
