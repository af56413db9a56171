/** Predicates on the state of tasks and nodes. Pure. */
import {
  NodeAvailability,
  NodeState,
  RestartCondition,
  TaskState,
  type Node,
  type Task,
} from '../../../proto/gen/objects.ts'
import type { WriteView } from '../store/contract.ts'
import { findBlockingCondition } from '../../shared/causes/conditions.ts'
import { findTaskCause } from '../../shared/causes/tasks.ts'
import {
  findRestartCondition,
  hasProcess,
  isFinished,
  isUnhealthy,
  listRuns,
} from '../../shared/service-spec/process.ts'

export function stateOf(task: Task): number {
  return task.status?.state ?? TaskState.NEW
}

/** Returns true if the task has ended, for any reason. */
export function isDead(task: Task): boolean {
  return stateOf(task) > TaskState.RUNNING
}

/** Returns true if the task ended without being terminated (SHUTDOWN) and without losing its node (ORPHANED). */
export function endedByItself(task: Task): boolean {
  const state = stateOf(task)
  return isDead(task) && state !== TaskState.SHUTDOWN && state !== TaskState.ORPHANED
}

/** Returns true if the task is meant to run once, such as a migration, and has succeeded. */
export function isCompletedOneShot(task: Task): boolean {
  const runsForEver = (task.spec?.restart?.condition ?? RestartCondition.ANY) === RestartCondition.ANY
  const runsOnce = task.jobIteration !== undefined || !runsForEver
  return isFinished(task) || (stateOf(task) === TaskState.COMPLETE && runsOnce)
}

/** Returns true if the task has ended in a way for which its spec is to blame, and not its machine. */
export function hasCrashed(task: Task): boolean {
  if (isKillExcused(task)) return false
  return endedByItself(task) && !isCompletedOneShot(task) && !hasEndedWithNode(task)
}

/** Returns the run that shows why the task does not work: the task itself, or a run that its node has restarted. */
export function findFailedRun(task: Task): Task | undefined {
  return isUnhealthy(task.status) ? task : listRuns([task]).find(hasCrashed)
}

/** Returns true if the task has ended because its node went down, could not work, or became too small for it. */
export function hasEndedWithNode(task: Task): boolean {
  const code = findTaskCause(task.status)?.code
  return code === 'node-down' || code === 'node-unsuitable' || hasNodeFault(task)
}

/** Returns true if the task waits, has failed or was stopped because its node could not work. */
export function hasNodeFault(task: Task): boolean {
  return task.isDisplaced === true || findTaskCause(task.status)?.code === 'node-fault'
}

/** Returns true if the task has yet to start, on a node that cannot start it. */
export function isBlockedByNode(task: Task, node: Node | undefined): boolean {
  if (task.stop !== undefined) return false
  return mayRun(task) && !hasProcess(task.status) && findBlockingCondition(node) !== undefined
}

/** Returns true if the task was killed because its node had no room for it, and not because of its own growth. */
export function lackedRoom(task: Task): boolean {
  const cause = findTaskCause(task.status)
  return isDead(task) && cause?.code === 'evicted' && cause.reason !== 'grown'
}

/** Each kill tells the scheduler more about the task's size. After so many in a row, the cluster has no room for it. */
const EXCUSED_KILLS = 2

/** Returns true if the scheduler may have chosen too small a node, and gets another attempt. */
function isKillExcused(task: Task): boolean {
  if (!lackedRoom(task) || findRestartCondition(task) === RestartCondition.NONE) return false
  return task.jobIteration === undefined && (task.predecessor?.kills ?? 0) < EXCUSED_KILLS
}

/** Returns true if the task is meant to run, now or later. Tasks of jobs have the desired state COMPLETE. */
export function shouldRun(task: Task): boolean {
  return task.desiredState <= TaskState.COMPLETE && !task.withdrawing
}

/** Returns true if the task may have processes on a node: it was assigned and is not reported as ended. */
export function mayRun(task: Task): boolean {
  return stateOf(task) >= TaskState.ASSIGNED && !isDead(task)
}

/** Returns true if the task was not assigned to a node yet. */
export function isUnplaced(task: Task): boolean {
  return stateOf(task) < TaskState.ASSIGNED
}

/** Returns true if the scheduler or allocator reported why the task cannot proceed. */
export function isStuck(task: Task): boolean {
  return isUnplaced(task) && (task.status?.error ?? '') !== ''
}

/** Returns true if other nodes may send connections to the task. It must then be withdrawn before it stops. */
export function mayGetConnections(task: Task): boolean {
  if (!hasProcess(task.status)) return false
  return task.networks.length > 0 || (task.endpoint?.ports.length ?? 0) > 0
}

/**
 * Returns true if the node is down or removed. A node in state UNKNOWN is not lost: its failure detection is still in
 * progress.
 */
export function isLost(node: Node | undefined): boolean {
  return node === undefined || node.status?.state === NodeState.DOWN
}

export function isDrained(node: Node | undefined): boolean {
  return node?.spec?.availability === NodeAvailability.DRAIN
}

/** Returns the task with another desired state, and with the time of the first order to terminate. */
export function withDesiredState(task: Task, desiredState: TaskState, view: WriteView): Task {
  const beginsToTerminate = task.desiredState <= TaskState.COMPLETE && desiredState > TaskState.COMPLETE
  return { ...task, desiredState, ...(beginsToTerminate && { terminatingSinceMs: view.nowMs }) }
}

/** Returns when a task was terminated. If an earlier version did that, only its last change is known. */
export function terminatingSinceMsOf(task: Task): number {
  return task.terminatingSinceMs ?? task.meta?.updatedAtMs ?? 0
}

export function createdAtMs(task: Task): number {
  return task.meta?.createdAtMs ?? 0
}

/** Returns how long a task that has ended has lived, including its preparation. */
export function measureLifeMs(task: Task): number {
  return (task.status?.appliedAtMs ?? 0) - Math.max(createdAtMs(task), task.startAfterMs)
}

/** Sorts the newest task first. Tasks of the same time are sorted by id, so that every leader uses the same order. */
export function newestFirst(left: Task, right: Task): number {
  return createdAtMs(right) - createdAtMs(left) || (left.id < right.id ? 1 : left.id > right.id ? -1 : 0)
}

/** Converts Docker's nanoseconds to milliseconds. */
export function nsToMs(ns: number): number {
  return ns / 1_000_000
}
