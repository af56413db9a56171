/**
 * The invariants of docs/design/slots.md that concern a series of decisions, or that hold only among the small states.
 * `decideSlot` itself asserts the first five.
 *
 * The checks know only the states of the tasks, the kinds of their nodes, and the service's situation. So they share no
 * rule with the orchestrator.
 */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import type { SlotDecision } from '../../../../src/manager/orchestrator/slot/index.ts'
import { isOutdated, nodeKindOf, nowMsOf, standingIn, type SmallSlot } from './small-slots.ts'

const { ASSIGNED, READY, RUNNING, COMPLETE } = TaskState

/** A slot whose decisions have come to rest. No node or scheduler has acted meanwhile. */
export interface SettledSlot {
  readonly slot: SmallSlot
  /** The tasks of `slot` in their order, followed by the new ones. */
  readonly tasks: readonly Task[]
  /** The last decision, which has no steps. */
  readonly decision: SlotDecision
}

const stateOf = ({ status }: Task): TaskState => status?.state ?? TaskState.NEW
const isWanted = ({ desiredState }: Task): boolean => desiredState <= COMPLETE
const hasEnded = (task: Task): boolean => stateOf(task) > RUNNING
const isAlive = (task: Task): boolean => isWanted(task) && !hasEnded(task)
const isOnDownNode = (task: Task): boolean => ['down', 'shut-down'].includes(nodeKindOf(task))
const isServing = (task: Task): boolean =>
  isWanted(task) && stateOf(task) === RUNNING && !isOnDownNode(task) && nodeKindOf(task) !== 'shutting-down'

/** Returns true if the task has no data on its node, and that node is drained or breaks the constraint. */
function mustLeave(task: Task, slot: SmallSlot): boolean {
  return ['drained', 'unsuitable'].includes(nodeKindOf(task)) && standingIn(slot, task) === 'free'
}

function isUntouched({ slot, tasks }: SettledSlot): boolean {
  return tasks.length === slot.tasks.length && tasks.every((task, index) => task === slot.tasks[index])
}

/** A task records the order with which it has begun, and the assertion of invariant 4 trusts that record. */
function beginsInServicesOrder({ slot, tasks }: SettledSlot): boolean {
  // The task that takes the place of a displaced one continues its succession.
  const continues = (task: Task): boolean =>
    tasks.some((other) => other.isDisplaced === true && other.predecessor === task.predecessor)
  const created = tasks.slice(slot.tasks.length).filter((task) => !continues(task))
  return created.every(({ predecessor }) => predecessor === undefined || predecessor.overlaps === slot.startFirst)
}

function waitsForSuccessor({ slot, tasks }: SettledSlot): boolean {
  const [old, successor] = slot.tasks
  if (old === undefined || !isServing(old) || tasks[0] === undefined || isWanted(tasks[0])) return true
  if (slot.isStopped || !slot.restarts || slot.standing === 'without-data') return true
  if (successor === undefined) return false
  if (slot.isLate && mustLeave(old, slot)) return true
  const hasNoRoom = stateOf(successor) < ASSIGNED && successor.status?.error !== ''
  if (hasNoRoom) return true
  if (hasEnded(successor) || isOnDownNode(successor)) return false
  // The announcement of a shutdown counts only for a minute. Otherwise a node could hold up an update with it.
  if (nodeKindOf(successor) === 'shutting-down' && !slot.isLate) return false
  return stateOf(successor) >= (slot.startFirst ? RUNNING : READY)
}

function waitsForTurn(settled: SettledSlot): boolean {
  const { slot } = settled
  const [old, successor] = slot.tasks
  if (old === undefined || successor !== undefined || !isServing(old) || !mustLeave(old, slot)) return true
  if (slot.isStopped || !slot.restarts) return true
  const isQueued = !slot.hasTurn && !slot.isJob
  return isUntouched(settled) === isQueued && (settled.decision.awaitsTurn === true) === isQueued
}

function keepsFitTask(settled: SettledSlot): boolean {
  const { slot } = settled
  const [old, successor] = slot.tasks
  if (old === undefined || successor !== undefined || !isAlive(old) || stateOf(old) !== RUNNING) return true
  if (slot.isStopped || !['free', 'anchored'].includes(slot.standing)) return true
  const kind = nodeKindOf(old)
  const isAwaited = kind === 'shut-down' && !slot.isLate
  const isTiedByData = slot.standing === 'anchored' && kind !== 'drained'
  return kind === 'up' || kind === 'hung' || isAwaited || isTiedByData ? isUntouched(settled) : true
}

