/** Decides on one slot of a job. Each slot runs to completion once per iteration. Pure. */
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { decideSlot, type SlotInput } from './slot.ts'
import type { KeyDecision } from './service-mode.ts'
import { stopStep, type StoreStep } from './steps.ts'
import { stateOf } from './task-life.ts'

export function iterationOf(service: Service): number {
  return service.jobStatus?.iteration ?? 0
}

/**
 * Decides what to do with the slot. It is occupied if its task is running, has completed, or failed and is not
 * restarted. It is also active while its task has not ended.
 */
export function decideJobSlot(service: Service, input: SlotInput): KeyDecision {
  const iteration = iterationOf(service)
  const current = input.tasks.filter((task) => (task.jobIteration ?? 0) === iteration)
  const former = input.tasks.filter((task) => (task.jobIteration ?? 0) !== iteration)
  const clearing = former
    .filter(({ desiredState }) => desiredState !== TaskState.REMOVE)
    .map((task) => clear(task, input.nowMs))
  if (current.some((task) => stateOf(task) === TaskState.COMPLETE)) return { ...DONE, steps: clearing }
  const decision = decideSlot({ ...input, tasks: current, job: true, startFirst: false, isDirty: () => false })
  const active = decision.occupied && hasActive(current, decision.steps)
  return { ...decision, steps: [...clearing, ...decision.steps], outdated: false, incomingId: undefined, active }
}

const DONE: KeyDecision = {
  steps: [],
  occupied: true,
  outdated: false,
  incomingId: undefined,
  wakeAtMs: undefined,
  active: false,
}

function hasActive(tasks: readonly Task[], steps: readonly StoreStep[]): boolean {
  const stopped = new Set(
    steps.map((step) => (step.type === 'desire' && step.state > TaskState.COMPLETE ? step.taskId : '')),
  )
  const runs = (task: Task): boolean =>
    task.desiredState <= TaskState.COMPLETE && stateOf(task) <= TaskState.RUNNING && !stopped.has(task.id)
  return steps.some(({ type }) => type === 'create') || tasks.some(runs)
}

function clear(task: Task, nowMs: number): StoreStep {
  return stopStep(task, TaskState.REMOVE, nowMs)
}
