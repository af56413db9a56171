/** Decides which tasks must leave their node, although nothing has failed. See docs/design/slots.md#moves. Pure. */
import { RestartCondition, TaskState, type Node, type Service, type Task } from '../../../proto/gen/objects.ts'
import { isHalted } from '../../shared/service-spec/stops.ts'
import { belongsOn } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { standingOf } from '../volumes/index.ts'
import { allowsOptionalMoves, isStateless } from './movable.ts'
import { findChosenCondition } from './servers.ts'
import { isDisposable } from './shutdown.ts'
import { isDrained, mayRun, stateOf } from './task-life.ts'
import { isPaused, isUpdating } from './update-status.ts'

export type DepartureReason =
  /** Its node is drained. */
  | 'drain'
  /** `essaim node reboot` has taken its node. Volumes stay there. */
  | 'reboot'
  /** Its node no longer meets the service's constraints. */
  | 'constraint'
  /** Its machine shuts down, and a move costs it nothing. */
  | 'shutdown'

/** How long the other replicas of a service wait for one that could start, but is not serving. */
export const SERVING_TIMEOUT_MS = 5 * 60_000

/** A task that was serving for a shorter time keeps crashing, and gets no new deadline. */
const STABLE_MS = 60_000

/** Returns why a task must leave its node. A task of a global service has no other node, and is never moved. */
export function findDeparture(view: ReadView, service: Service, task: Task): DepartureReason | undefined {
  const node = task.slot > 0 ? view.get('node', task.nodeId) : undefined
  if (node === undefined) return undefined
  if (isDrained(node)) return 'drain'
  if (node.plannedReboot !== undefined && leavesForReboot(service)) return 'reboot'
  if (leavesForShutdown(view, service, task, node)) return 'shutdown'
  // Volumes decide by themselves whether they can follow a constraint.
  return breaksConstraints(service, task, node) && standingOf(view, task) === 'free' ? 'constraint' : undefined
}

/**
 * Returns how many serving replicas a service gives up at a time. Unlike in an update, a parallelism of 0 means one.
 */
export function findMoveLimit({ spec }: Service): number {
  return Math.max(1, spec?.update?.parallelism ?? 1)
}

/** A job may finish first. A task that nothing would replace runs until the machine stops. */
function leavesForReboot({ jobStatus, spec }: Service): boolean {
  return jobStatus === undefined && findChosenCondition(spec) !== RestartCondition.NONE
}

function leavesForShutdown(view: ReadView, service: Service, task: Task, node: Node): boolean {
  if (node.withdrawal?.movesTasks !== true || !isDisposable(task, node)) return false
  return allowsOptionalMoves(view, service) && isStateless(view, service, task)
}

/**
 * Returns true if a change of the node has made it unsuitable. New constraints are left to the update that brings them.
 * Otherwise a misspelt one would terminate all tasks.
 */
function breaksConstraints(service: Service, task: Task, node: Node): boolean {
  if (belongsOn(service.spec?.task, node)) return false
  if (!belongsOn(task.spec, node)) return true
  // The task is older than the constraint, and has stayed because its node met it. Both versions are store indexes.
  const hasNodeChanged = (node.meta?.version ?? 0) > service.specVersion
  return hasNodeChanged && !isUpdating(service) && !isPaused(service)
}

/** Returns true if all tasks are meant to leave the node. */
export function isBeingEmptied(node: Node | undefined): boolean {
  return isDrained(node) || node?.plannedReboot !== undefined
}

/** Returns the tasks of services that may have processes on the node. */
export function listActiveTasks(view: ReadView, nodeId: string): readonly Task[] {
  const hasHalted = (task: Task): boolean => isHalted(task) && stateOf(task) <= TaskState.READY
  return [...view.tasks({ nodeId })].filter((task) => task.serviceId !== '' && mayRun(task) && !hasHalted(task))
}

/**
 * Returns the tasks that must end before the global services leave a node that is being emptied. Those often collect
 * the logs and metrics of the others.
 */
export function listEarlyLeavers(view: ReadView, nodeId: string): readonly Task[] {
  return listActiveTasks(view, nodeId).filter((task) => {
    const service = view.get('service', task.serviceId)
    if (service === undefined) return false
    return service.jobStatus !== undefined || findDeparture(view, service, task) !== undefined
  })
}

/** Returns `Task.not_serving_since_ms` for a task that its node reports in a new state. */
export function findNotServingSinceMs(task: Task, state: TaskState, nowMs: number): number | undefined {
  const stopsServing = stateOf(task) === TaskState.RUNNING && state !== TaskState.RUNNING
  if (!stopsServing || state === TaskState.SHUTDOWN) return task.notServingSinceMs
  const wasStable = nowMs - (task.status?.appliedAtMs ?? 0) >= STABLE_MS
  return wasStable ? nowMs : (task.notServingSinceMs ?? nowMs)
}
