/**
 * Decides on one slot of a service: which task stays, which are terminated, and when a replacement may start. Pure.
 * docs/design/slots.md states the invariants, and works through an example.
 *
 * The decision has three stages. `roles.ts` gives each task a role. `findState` derives the slot's state from the
 * roles. Each state then has one function that returns its steps. `invariants.ts` checks the result.
 */
import { RestartCondition, TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { findRestartCondition } from '../../../shared/service-spec/process.ts'
import { countLostNodes, lostNodesDelayMs, restartDelayMs, shouldRestart } from '../../task-rules/restart.ts'
import { findRevivable } from '../../task-rules/revival.ts'
import { hasAnnouncedShutdown, isAwayForReboot } from '../../task-rules/shutdown.ts'
import { createdAtMs, hasNodeFault, isBlockedByNode, isLost, isStuck } from '../../task-rules/task-life.ts'
import { isUnplaced, newestFirst, stateOf } from '../../task-rules/task-life.ts'
import { terminationStep, type StoreStep } from '../steps.ts'
import type { SlotDecision, SlotInput } from './contract.ts'
import { assertInvariants } from './invariants.ts'
import { createReplacement, findCause, mayReplace, needsTurn, needsSocketCount } from './replacement.ts'
import { assignRoles, isServing, mayReturn, type Roles } from './roles.ts'
import { decideSuccession } from './succession.ts'
import { earliest, findServingDeadlineMs } from './waits.ts'

export type { CreateStep, SlotDecision, SlotInput } from './contract.ts'
export { createReplacement, earliest, isServing, mayReturn }

/** Tasks of other slots can come and go without a change of this one, and free or take the room that it waits for. */
const RECHECK_MS = 5_000

type State =
  /** No task is meant to run. */
  | { readonly name: 'empty' }
  /** `task` has failed before its restart delay ended. */
  | { readonly name: 'backing-off'; readonly task: Task }
  /** `task` cannot go on, and its restart policy allows no other. */
  | { readonly name: 'ending'; readonly task: Task }
  /** `task` is serving and must leave, but the service cannot spare it yet. */
  | { readonly name: 'queued'; readonly task: Task }
  /** `task` needs a replacement. */
  | { readonly name: 'replacing'; readonly task: Task }
  /** `task` should stay, but its node cannot start it, and another node could. */
  | { readonly name: 'displacing'; readonly task: Task }
  /** `task` stays. It takes over from the other tasks, if there are any. */
  | { readonly name: 'keeping'; readonly task: Task }

const UNCHANGED: SlotDecision = {
  steps: [],
  occupied: true,
  outdated: false,
  incomingId: undefined,
  wakeAtMs: undefined,
}

export function decideSlot(input: SlotInput): SlotDecision {
  const roles = assignRoles(input)
  const decision = decideState(findState(input, roles), input, roles)
  const steps = [...listHalts(input, roles), ...listTerminations(input, roles), ...decision.steps]
  assertInvariants(input, steps)
  const awaitsNode = roles.fit.some((task) => isLost(input.nodeOf(task)) && input.awaitsNode?.(task) === true)
  const recheckAtMs = awaitsNode ? input.nowMs + RECHECK_MS : undefined
  return {
    ...decision,
    steps,
    lostIds: roles.lost.map(({ id }) => id),
    wakeAtMs: earliest(decision.wakeAtMs, recheckAtMs, ...roles.delayed.map(({ startAfterMs }) => startAfterMs)),
    // An update would discard the files of the stopped container, so it waits for the start.
    ...(input.stop && { outdated: false, incomingId: undefined, usesLimit: false }),
  }
}

function findState(input: SlotInput, roles: Roles): State {
  const [delayed] = roles.delayed
  const [kept] = roles.fit
  const cause = delayed === undefined ? findCause(input, roles) : undefined
  if (cause !== undefined) {
    if (!mayReplace(cause, input)) return { name: 'ending', task: cause }
    const isQueued = roles.leaving.includes(cause) && needsTurn(cause, input) && input.hasTurn !== true
    return { name: isQueued ? 'queued' : 'replacing', task: cause }
  }
  if (kept !== undefined) return { name: mayDisplace(kept, input) ? 'displacing' : 'keeping', task: kept }
  return delayed === undefined ? { name: 'empty' } : { name: 'backing-off', task: delayed }
}

function decideState(state: State, input: SlotInput, roles: Roles): SlotDecision {
  switch (state.name) {
    case 'empty':
      return decideEmpty(input)
    case 'backing-off':
      return { ...UNCHANGED, outdated: roles.delayed.every(input.isDirty), ...decideLimit(state.task, input, roles) }
    case 'ending':
      return decideEnding(state.task, input, roles)
    case 'queued':
      return decideQueued(state.task, input)
    case 'replacing':
      return decideReplacing(state.task, input, roles)
    case 'displacing':
      return decideDisplacing(state.task, input, roles)
    case 'keeping':
      return decideKeeping(state.task, input, roles)
  }
}

/** Passes the order of a stopped slot to the tasks that lack it. */
function listHalts({ stop, nowMs }: SlotInput, { fit, leaving, unusable }: Roles): readonly StoreStep[] {
  if (stop?.isDue !== true) return []
  return [...fit, ...leaving, ...unusable]
    .filter((task) => task.stop?.id !== stop.order.id)
    .map(({ id }): StoreStep => ({ type: 'halt', taskId: id, order: stop.order, nowMs }))
}

/** Returns the steps for the tasks that have no future, whatever the state of the slot is. */
function listTerminations(input: SlotInput, { fit, failed, lost, needless, unusable }: Roles): readonly StoreStep[] {
  // A node that is down may only be cut off. If it returns before the replacement has a node, nothing restarts.
  const isGivenUp = (task: Task): boolean => {
    if (!mayReturn(task, input)) return true
    // The run of a job must end, or it would block the next one.
    if (input.job && !shouldRestart(task, input.tasks, true)) return true
    return fit.some((replacement) => !isUnplaced(replacement))
  }
  const gone = [...failed, ...lost.filter(isGivenUp)]
  return [
    ...gone.map(({ id }): StoreStep => ({ type: 'desire', taskId: id, state: TaskState.SHUTDOWN })),
    ...needless.map(({ id }): StoreStep => ({ type: 'desire', taskId: id, state: TaskState.REMOVE })),
    ...unusable.map((task) => terminationStep(task, TaskState.SHUTDOWN, input.nowMs)),
  ]
}

function decideEmpty({ tasks, isDirty, job }: SlotInput): SlotDecision {
  // A supervised task that a drain has terminated keeps its slot, because `restart: "no"` forbids a second run.
  const keepsSlot = ({ withdrawing, afterWithdrawal, supervision }: Task): boolean =>
    !withdrawing || (supervision !== undefined && afterWithdrawal === TaskState.SHUTDOWN)
  const [newest] = tasks.filter((task) => task.desiredState < TaskState.REMOVE && keepsSlot(task)).sort(newestFirst)
  // After a rollback, the newest task may be one that has never taken over.
  const last = findRevivable(tasks) ?? newest
  const hasEnded = last !== undefined && !shouldRestart(last, tasks, job)
  return { ...UNCHANGED, occupied: hasEnded, outdated: hasEnded && isDirty(last) }
}

function decideEnding(cause: Task, input: SlotInput, { fit, leaving }: Roles): SlotDecision {
  const steps = leaving
    .filter((task) => ['free', 'stranded', 'moving'].includes(input.standingOf(task)))
    .map((task) => terminationStep(task, TaskState.SHUTDOWN, input.nowMs))
  return { ...UNCHANGED, steps, outdated: input.isDirty(fit[0] ?? cause) }
}

function decideQueued(task: Task, input: SlotInput): SlotDecision {
  // A task that breaks a constraint may look outdated for that reason alone, which must not begin an update.
  const outdated = input.isDirty(task) && input.departureOf(task) !== 'constraint'
  return { ...UNCHANGED, outdated, awaitsTurn: true, place: { nodeId: task.nodeId, isServing: true } }
}

function decideReplacing(cause: Task, input: SlotInput, roles: Roles): SlotDecision {
  // The delays slow down repeated failures. They do not apply if the task has an old spec.
  const isCurrent = !input.isDirty(cause)
  const hasNodeFailed = roles.lost.includes(cause) && !hasAnnouncedShutdown(input.nodeOf(cause))
  const lostNodes = isCurrent && hasNodeFailed ? countLostNodes(cause, input.nowMs) : 0
  const delayMs = isCurrent && roles.failed.includes(cause) ? restartDelayMs(cause) : lostNodesDelayMs(lostNodes)
  const create = createReplacement(input, { cause: isCurrent ? cause : undefined, delayMs, lostNodes })
  const counts = roles.leaving
    .filter((task) => task.reportsSockets !== true && needsSocketCount(task, input))
    .map(({ id }): StoreStep => ({ type: 'count-sockets', taskId: id }))
  return {
    ...UNCHANGED,
    steps: [...counts, create],
    incomingId: isCurrent ? undefined : create.task.id,
    ...decideLimit(create.task, input, roles),
  }
}

function mayDisplace(task: Task, input: SlotInput): boolean {
  if (!isBlockedByNode(task, input.nodeOf(task))) return false
  // The scheduler may have chosen this node because the others still wait for tasks to stop. It would do so again.
  if (input.nowMs - createdAtMs(task) < RECHECK_MS) return false
  // A blocked node may have started the task without reporting that.
  const mayHaveRun = task.desiredState > TaskState.READY && !hasNodeFault(task)
  if (mayHaveRun && findRestartCondition(task) === RestartCondition.NONE) return false
  return input.fitsElsewhere(task)
}

function decideDisplacing(displaced: Task, input: SlotInput, roles: Roles): SlotDecision {
  const { task: made } = createReplacement(input, { delayMs: Math.max(0, displaced.startAfterMs - input.nowMs) })
  // The displaced task has not run, so the new one replaces the same task as that did.
  const task = { ...made, predecessor: displaced.predecessor, notServingSinceMs: displaced.notServingSinceMs }
  return {
    ...UNCHANGED,
    steps: [
      { type: 'displace', taskId: displaced.id },
      { type: 'create', task },
    ],
    incomingId: isIncoming(displaced, input) ? task.id : undefined,
    ...decideLimit(task, input, roles),
  }
}

function decideKeeping(kept: Task, input: SlotInput, roles: Roles): SlotDecision {
  const outgoing = [...roles.fit.slice(1), ...roles.leaving]
  const succession = decideSuccession(input, kept, outgoing)
  const limit = decideLimit(kept, input, roles)
  const awaitsRoom = isStuck(kept) && outgoing.length > 0 && succession.steps.length === 0 && input.startFirst
  const recheckAtMs = awaitsRoom || isBlockedByNode(kept, input.nodeOf(kept)) ? input.nowMs + RECHECK_MS : undefined
  const serving = [kept, ...outgoing].find((task) => isServing(task, input))
  return {
    steps: succession.steps,
    occupied: true,
    outdated: input.isDirty(kept),
    incomingId: isIncoming(kept, input) ? kept.id : undefined,
    usesLimit: limit.usesLimit,
    place: { nodeId: (serving ?? kept).nodeId, isServing: serving !== undefined },
    wakeAtMs: earliest(succession.wakeAtMs, limit.wakeAtMs, recheckAtMs),
  }
}

/** Returns true if an update should wait for the task. It does not wait in a slot that is still without a node. */
function isIncoming(kept: Task, { tasks, isDirty }: SlotInput): boolean {
  if (stateOf(kept) >= TaskState.RUNNING || isDirty(kept) || (kept.hadNoNode === true && isStuck(kept))) return false
  return tasks.some((task) => task !== kept && isDirty(task))
}

/**
 * Decides whether the service's other replicas wait until this task is serving. They do not wait for a task that has no
 * node, or that has missed its deadline.
 */
function decideLimit(
  task: Task,
  input: SlotInput,
  { fit, leaving }: Roles,
): { readonly usesLimit: boolean; readonly wakeAtMs: number | undefined } {
  const free = { usesLimit: false, wakeAtMs: undefined }
  if (input.job) return free
  // The task is still reported as RUNNING, but gets no traffic.
  if (isAwayForReboot(task, input.nodeOf(task), input.nowMs))
    return { usesLimit: true, wakeAtMs: input.nowMs + RECHECK_MS }
  if (stateOf(task) === TaskState.RUNNING) return free
  const deadlineMs = findServingDeadlineMs(task, input)
  if (deadlineMs <= input.nowMs || (!isUnplaced(task) && isLost(input.nodeOf(task)))) return free
  if (!isStuck(task)) return { usesLimit: true, wakeAtMs: earliest(deadlineMs) }
  const old = [...fit, ...leaving].find((each) => each !== task)
  if (task.hadNoNode === true && old === undefined) return free
  const wakeAtMs = earliest(deadlineMs, input.nowMs + RECHECK_MS)
  return input.expectsRoom(task, old) ? { usesLimit: true, wakeAtMs } : free
}
