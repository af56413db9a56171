/**
 * The restart policy. Pure, without its own state: it counts earlier failures in the slot's history. The reaper keeps
 * `maxAttempts` + 1 tasks for this.
 */
import { RestartCondition, TaskState, type Task, ProcessPhase } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { findRestartCondition, hasHadLastRun, isServer } from '../../shared/service-spec/process.ts'
import {
  createdAtMs,
  endedByItself,
  hasEndedWithNode,
  lackedRoom,
  measureLifeMs,
  nsToMs,
  stateOf,
} from './task-life.ts'

/** Docker's default. */
export const DEFAULT_RESTART_DELAY_MS = 5_000

/** As in dockerd, a task that has run for this long has not failed at its start. */
const HEALTHY_RUN_MS = 10_000

/** How long a replacement waits for the exit of the old task, in addition to its grace period. */
export const OLD_TASK_WAIT_MS = 60_000

/**
 * Returns true if a task that ended or whose node was lost must be replaced. `history` contains all tasks of its slot.
 */
export function shouldRestart(task: Task, history: readonly Task[], job = false): boolean {
  // The task of a stopped replica has not finished its work, whatever has ended it.
  if (task.runsAgain === true || (task.stop !== undefined && stateOf(task) !== TaskState.COMPLETE)) return true
  const policy = task.spec?.restart
  const configured = findRestartCondition(task)
  const maxAttempts = policy?.maxAttempts ?? 0
  // The node has applied the policy itself. It is believed only if that policy can end at all.
  const isEndless = configured === RestartCondition.ANY && maxAttempts === 0
  if (task.status?.process?.phase === ProcessPhase.FINAL && !isEndless) return false
  // A task that its node has rejected has not run at all.
  if (task.supervision !== undefined && policy === undefined && stateOf(task) === TaskState.REJECTED) return true
  const condition = job && configured === RestartCondition.ANY ? RestartCondition.ON_FAILURE : configured
  if (condition === RestartCondition.NONE) return false
  if (condition === RestartCondition.ON_FAILURE && stateOf(task) === TaskState.COMPLETE) return false
  if (maxAttempts === 0 || !isOwnEnd(task, job)) return true
  return countEarlierEnds(task, history, job, nsToMs(policy?.windowNs ?? 0)) < maxAttempts
}

/**
 * Returns true if not even a planned move may run the replica again: it has finished, or it is no server and has begun
 * the only run that `restart: "no"` allows.
 */
export function hasHadItsRun(task: Task): boolean {
  const hasBegunOnlyRun = task.supervision?.condition === RestartCondition.NONE && task.status?.process !== undefined
  return hasHadLastRun(task) || (hasBegunOnlyRun && !isServer(task))
}

/**
 * Returns true if the task itself is to blame for its end, and not a move or its node. A job may have had effects
 * before it was killed for lack of memory, so that run counts.
 */
function isOwnEnd(task: Task, job: boolean): boolean {
  return endedByItself(task) && !hasEndedWithNode(task) && (job || !lackedRoom(task))
}

/**
 * Counts the attempts that the spec of `task` has used up. With a window, only those within it before its end count.
 */
function countEarlierEnds(task: Task, history: readonly Task[], job: boolean, windowMs: number): number {
  const endedAtMs = ({ status }: Task): number => status?.appliedAtMs ?? 0
  const sinceMs = windowMs === 0 ? -Infinity : endedAtMs(task) - windowMs
  const earlier = history.filter(({ id, specVersion }) => id !== task.id && specVersion === task.specVersion)
  return earlier.filter((each) => isOwnEnd(each, job) && endedAtMs(each) >= sinceMs).length
}

/** The default delay slows down crash loops. With Compose's meaning, it applies only to those. */
export function restartDelayMs(task: Task): number {
  const delayNs = task.spec?.restart?.delayNs
  if (delayNs !== undefined) return nsToMs(delayNs)
  return task.startsAsInCompose === true && measureLifeMs(task) >= HEALTHY_RUN_MS ? 0 : DEFAULT_RESTART_DELAY_MS
}

/** A task that ran for less than this before its node was lost may be the cause. */
const NODE_LOSS_WINDOW_MS = 2 * 60_000
/** Long enough for the previous node to return, so that the managers keep their majority. */
const LOSS_BACKOFF: BackoffSchedule = { firstMs: 15_000, maxMs: 5 * 60_000 }

/** Returns `Task.lost_nodes` for the replacement of a task whose node was lost. */
export function countLostNodes(task: Task, nowMs: number): number {
  const before = task.lostNodes ?? 0
  // It has not run on this node, and so tells nothing about itself.
  if (task.desiredState < TaskState.RUNNING || stateOf(task) < TaskState.READY) return Math.min(before, 1)
  return nowMs - Math.max(createdAtMs(task), task.startAfterMs) < NODE_LOSS_WINDOW_MS ? before + 1 : 1
}

/** One lost node causes no delay. After the second in a row, the task could bring down one node after the other. */
export function lostNodesDelayMs(lostNodes: number): number {
  return lostNodes < 2 ? 0 : computeBackoffMs(LOSS_BACKOFF, lostNodes - 1)
}
