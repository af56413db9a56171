/** Collects the facts about one slot from the store, for `decideSlot` and the jobs. */
import { refusalOn } from '../placement/index.ts'
import { standingOf } from '../volumes/index.ts'
import { isTaskDirty } from '../task-rules/dirty.ts'
import type { ModeContext } from './service-mode.ts'
import { nodeTasks, slotTasks } from './slot-tasks.ts'
import type { SlotInput } from './slot.ts'
import type { SlotKey } from './update.ts'
import { isStartFirst } from '../task-rules/update-status.ts'
import { usesEstimates } from '../service-state.ts'

export function slotInput(context: ModeContext, key: SlotKey): SlotInput {
  const { view, service } = context
  return toInput(context, key, slotTasks(view, service.id, key), (task) => view.get('node', task.nodeId))
}

/** For global services, whose slots are nodes. */
export function nodeInput(context: ModeContext, key: SlotKey): SlotInput {
  const node = context.view.get('node', String(key))
  return toInput(context, key, nodeTasks(context.view, context.service.id, key), () => node)
}

/** A job's tasks are never updated: they run to their end. */
export const asJob = (input: SlotInput): SlotInput => ({ ...input, startFirst: false, job: true, isDirty: () => false })

function toInput(
  { view, service, nowMs, make }: ModeContext,
  key: SlotKey,
  tasks: SlotInput['tasks'],
  nodeOf: SlotInput['nodeOf'],
): SlotInput {
  return {
    tasks,
    nowMs,
    startFirst: isStartFirst(service),
    job: false,
    recordsPredecessors: usesEstimates(view),
    nodeOf,
    isDirty: (task) => isTaskDirty(service, task, nodeOf(task)),
    standingOf: (task) => standingOf(view, task),
    refusal: (task, on, without) => refusalOn(view, task, on, without),
    make: (...start) => make(key, ...start),
  }
}
