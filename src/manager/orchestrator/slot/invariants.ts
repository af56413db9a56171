/**
 * What every decision on a slot must satisfy. The numbers are those of docs/design/slots.md.
 *
 * The checks read only the steps, the fields of tasks and nodes, and the facts of the input. They import no rule of the
 * decision, because a bug in that rule would then change the check in the same way. A failed check leaves the slot as
 * it is, so where a check cannot know whether an exception applies, it allows the step.
 */
import assert from 'node:assert/strict'
import { NodeState, ProcessPhase, RestartCondition, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import type { StoreStep } from '../steps.ts'
import type { SlotInput } from './contract.ts'

/** A node that has not reported an exit so long after the grace period is no longer waited for. */
const EXIT_MARGIN_MS = 60_000

export function assertInvariants(input: SlotInput, steps: readonly StoreStep[]): void {
  if (steps.length === 0) return
  const created = steps.flatMap((step) => (step.type === 'create' ? step.task : []))
  const terminated = input.tasks.filter((task) => steps.some((step) => terminates(step, task)))
  const started = input.tasks.filter((task) => steps.some((step) => step.type === 'start' && step.taskId === task.id))

  assert(created.length <= 1, '1: a decision creates at most one task')
  assert(terminated.every(isWanted), '2: a task is terminated only once')
  for (const task of started) {
    assert(isWanted(task) && !hasEnded(task) && !terminated.includes(task), '2: a terminated task never starts')
    assert(input.stop === undefined, '3: nothing starts in a stopped slot')
    assert(input.isOldCode?.(task) !== true, '3: old code does not start after a stop')
  }
  for (const task of [...started, ...created.filter(({ desiredState }) => desiredState > TaskState.READY)])
    assert(mayStartNow(task, input), '4: with stop-first, a task starts only after the others have exited')
  for (const task of terminated.filter((each) => getsTraffic(each, input)))
    assert(mayLoseServingTask(task, input), '5: a serving task is terminated only for a successor')
}

function terminates(step: StoreStep, { id }: Task): boolean {
  return (step.type === 'desire' || step.type === 'withdraw' || step.type === 'displace') && step.taskId === id
}

const reportedState = ({ status }: Task): TaskState => status?.state ?? TaskState.NEW
const hasEnded = (task: Task): boolean => reportedState(task) > TaskState.RUNNING
const isWanted = ({ desiredState, withdrawing }: Task): boolean => desiredState <= TaskState.COMPLETE && !withdrawing

function hasNodeUp(task: Task, { nodeOf }: SlotInput): boolean {
  const node = nodeOf(task)
  return node !== undefined && node.status?.state !== NodeState.DOWN
}

function getsTraffic(task: Task, input: SlotInput): boolean {
  if (reportedState(task) !== TaskState.RUNNING || task.stop !== undefined || !hasNodeUp(task, input)) return false
  const { shutdown, staleTasks } = input.nodeOf(task)?.description ?? {}
  return shutdown === undefined && staleTasks?.ids.includes(task.id) !== true
}

function mayStartNow(task: Task, input: SlotInput): boolean {
  if (input.startFirst || task.predecessor?.overlaps === true) return true
  // A halted task may resume beside a successor that still waits, or that has begun with start-first.
  const mayResumeBeside = ({ desiredState, predecessor }: Task): boolean =>
    task.stop !== undefined && (desiredState === TaskState.READY || predecessor?.overlaps === true)
  return input.tasks.every((other) => other === task || mayResumeBeside(other) || !mustExitFirst(other, input))
}

function mustExitFirst(task: Task, input: SlotInput): boolean {
  if (reportedState(task) < TaskState.ASSIGNED || hasEnded(task) || !hasNodeUp(task, input)) return false
  if (task.desiredState <= TaskState.COMPLETE) return true
  const isNodeFaulty = (input.nodeOf(task)?.status?.conditions?.items.length ?? 0) > 0
  const mayChangeData = input.job || (task.exclusive && input.standingOf(task) !== 'without-data')
  if (isNodeFaulty && !mayChangeData) return false
  const terminatedAtMs = task.terminatingSinceMs ?? task.meta?.updatedAtMs ?? 0
  return input.nowMs < terminatedAtMs + input.graceMsOf(task) + EXIT_MARGIN_MS
}

function mayLoseServingTask(task: Task, input: SlotInput): boolean {
  const hasOtherTask = input.tasks.some((other) => other !== task && isWanted(other))
  const mustEndNow = input.stop !== undefined || input.standingOf(task) === 'without-data'
  const condition = task.supervision === undefined ? task.spec?.restart?.condition : task.supervision.condition
  const allowsNoSuccessor = condition === RestartCondition.NONE || task.status?.process?.phase === ProcessPhase.FINAL
  return hasOtherTask || mustEndNow || allowsNoSuccessor
}
