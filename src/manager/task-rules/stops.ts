/** Decides when a stop has taken effect, and records the stops of single replicas. See docs/design/stops.md. Pure. */
import { ServiceStop, TaskState, type LocalOrder, type Service, type Task } from '../../../proto/gen/objects.ts'
import { isFinished } from '../../shared/service-spec/process.ts'
import { findStopOrder, isHalted, toSlotKey, staysStopped } from '../../shared/service-spec/stops.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { staysFinished, withFurtherRuns, withRepeat } from './exit-marks.ts'
import { mayUserStart } from './grants.ts'
import { maybeRevive } from './revival.ts'
import { isDead, isLost, mayRun, shouldRun, stateOf } from './task-life.ts'

/** Limits the text that a node can make the leader store. Linux uses a UUID. */
const MAX_BOOT_ID_LENGTH = 36

/** Returns true if the node can stop the task's process and keep the task. */
export function canHalt({ supervision }: Task): boolean {
  return supervision !== undefined
}

/**
 * Returns true unless it is certain that the task has no process. The state READY alone does not prove that, because
 * the node may have begun a start that it has not reported yet.
 */
function mayHaveProcess(task: Task, orderId: string): boolean {
  if (!mayRun(task)) return false
  if (!isHalted(task) || stateOf(task) > TaskState.READY) return true
  // Such a task can be a stopped one only if it has never been allowed to start.
  if (!canHalt(task)) return false
  return orderId !== '' && task.status?.confirmedStopId !== orderId
}

/**
 * Returns true if the task's node is down, and its service goes on without it: the task has been replaced, or it
 * belongs to a global service, which does not count such a node.
 */
export function isGivenUp(view: ReadView, task: Task): boolean {
  const isGlobal = task.slot === 0
  return isLost(view.get('node', task.nodeId)) && (isGlobal || !shouldRun(task))
}

/** Returns the tasks of stopped slots that may still have a process, also those that are given up. */
export function listStoppingTasks(view: ReadView, service: Service): readonly Task[] {
  return [...view.tasks({ serviceId: service.id })].filter((task) => {
    const order = findStopOrder(service, toSlotKey(task))
    return order !== undefined && mayHaveProcess(task, order.id)
  })
}

/** Returns true if no replica of the service has a process or is about to get one. Given-up tasks do not count. */
export function isFullyStopped(view: ReadView, service: Service): boolean {
  if (!staysStopped(service) || listStoppingTasks(view, service).some((task) => !isGivenUp(view, task))) return false
  return [...view.tasks({ serviceId: service.id })]
    .filter((task) => (shouldRun(task) || mayRun(task)) && !isGivenUp(view, task))
    .every((task) => findStopOrder(service, toSlotKey(task)) !== undefined)
}

/** Returns the stop without the slots that no longer exist, or undefined if it applies to no slot any more. */
export function pruneStop(view: ReadView, serviceId: string, stop: ServiceStop): ServiceStop | undefined {
  if (stop.isWhole && stop.slots.length === 0) return stop
  const hasSlot = (task: Task): boolean =>
    task.slot > 0 ? task.desiredState !== TaskState.REMOVE : view.get('node', task.nodeId) !== undefined
  const existing = new Set([...view.tasks({ serviceId })].filter(hasSlot).map(toSlotKey))
  if (!existing.values().some((key) => findStopOrder({ stop }, key) !== undefined)) return undefined
  const slots = stop.slots.filter((key) => existing.has(key))
  return slots.length === stop.slots.length ? stop : { ...stop, slots }
}

/**
 * Records a `docker stop` or `docker start` that a node has reported for one of its tasks. The task also acknowledges
 * an order that is outdated, so that the node follows the cluster again.
 */
export function recordLocalOrder(view: WriteView, taskId: string, order: LocalOrder): void {
  const task = view.get('task', taskId)
  const service = task && view.get('service', task.serviceId)
  if (task?.supervision === undefined || service === undefined || order.number <= (task.recordedOrder ?? 0)) return
  const acknowledged = { ...task, recordedOrder: order.number }
  if (!order.isStop && !mayUserStart(view, task)) {
    view.update('task', acknowledged)
    return
  }
  // The node of a task that has ended hears of no `stack stop`, so its start may be the older command.
  const mayRevive = !order.isStop && isDead(task) && findStopOrder(service, toSlotKey(task)) === undefined
  if (mayRevive && maybeRevive(view, acknowledged)) {
    if (staysFinished(service) || isFinished(task)) view.update('service', withRepeat(withFurtherRuns(service)))
    return
  }
  if (!isValid(order, task, service)) {
    view.update('task', acknowledged)
    return
  }

  const stop = pruneStop(view, service.id, withSlot(service, toSlotKey(task), order.isStop))
  view.update('service', { ...service, stop })
  if (!order.isStop) {
    view.update('task', { ...acknowledged, stop: undefined, desiredState: TaskState.RUNNING })
    return
  }
  const ownOrder = stop?.order && { ...stop.order, bootId: chooseBootId(service, task, order) }
  view.update('task', { ...withStopOrder(acknowledged, ownOrder), desiredState: TaskState.READY })
}

/**
 * Returns the `StopOrder.bootId` for a `docker stop`. A replica that `stack stop` has already stopped gets none,
 * because that stop is meant to outlast a reboot.
 */
function chooseBootId(service: Service, task: Task, order: LocalOrder): string | undefined {
  const wasStopped = staysStopped(service) && findStopOrder(service, toSlotKey(task)) !== undefined
  if (wasStopped && task.stop?.bootId === undefined) return undefined
  return order.bootId?.slice(0, MAX_BOOT_ID_LENGTH)
}

function isValid({ isStop }: LocalOrder, task: Task, { stop }: Service): boolean {
  // The task no longer speaks for its slot. For example, it was replaced while its node was cut off.
  if (!shouldRun(task) || isDead(task)) return false
  if (isStop) return true
  if (task.stop === undefined) return false
  // A start must not end a later `stack stop`, which the node had not heard of.
  const orderId = stop?.order?.id ?? ''
  return orderId === '' || task.status?.confirmedStopId === orderId
}

function withSlot({ stop: stored, specVersion }: Service, key: string, isStopped: boolean): ServiceStop {
  const stop = stored ?? ServiceStop.create({ order: {}, specVersion })
  const slots = withKey(stop.slots, key, stop.isWhole ? !isStopped : isStopped)
  const start = stop.start && { ...stop.start, exceptSlots: withKey(stop.start.exceptSlots, key, isStopped) }
  return { ...stop, slots, start }
}

function withKey(keys: readonly string[], key: string, isListed: boolean): readonly string[] {
  const others = keys.filter((each) => each !== key)
  return isListed ? [...others, key] : others
}

/** Returns the task with an order to stop, and without the marks that concerned only its last process. */
export function withStopOrder(task: Task, stop: Task['stop']): Task {
  return { ...task, stop, needsConfirmation: undefined }
}
