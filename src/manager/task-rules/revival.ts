/**
 * Turns a task that has ended under its restart policy into a stopped one, so that a user can start its container
 * again. See docs/design/stops.md. Pure.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  NodeAvailability,
  NodeState,
  NodeStatus,
  ProcessPhase,
  ProcessStatus,
  StopOrder,
  TaskState,
  TaskStatus,
  type Node,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import { countRevivals, isFinished } from '../../shared/service-spec/process.ts'
import { refusalOn } from '../placement/index.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { bindingOf, findEarlierDatabase, standingOf } from '../volumes/index.ts'
import { isTaskDirty } from './dirty.ts'
import { withRepeat } from './exit-marks.ts'
import { findSupervision } from './supervision.ts'
import { createdAtMs, isDrained, isLost, mayRun, shouldRun } from './task-life.ts'

/** Returns the task that has ended and still has the replica's container. `slot` contains all tasks of one slot. */
export function findRevivable(slot: readonly Task[]): Task | undefined {
  const hasSuccessor = ({ id, status }: Task): boolean =>
    slot.some((other) => other.id !== id && (shouldRun(other) || createdAtMs(other) > (status?.appliedAtMs ?? 0)))
  return slot.find((task) => task.isRevivable === true && task.desiredState < TaskState.REMOVE && !hasSuccessor(task))
}

/**
 * Revives the task. The orchestrator then starts it, unless its slot is stopped, or its service stays finished. If
 * the task has finished, the caller must store its service `withRepeat`.
 * @returns false, without a change, if the replica needs a new task
 */
export function maybeRevive(view: WriteView, task: Task): boolean {
  const service = view.get('service', task.serviceId)
  if (service === undefined || !canRevive(view, service, task)) return false
  view.update('task', {
    ...task,
    status: toRevivedStatus(task.status),
    desiredState: TaskState.READY,
    stop: StopOrder.create(),
    supervision: findSupervision(view, isFinished(task) ? withRepeat(service) : service),
    earlierDatabase: findEarlierDatabase(view, task),
    handover: undefined,
    isRevivable: undefined,
    terminatingSinceMs: undefined,
    needsConfirmation: undefined,
  })
  return true
}

function canRevive(view: ReadView, service: Service, task: Task): boolean {
  const { serviceId, slot, nodeId } = task
  const slotTasks = [...view.tasks(slot > 0 ? { serviceId, slot } : { serviceId, nodeId })]
  if (findRevivable(slotTasks)?.id !== task.id || task.runsAgain === true) return false
  const node = view.get('node', nodeId)
  if (node === undefined || isLost(node) || isDrained(node) || isTaskDirty(service, task, node)) return false
  return hasItsData(view, task) && hasRoom(view, task, node)
}

function hasItsData(view: ReadView, task: Task): boolean {
  const { nodeId, waitsFor } = bindingOf(view, task)
  const isBoundElsewhere = nodeId !== '' && nodeId !== task.nodeId
  return !isBoundElsewhere && waitsFor === undefined && ['free', 'anchored'].includes(standingOf(view, task))
}

/** Other tasks may have got its reservations, host ports or devices since it has ended. */
function hasRoom(view: ReadView, task: Task, node: Node): boolean {
  // A node that takes no new tasks still starts its own.
  const accepting: Node = {
    ...node,
    spec: node.spec && { ...node.spec, availability: NodeAvailability.ACTIVE },
    status: NodeStatus.create({ state: NodeState.READY, address: node.status?.address ?? '' }),
    plannedReboot: undefined,
  }
  const neighbours = [...view.tasks({ nodeId: node.id })].filter(mayRun)
  const taken = neighbours.flatMap(({ assignedGenericResources }) => assignedGenericResources)
  const hasLostDevice = task.assignedGenericResources.some(
    (own) => own.named !== undefined && taken.some((other) => isDeepStrictEqual(own, other)),
  )
  return !hasLostDevice && refusalOn(view, task, accepting) === undefined
}

/** As in Docker, a start by a user begins a new count of restarts. */
function toRevivedStatus(ended = TaskStatus.create()): TaskStatus {
  const process = {
    ...(ended.process ?? ProcessStatus.create()),
    phase: ProcessPhase.REVIVED,
    revivals: countRevivals(ended) + 1,
    restarts: 0,
  }
  return { ...ended, state: TaskState.READY, message: 'stopped', error: '', cause: undefined, process }
}
