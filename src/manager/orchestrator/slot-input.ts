/** Collects the facts about one slot from the store, for `decideSlot` and the jobs. */
import {
  NodeAvailability,
  NodeState,
  TaskState,
  type Node,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../shared/causes/conditions.ts'
import { refusalOn } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { standingOf, bindingOf } from '../volumes/index.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import { findStopOrder } from '../../shared/service-spec/stops.ts'
import type { ModeContext } from './service-mode.ts'
import { nodeTasks, slotTasks } from './slot-tasks.ts'
import { isServing, type SlotInput } from './slot/index.ts'
import type { SlotKey } from './update.ts'
import { isSameTask } from '../task-rules/same-spec.ts'
import { isBeyondReturn, isStartFirst, isPaused } from '../task-rules/update-status.ts'
import { needsFreshContainer } from '../task-rules/supervision.ts'
import { isBeingReleased } from '../facts/service-state.ts'
import { findDeparture, listEarlyLeavers } from '../task-rules/departure.ts'
import { startsFirstInDeparture } from '../task-rules/start-first.ts'
import { findGraceMs } from '../task-rules/stop-timeout.ts'
import { isDead, isDrained, shouldRun, stateOf } from '../task-rules/task-life.ts'
import { canHalt } from '../task-rules/stops.ts'
import { awaitsNode } from '../task-rules/shutdown.ts'

/** @param hasTurn see `SlotInput.hasTurn` */
export function slotInput(context: ModeContext, key: SlotKey, hasTurn = false): SlotInput {
  const { view, service } = context
  const input = toInput(context, key, slotTasks(view, service.id, key), (task) => view.get('node', task.nodeId))
  const isDueForReboot = (task: Task): boolean =>
    input.departureOf(task) === 'reboot' && (hasTurn || !isServing(task, input))
  return withRebootStop(service, { ...input, hasTurn }, isDueForReboot)
}

const REBOOT_STOP: SlotInput['stop'] = { order: { id: 'reboot', isRestart: true }, isDue: true }

/** Halts a task if it can only wait for its node's reboot. A replacement would wait too, without its files. */
function withRebootStop({ spec, specVersion }: Service, input: SlotInput, isDue: (task: Task) => boolean): SlotInput {
  const [task, ...others] = input.tasks.filter(shouldRun)
  if (input.stop !== undefined || task === undefined || others.length > 0 || isDead(task)) return input
  if (!isDue(task) || !canHalt(task) || input.isDirty(task)) return input
  // The service may have got other constraints since the task was created.
  const replacement = { ...task, spec: spec?.task, specVersion }
  const stays = ['free', 'anchored'].includes(input.standingOf(task)) && !input.fitsElsewhere(replacement)
  return stays ? { ...input, stop: REBOOT_STOP } : input
}

/** For global services, whose slots are nodes. */
export function nodeInput(context: ModeContext, key: SlotKey): SlotInput {
  const node = context.view.get('node', String(key))
  const input = toInput(context, key, nodeTasks(context.view, context.service.id, key), () => node)
  // No update reaches a paused node, so a replica that is started there must not wait for one.
  const isUpdatePaused = input.isUpdatePaused === true || node?.spec?.availability === NodeAvailability.PAUSE
  const isDueForReboot = (): boolean =>
    node?.plannedReboot !== undefined && !isDrained(node) && listEarlyLeavers(context.view, node.id).length === 0
  return withRebootStop(context.service, { ...input, isUpdatePaused }, isDueForReboot)
}

/** A job's tasks are never updated: they run to their end. */
export function asJob(input: SlotInput): SlotInput {
  return { ...input, startFirst: false, job: true, isDirty: () => false, isOldCode: () => false }
}

function toInput(
  { view, service, nowMs, make }: ModeContext,
  key: SlotKey,
  tasks: SlotInput['tasks'],
  nodeOf: SlotInput['nodeOf'],
): SlotInput {
  const order = findStopOrder(service, String(key))
  const departureOf = (task: Task) => findDeparture(view, service, task)
  const isDirty = (task: Task): boolean => isTaskDirty(service, task, nodeOf(task))
  const hasDeparture = tasks.some((task) => shouldRun(task) && !isDead(task) && departureOf(task) !== undefined)
  return {
    tasks,
    nowMs,
    stop: order && { order, isDue: service.stop?.stopsAfter.length === 0 },
    isUpdatePaused: isPaused(service),
    startFirst: order === undefined && (hasDeparture ? startsFirstInDeparture(view, service) : isStartFirst(service)),
    job: false,
    nodeOf,
    isDirty,
    isOldCode: (task) => isOldCode(service, task) && isDirty(task),
    departureOf,
    awaitsNode: (task) => awaitsNode(view, task, nowMs),
    // A release counts the crashes itself, and its services often wait for a migration.
    needsFreshContainer: (task) => needsFreshContainer(task) && !isBeingReleased(view, service),
    standingOf: (task) => standingOf(view, task),
    graceMsOf: (task) => findGraceMs(view, task),
    refusal: (task, on, without) => refusalOn(view, task, on, without),
    fitsElsewhere: (task, without) => fitsElsewhere(view, task, without),
    expectsRoom: (task, without) => expectsRoom(view, task, without),
    make: (...start) => make(key, ...start),
  }
}

/** A release that only asks for new containers, as after `compose down`, leaves the code as it is. */
function isOldCode(service: Service, { stop, spec, specVersion }: Task): boolean {
  if (stop === undefined || !isBeyondReturn(service, specVersion)) return false
  const current = service.spec?.task
  return !isSameTask(current, spec && { ...spec, forceUpdate: current?.forceUpdate ?? 0 })
}

function fitsElsewhere(view: ReadView, task: Task, without: Task | undefined): boolean {
  const unplaced = { ...task, nodeId: '', volumeNodeId: '' }
  const isGlobal = task.slot === 0
  if (isGlobal || bindingOf(view, unplaced).nodeId === task.nodeId) return false
  return [...view.list('node')].some(
    (node) => findBlockingCondition(node) === undefined && refusalOn(view, unplaced, node, without) === undefined,
  )
}

function expectsRoom(view: ReadView, task: Task, without: Task | undefined): boolean {
  const binding = bindingOf(view, task)
  if (stateOf(task) !== TaskState.PENDING || binding.waitsFor !== undefined) return false
  const boundTo = task.nodeId || binding.nodeId
  const nodes = boundTo === '' ? [...view.list('node')] : [view.get('node', boundTo) ?? []].flat()
  return nodes.some((node) => refusalOn(view, task, asResponding(node), without) === undefined)
}

/** The state UNKNOWN does not last: the node either responds again, or is declared down. */
function asResponding(node: Node): Node {
  return node.status?.state === NodeState.UNKNOWN
    ? { ...node, status: { ...node.status, state: NodeState.READY } }
    : node
}
