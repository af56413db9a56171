/**
 * What every decision on a slot must satisfy. The numbers are those of docs/design/slots.md.
 *
 * The checks read only the input and the steps, so they do not repeat how the decision was made.
 */
import assert from 'node:assert/strict'
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { isDead, shouldRun } from '../../task-rules/task-life.ts'
import type { StoreStep } from '../steps.ts'
import type { SlotInput } from './contract.ts'
import { mayReplace } from './replacement.ts'
import { isServing } from './roles.ts'
import { startsFirst } from './succession.ts'
import { isInTheWay } from './waits.ts'

export function assertInvariants(input: SlotInput, steps: readonly StoreStep[]): void {
  if (steps.length === 0) return
  const created = steps.flatMap((step) => (step.type === 'create' ? step.task : []))
  const stopped = input.tasks.filter((task) => steps.some((step) => stops(step, task)))
  const started = input.tasks.filter((task) => steps.some((step) => step.type === 'start' && step.taskId === task.id))

  assert(created.length <= 1, '1: a decision creates at most one task')
  assert(stopped.every(shouldRun), '2: a task is told to stop only once')
  for (const task of started) {
    assert(shouldRun(task) && !isDead(task) && !stopped.includes(task), '2: a task that was told to stop never starts')
    assert(input.stop === undefined, '3: nothing starts in a stopped slot')
    assert(input.isOldCode?.(task) !== true, '3: old code does not start after a stop')
  }
  for (const task of [...started, ...created.filter(({ desiredState }) => desiredState > TaskState.READY)])
    assert(mayRunNow(task, input), '4: with stop-first, a task starts only after the others have exited')
  for (const task of stopped.filter((each) => isServing(each, input)))
    assert(mayLoseServingTask(task, input), '5: a serving task stops only for a successor, unless none can follow it')
}

function stops(step: StoreStep, { id }: Task): boolean {
  return (step.type === 'desire' || step.type === 'withdraw' || step.type === 'displace') && step.taskId === id
}

function mayRunNow(task: Task, input: SlotInput): boolean {
  if (input.startFirst || startsFirst(task, input)) return true
  const isStartable = (other: Task): boolean => other.desiredState !== TaskState.READY || task.stop === undefined
  // A stopped task may resume beside a successor that has started first.
  const mayOverlap = (other: Task): boolean => task.stop !== undefined && startsFirst(other, input)
  const isRival = (other: Task): boolean => other !== task && isStartable(other) && !mayOverlap(other)
  return !input.tasks.some((other) => isRival(other) && isInTheWay(other, input))
}

function mayLoseServingTask(task: Task, input: SlotInput): boolean {
  const hasOtherTask = input.tasks.some((other) => other !== task && shouldRun(other))
  const mustStopNow = input.standingOf(task) === 'without-data' || input.stop !== undefined
  return hasOtherTask || mustStopNow || !mayReplace(task, input)
}