function isSettledOnce({ slot, tasks }: SettledSlot): boolean {
  return tasks.length <= 2 * slot.tasks.length && !tasks.some((task) => isWanted(task) && hasEnded(task))
}

function endsDeparture({ slot, tasks, decision }: SettledSlot): boolean {
  if (slot.isStopped || !tasks.some((task) => isWanted(task) && mustLeave(task, slot))) return true
  return decision.awaitsTurn === true || (decision.wakeAtMs ?? 0) > nowMsOf(slot)
}

function followsRestartPolicy({ slot, tasks, decision }: SettledSlot): boolean {
  const [old, successor] = slot.tasks
  if (old === undefined || successor !== undefined || !isWanted(old)) return true
  const isReplaced = tasks.length > 1
  if (hasEnded(old)) {
    const runsAgain = slot.restarts && stateOf(old) !== COMPLETE
    return isReplaced === runsAgain && decision.occupied
  }
  if (!slot.restarts || slot.isStopped || slot.standing !== 'free') return true
  const kind = nodeKindOf(old)
  const isGone = kind === 'down' || (kind === 'shut-down' && slot.isLate)
  const leavesMachine = kind === 'shutting-down' && !slot.isJob && !slot.isUpdatePaused
  return isReplaced || !(isGone || leavesMachine)
}

function startsLastTask({ slot, tasks }: SettledSlot): boolean {
  const goal = slot.isJob ? COMPLETE : RUNNING
  if (tasks.some(({ desiredState }) => desiredState > READY && desiredState <= COMPLETE && desiredState !== goal))
    return false
  const [last, ...others] = tasks.filter((task) => !hasEnded(task))
  if (last === undefined || others.length > 0 || !isWanted(last) || slot.isStopped) return true
  if (nodeKindOf(last) !== 'up' && nodeKindOf(last) !== '') return true
  const wasHalted = last.id === 'old' && slot.tasks[0]?.stop !== undefined
  const awaitsUpdate = wasHalted && isOutdated(last) && !slot.isUpdatePaused
  return last.desiredState === (awaitsUpdate ? READY : goal)
}

function leavesNoOldCodeWaiting({ slot, tasks }: SettledSlot): boolean {
  const [old] = tasks
  if (old === undefined || !slot.hasOldCode || !slot.isUpdatePaused || slot.isStopped) return true
  const waitsForVolumes = slot.standing === 'moving' || slot.standing === 'stranded'
  return !isWanted(old) || isOnDownNode(old) || waitsForVolumes
}

function countsAgainstLimit({ slot, tasks, decision }: SettledSlot): boolean {
  const usesLimit = decision.usesLimit === true
  if (slot.isJob || slot.isStopped) return !usesLimit
  const [kept, ...others] = tasks.filter(isWanted)
  if (kept === undefined || others.length > 0) return true
  if (isServing(kept)) return !usesLimit
  if (slot.isLate) return true
  const isOnItsWay = kept.id === 'new' && nodeKindOf(kept) === 'up'
  return usesLimit || !(isOnItsWay || nodeKindOf(kept) === 'shutting-down')
}

/** Each function returns true if its invariant holds, or does not apply. */
export const INVARIANTS: readonly (readonly [string, (settled: SettledSlot) => boolean])[] = [
  ["4: a replacement begins in its service's order", beginsInServicesOrder],
  ['6: a serving task stays until its successor can take over', waitsForSuccessor],
  ['7: a serving task that must leave waits for its turn, and no longer', waitsForTurn],
  ['8: a running task that may stay is left alone', keepsFitTask],
  ['9: each task is replaced at most once, and none that has ended is still wanted', isSettledOnce],
  ['10: a task is replaced as its restart policy says', followsRestartPolicy],
  ['11: a departure waits only for a turn, or until a deadline', endsDeparture],
  ['12: the last task starts, unless it waits for an update', startsLastTask],
  ['12: old code does not wait for an update that is paused', leavesNoOldCodeWaiting],
  ['13: a slot uses the limit while its task is expected to serve soon', countsAgainstLimit],
]
