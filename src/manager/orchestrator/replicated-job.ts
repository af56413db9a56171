/** Replicated jobs: a number of completions, with a limit of tasks that run at once. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { LeaderLoop } from '../store/index.ts'
import { decideJobSlot } from './job.ts'
import { freeSlots } from './scale.ts'
import { createServiceLoop, type LoopComponents } from './service-loop.ts'
import type { ModeContext, ServiceMode } from './service-mode.ts'
import { slotTasks } from './slot-tasks.ts'
import { createReplacement, type SlotInput } from './slot.ts'
import type { StoreStep } from './steps.ts'
import type { SlotKey } from './update.ts'

const mode: ServiceMode = {
  name: 'replicated-job-orchestrator',
  updates: false,
  handles: (service) => service.spec?.mode?.mode?.$case === 'replicatedJob',
  keyOf: (task) => task.slot,
  tasksOf: slotTasks,
  extraKeys: () => [],
  followsNode: () => false,
  decide: (context, key) => decideJobSlot(context.service, jobSlot(context, key)),
  replace: (context, key) => createReplacement(jobSlot(context, key), 0),
  balance({ service, make }, book, limit) {
    const { total, atOnce } = sizeOf(service)
    const missing = Math.max(0, Math.min(total - book.occupied.size, atOnce - book.active.size))
    const slots = freeSlots(book.occupied, Math.min(missing, limit), book.lowestFree)
    book.lowestFree = (slots.at(-1) ?? book.lowestFree - 1) + 1
    for (const slot of slots) {
      book.occupied.add(slot)
      book.active.add(slot)
    }
    const steps = slots.map((slot): StoreStep => ({ type: 'create', task: make(slot, TaskState.COMPLETE, 0) }))
    return { steps, done: slots.length === missing }
  },
}

export function createReplicatedJobOrchestrator(components: LoopComponents): LeaderLoop {
  return createServiceLoop(components, mode)
}

/** Returns the size of the job. `--max-concurrent` defaults to the number of completions. */
function sizeOf(service: Service): { readonly total: number; readonly atOnce: number } {
  const kind = service.spec?.mode?.mode
  if (kind?.$case !== 'replicatedJob') return { total: 0, atOnce: 0 }
  const { totalCompletions, maxConcurrent } = kind.value
  return { total: totalCompletions, atOnce: maxConcurrent === 0 ? totalCompletions : maxConcurrent }
}

function jobSlot({ view, service, nowMs, make }: ModeContext, key: SlotKey): SlotInput {
  return {
    tasks: slotTasks(view, service.id, key),
    nowMs,
    startFirst: false,
    job: true,
    nodeOf: (task: Task) => view.get('node', task.nodeId),
    isDirty: () => false,
    make: (desiredState, startAfterMs) => make(key, desiredState, startAfterMs),
  }
}
