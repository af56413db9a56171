/** Collects the facts about one slot from the store, for `decideSlot` and the jobs. */
import { NodeAvailability, type Task, type Service } from '../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../shared/causes/conditions.ts'
import { refusalOn } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { standingOf, bindingOf } from '../volumes/index.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import { findStopOrder } from '../../shared/service-spec/stops.ts'
import type { ModeContext } from './service-mode.ts'
import { nodeTasks, slotTasks } from './slot-tasks.ts'
import type { SlotInput } from './slot.ts'
import type { SlotKey } from './update.ts'
import { isStartFirst, isPaused } from '../task-rules/update-status.ts'
import { needsFreshContainer } from '../task-rules/supervision.ts'
import { isBeingReleased } from '../service-state.ts'
import { awaitsReboot, isDead, isDrained, shouldRun } from '../task-rules/task-life.ts'
import { canHalt } from '../task-rules/stops.ts'

export function slotInput(context: ModeContext, key: SlotKey): SlotInput {
  const { view, service } = context
  const input = toInput(context, key, slotTasks(view, service.id, key), (task) => view.get('node', task.nodeId))
  return withRebootStop(service, input)
}

const REBOOT_STOP: SlotInput['stop'] = { order: { id: 'reboot', isRestart: true }, isDue: true }

function withRebootStop(service: Service, input: SlotInput): SlotInput {
  return input.stop === undefined && staysForReboot(service, input) ? { ...input, stop: REBOOT_STOP } : input
}

/** Returns true if the task can only wait for its node's reboot. A replacement would wait too, without its files. */
function staysForReboot({ spec, specVersion }: Service, input: SlotInput): boolean {
  const [task, ...others] = input.tasks.filter(shouldRun)
  if (task === undefined || others.length > 0 || isDead(task)) return false
  const node = input.nodeOf(task)
  const mustStop = task.slot === 0 ? node?.eviction?.global === true : awaitsReboot(task, node)
  if (!mustStop || !canHalt(task) || isDrained(node) || input.isDirty(task)) return false
  // The service may have got other constraints since the task was created.
  const replacement = { ...task, spec: spec?.task, specVersion }
  return ['free', 'anchored'].includes(input.standingOf(task)) && !input.fitsElsewhere(replacement)
}

/** For global services, whose slots are nodes. */
export function nodeInput(context: ModeContext, key: SlotKey): SlotInput {
  const node = context.view.get('node', String(key))
  const input = toInput(context, key, nodeTasks(context.view, context.service.id, key), () => node)
  // No update reaches a paused node, so a replica that is started there must not wait for one.
  const isUpdatePaused = input.isUpdatePaused === true || node?.spec?.availability === NodeAvailability.PAUSE
  return withRebootStop(context.service, { ...input, isUpdatePaused })
}

/** A job's tasks are never updated: they run to their end. */
export const asJob = (input: SlotInput): SlotInput => ({ ...input, startFirst: false, job: true, isDirty: () => false })

function toInput(
  { view, service, nowMs, make }: ModeContext,
  key: SlotKey,
  tasks: SlotInput['tasks'],
  nodeOf: SlotInput['nodeOf'],
): SlotInput {
  const order = findStopOrder(service, String(key))
  return {
    tasks,
    nowMs,
    stop: order && { order, isDue: service.stop?.stopsAfter.length === 0 },
    isUpdatePaused: isPaused(service),
    startFirst: order === undefined && isStartFirst(service),
    job: false,
    nodeOf,
    isDirty: (task) => isTaskDirty(service, task, nodeOf(task)),
    // A release counts the crashes itself, and its services often wait for a migration.
    needsFreshContainer: (task) => needsFreshContainer(task) && !isBeingReleased(view, service),
    standingOf: (task) => standingOf(view, task),
    refusal: (task, on, without) => refusalOn(view, task, on, without),
    fitsElsewhere: (task, without) => fitsElsewhere(view, task, without),
    make: (...start) => make(key, ...start),
  }
}

function fitsElsewhere(view: ReadView, task: Task, without: Task | undefined): boolean {
  const unplaced = { ...task, nodeId: '', volumeNodeId: '' }
  const isGlobal = task.slot === 0
  if (isGlobal || bindingOf(view, unplaced).nodeId === task.nodeId) return false
  return [...view.list('node')].some(
    (node) => findBlockingCondition(node) === undefined && refusalOn(view, unplaced, node, without) === undefined,
  )
}
