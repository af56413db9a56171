/**
 * Decides on one slot of a service: which task stays, which ones stop, and when a replacement may start. Pure.
 *
 * At most one task of a slot stays. A task is replaced because it failed, because its node was lost or drained, or
 * because of an update. The steps are always the same:
 *
 * 1. The new task is prepared (desired state READY) while the old one runs.
 * 2. When the new task is ready, the old one is drained and stopped. This also happens if the new task cannot be placed
 *    and the old one may hold the resources that it needs.
 * 3. The new task starts.
 *
 * With start-first, the old task stops when the new one runs, or when it is the only obstacle on its node. If the
 * preparation of the new task fails, the old task keeps running.
 *
 * A task whose volumes are moving stops only when the move says so, in either order of update.
 *
 * A task on a node that is down may still run, because the node may only be cut off. It is given up when its
 * replacement has a node. If its own node returns before that, the replacement is withdrawn, and nothing restarts.
 *
 * A stopped slot keeps a task with the desired state READY. Its replacements take the same steps, except the last.
 */
import { TaskState, type Node, type Task, RestartCondition, type StopOrder } from '../../../proto/gen/objects.ts'
import { findBlockingCondition } from '../../shared/causes/conditions.ts'
import { isHeldBack } from '../../shared/service-spec/databases.ts'
import { findRestartCondition, hasProcess, isServer } from '../../shared/service-spec/process.ts'
import { belongsOn, type NodeCheck } from '../placement/index.ts'
import type { VolumeStanding } from '../volumes/index.ts'
import {
  countLostNodes,
  hasHadItsRun,
  lostNodesDelayMs,
  OLD_TASK_WAIT_MS,
  restartDelayMs,
  shouldRestart,
} from '../task-rules/restart.ts'
import type { SlotState } from './scale.ts'
import { stopStep, type StoreStep } from './steps.ts'
import {
  awaitsReboot,
  isDead,
  isDrained,
  isLost,
  isStuck,
  isUnplaced,
  shouldRun,
  mayRun,
  newestFirst,
  stateOf,
  createdAtMs,
  hasNodeFault,
  isBlockedByNode,
} from '../task-rules/task-life.ts'
import { countKills, findPredecessor } from '../task-rules/predecessor.ts'
import { findRevivable } from '../task-rules/revival.ts'
import { canHalt } from '../task-rules/stops.ts'
import { isStoppedTask } from '../../shared/service-spec/stops.ts'

export interface SlotInput {
  /** All tasks of the slot. */
  readonly tasks: readonly Task[]
  readonly nowMs: number
  readonly startFirst: boolean
  /** A job's task runs to completion. It is never outdated, but belongs to an iteration. */
  readonly job: boolean
  /** Set if the slot is stopped. Until `isDue`, a running task waits for the services that depend on it. */
  readonly stop?: { readonly order: StopOrder; readonly isDue: boolean } | undefined
  readonly isUpdatePaused?: boolean
  nodeOf(task: Task): Node | undefined
  isDirty(task: Task): boolean
  /** Returns true if the task keeps failing on its node, and a new one may do better. */
  needsFreshContainer?(task: Task): boolean
  standingOf(task: Task): VolumeStanding
  /** Returns why the node refuses the task, if `without` had ended. See `refusalOn`. */
  refusal(task: Task, node: Node, without?: Task): NodeCheck | undefined
  /** Returns true if a node that can start tasks would take a replacement of the task, if `without` had ended. */
  fitsElsewhere(task: Task, without?: Task): boolean
  /** Creates a task for the slot. */
  make(desiredState: TaskState, startAfterMs: number, lostNodes?: number): Task
}

export interface SlotDecision {
  readonly steps: readonly StoreStep[]
  /** The slot needs no new task: one stays, or the last one ended and is not restarted. */
  readonly occupied: boolean
  /** The task that occupies the slot does not match the service's spec. */
  readonly outdated: boolean
  /** The task that stays, while it is not running yet and replaces an outdated one. */
  readonly incomingId: string | undefined
  /** Node and state of the task that stays; undefined if there is none. */
  readonly place?: SlotState
  /** Tasks on nodes that are down. An update does not wait for them. */
  readonly lostIds?: readonly string[]
  /** Time at which to decide again even if nothing changes. */
  readonly wakeAtMs: number | undefined
}

interface Classes {
  /** Not ended, on an available node or not placed yet. The task to keep comes first. */
  readonly fit: readonly Task[]
  /** On a node that is drained or about to reboot, or that its volumes are leaving. */
  readonly leaving: readonly Task[]
  /** Ended by itself. */
  readonly failed: readonly Task[]
  /** On a node that is down or removed, and not tied to it by its data. */
  readonly lost: readonly Task[]
  /** Its volumes are being replaced, or are no longer on its node, or it needs a fresh container. */
  readonly evicted: readonly Task[]
  /** Failed during preparation, before its restart delay ended. It is replaced only after the delay. */
  readonly held: readonly Task[]
  /** Waits to replace a task that can stay after all. */
  readonly needless: readonly Task[]
}

/** The classes that do not depend on the slot's other tasks. */
type TaskClass = Exclude<keyof Classes, 'needless'>

/** Other tasks can come and go without a change of the slot, and make the old task the only obstacle. */
const OBSTACLE_RECHECK_MS = 5_000

export function decideSlot(input: SlotInput): SlotDecision {
  const classes = classify(input)
  const decision = { ...decideClasses(input, classes), lostIds: classes.lost.map(({ id }) => id) }
  if (input.stop === undefined) return decision
  const { order, isDue } = input.stop
  const halts = [...classes.fit, ...classes.leaving, ...classes.evicted]
    .filter((task) => isDue && task.stop?.id !== order.id)
    .map(({ id }): StoreStep => ({ type: 'halt', taskId: id, order, nowMs: input.nowMs }))
  // An update would discard the files of the stopped container, so it waits for the start.
  return { ...decision, steps: [...halts, ...decision.steps], outdated: false, incomingId: undefined }
}

function decideClasses(input: SlotInput, classes: Classes): SlotDecision {
  const gone = [...classes.failed, ...classes.lost.filter((task) => mayGiveUp(task, classes, input))]
  const stops = [
    ...gone.map((task): StoreStep => ({ type: 'desire', taskId: task.id, state: TaskState.SHUTDOWN })),
    ...classes.needless.map((task): StoreStep => ({ type: 'desire', taskId: task.id, state: TaskState.REMOVE })),
    ...classes.evicted.map((task) => stopStep(task, TaskState.SHUTDOWN, input.nowMs)),
  ]
  const cause = classes.held.length > 0 ? undefined : causeOfReplacement(input, classes)
  if (cause === undefined) {
    const kept = classes.fit[0]
    const decision = kept === undefined ? decideEmpty(input, classes, stops) : decideKept(input, classes, kept, stops)
    return classes.held.length === 0
      ? decision
      : { ...decision, wakeAtMs: Math.min(...classes.held.map(({ startAfterMs }) => startAfterMs)) }
  }
  if (!mayReplace(cause, input)) return decideUnrestarted(input, classes, cause, stops)
  // The delays slow down repeated failures. They do not apply if the task has an old spec.
  const isCurrent = !input.isDirty(cause)
  const lostNodes = isCurrent && classes.lost.includes(cause) ? countLostNodes(cause, input.nowMs) : 0
  const delayMs = isCurrent && classes.failed.includes(cause) ? restartDelayMs(cause) : lostNodesDelayMs(lostNodes)
  const create = createReplacement(input, delayMs, lostNodes, isCurrent ? cause : undefined)
  return { ...UNCHANGED, steps: [...stops, create], incomingId: input.isDirty(cause) ? create.task.id : undefined }
}

/** Returns true if a task on a lost node is no longer worth waiting for. */
function mayGiveUp(task: Task, { fit }: Classes, input: SlotInput): boolean {
  if (!mayReturn(task, input)) return true
  // The run of a job must end, or it would block the next one.
  if (input.job && !shouldRestart(task, input.tasks, true)) return true
  return fit.some((replacement) => !isUnplaced(replacement))
}

/** Returns true if the task is on a node that is down, and would simply continue if that node returned. */
export function mayReturn(task: Task, { nodeOf, isDirty, standingOf }: SlotInput): boolean {
  const node = nodeOf(task)
  if (node === undefined || !isLost(node) || isDrained(node)) return false
  const keepsVolumes = ['free', 'anchored'].includes(standingOf(task))
  return keepsVolumes && shouldRun(task) && mayRun(task) && !isDirty(task)
}

/** Returns true if the restart policy lets a new task follow this one, or does not apply to it. */
function mayReplace(task: Task, { tasks, job, stop, nodeOf, standingOf }: SlotInput): boolean {
  if (task.runsAgain === true || (!isDead(task) && (stop !== undefined || task.stop !== undefined))) return true
  if (hasHadItsRun(task)) return false
  const node = nodeOf(task)
  if (awaitsReboot(task, node) || shouldRestart(task, tasks, job)) return true
  const followsData = ['moving', 'evicted'].includes(standingOf(task))
  return !isDead(task) && (followsData || (isServer(task) && isDrained(node) && !isLost(node)))
}

const UNCHANGED: SlotDecision = {
  steps: [],
  occupied: true,
  outdated: false,
  incomingId: undefined,
  wakeAtMs: undefined,
}

/**
 * Returns the step that creates a replacement. Its desired state is READY while it must wait.
 *
 * @param cause the task of the current spec whose end has made this necessary
 */
export function createReplacement(
  input: SlotInput,
  delayMs: number,
  lostNodes = 0,
  cause?: Task,
): Extract<StoreStep, { type: 'create' }> {
  const { tasks, nowMs, startFirst } = input
  // The scheduler may place the replacement on the node that has just returned. It must not start there unasked.
  const mayBeWithdrawn = tasks.some((task) => mayReturn(task, input))
  const waits = delayMs > 0 || mayBeWithdrawn || (!startFirst && tasks.some((task) => isInTheWay(task, input)))
  const running = input.job ? TaskState.COMPLETE : TaskState.RUNNING
  const task = input.make(waits ? TaskState.READY : running, delayMs > 0 ? nowMs + delayMs : 0, lostNodes)
  const replaced = findPredecessor(tasks)
  if (replaced === undefined) return { type: 'create', task }
  const predecessor = { ...replaced, overlaps: startFirst, ...(cause && countKills(cause)) }
  return { type: 'create', task: { ...task, predecessor } }
}

function classify(input: SlotInput): Classes {
  const classes: Record<TaskClass, Task[]> = { fit: [], leaving: [], failed: [], lost: [], evicted: [], held: [] }
  for (const task of input.tasks.filter(shouldRun).sort(newestFirst)) classes[classOf(task, input)].push(task)
  const rank = (task: Task): number => (input.isDirty(task) ? 1 : 0)
  classes.fit.sort((left, right) => rank(left) - rank(right))
  const needless = classes.fit.filter((task) => isNeedless(task, classes.fit, input))
  return { ...classes, needless, fit: classes.fit.filter((task) => !needless.includes(task)) }
}

/** A move replaces a task that is fit, so its new task is never needless. */
function isNeedless({ desiredState, predecessor }: Task, fit: readonly Task[], input: SlotInput): boolean {
  if (desiredState !== TaskState.READY || predecessor === undefined || predecessor.isMove) return false
  return fit.some((task) => task.id === predecessor.taskId && !input.isDirty(task) && !isSuperseded(task, input))
}

/**
 * Returns true if the task's replacement has been placed on another node. That is final, because the placement may have
 * given the slot other volumes, and used up a permission to leave the old ones.
 */
function isSuperseded(task: Task, { tasks, standingOf }: SlotInput): boolean {
  const replacements = tasks.filter((each) => each.predecessor?.taskId === task.id && shouldRun(each) && mayRun(each))
  return replacements.some((each) => each.nodeId !== task.nodeId && standingOf(each) !== 'evicted')
}

function classOf(task: Task, input: SlotInput): TaskClass {
  const { stop, nodeOf, standingOf, needsFreshContainer, nowMs } = input
  if (isDead(task)) return task.startAfterMs > nowMs ? 'held' : 'failed'
  // If the task cannot outlive its process, its replacement waits for the start instead.
  if (stop?.isDue === true && !canHalt(task) && task.desiredState > TaskState.READY) return 'evicted'
  if (task.nodeId === '') return 'fit'
  const node = nodeOf(task)
  const standing = standingOf(task)
  if (standing === 'evicted') return 'evicted'
  if (standing === 'moving' || standing === 'stranded') return 'leaving'
  if (isLost(node) && isSuperseded(task, input)) return 'lost'
  // A stopped replica does not need its node to be up, and would lose its files on another one.
  if (stop !== undefined && node !== undefined && !isDrained(node)) return 'fit'
  // Its replacement could run only on the same node. If the node was only cut off, the task needs no restart.
  if (isLost(node) && standing !== 'anchored') return 'lost'
  if (needsFreshContainer?.(task) === true) return 'evicted'
  return isDrained(node) || awaitsReboot(task, node) ? 'leaving' : 'fit'
}

/** Returns the task that must be replaced, or undefined if a replacement already exists. */
function causeOfReplacement(
  { isDirty }: SlotInput,
  { fit, leaving, failed, lost, evicted }: Classes,
): Task | undefined {
  const causes = [...failed, ...lost, ...evicted, ...leaving]
  const kept = fit[0]
  if (kept === undefined) return causes.find((task) => !isDirty(task)) ?? causes[0]
  // The old task still runs, but the task that was to replace it has failed.
  return isDirty(kept) ? causes.find((task) => !isDirty(task)) : undefined
}

/** Decides on a slot without a task that is meant to run. */
function decideEmpty({ tasks, isDirty, job }: SlotInput, { held }: Classes, steps: readonly StoreStep[]): SlotDecision {
  if (held.length > 0) return { ...UNCHANGED, steps, outdated: held.every(isDirty) }
  // A supervised task that a drain has stopped keeps its slot, because `restart: "no"` forbids a second run.
  const keepsSlot = ({ draining, drainTo, supervision }: Task): boolean =>
    !draining || (supervision !== undefined && drainTo === TaskState.SHUTDOWN)
  const [newest] = tasks.filter((task) => task.desiredState < TaskState.REMOVE && keepsSlot(task)).sort(newestFirst)
  // After a rollback, the newest task may be one that has never taken over.
  const last = findRevivable(tasks) ?? newest
  const ended = last !== undefined && !shouldRestart(last, tasks, job)
  return { ...UNCHANGED, steps, occupied: ended, outdated: ended && isDirty(last) }
}

/** Decides on a slot whose restart policy does not allow a new task. */
function decideUnrestarted(
  input: SlotInput,
  { fit, leaving }: Classes,
  cause: Task,
  stops: readonly StoreStep[],
): SlotDecision {
  const departing = (fit.length > 0 ? [] : leaving)
    .filter((task) => ['free', 'stranded', 'moving'].includes(input.standingOf(task)))
    .map((task) => stopStep(task, TaskState.SHUTDOWN, input.nowMs))
  return { ...UNCHANGED, steps: [...stops, ...departing], outdated: input.isDirty(fit[0] ?? cause) }
}

function decideKept(input: SlotInput, classes: Classes, kept: Task, stops: readonly StoreStep[]): SlotDecision {
  const { fit, leaving } = classes
  const outgoing = [...fit.slice(1), ...leaving]
  const awaitsNode = isBlockedByNode(kept, input.nodeOf(kept))
  if (awaitsNode && mayDisplace(kept, input)) return decideDisplacement(input, kept, stops)
  const retirements = outgoing
    .filter((task) => mayRetire(task, kept, input))
    .map((task) => stopStep(task, TaskState.SHUTDOWN, input.nowMs))
  const { step, wakeAtMs } = decideStart(input, kept)
  const keptWaits = kept.desiredState === TaskState.READY && step.length === 0
  const needsOldTask = retirements.length === 0 && (keptWaits || startsFirst(kept, input))
  const resumptions = needsOldTask ? outgoing.flatMap((old) => decideResumption(input, old, kept)) : []
  const isBlocked = input.startFirst && isStuck(kept) && retirements.length < outgoing.length
  return {
    steps: [...stops, ...retirements, ...resumptions, ...step],
    occupied: true,
    outdated: input.isDirty(kept),
    incomingId: isIncoming(input, kept) ? kept.id : undefined,
    place: placeOf(classes, kept),
    wakeAtMs: wakeAtMs ?? (isBlocked || awaitsNode ? input.nowMs + OBSTACLE_RECHECK_MS : undefined),
  }
}

/** Starts an old task whose stop has ended. Its replacement may wait for hours, while their volumes are copied. */
function decideResumption(input: SlotInput, old: Task, kept: Task): readonly StoreStep[] {
  if (!isStoppedTask(old) || !mayStart(old, input)) return []
  const hasRival = input.tasks.some((task) => task !== old && task !== kept && isInTheWay(task, input))
  return hasRival ? [] : [{ type: 'desire', taskId: old.id, state: TaskState.RUNNING }]
}

/** Returns true if a task that its node cannot start should go to another one. */
function mayDisplace(task: Task, input: SlotInput): boolean {
  // The scheduler may have chosen this node because the others still wait for tasks to stop. It would do so again.
  if (input.nowMs - createdAtMs(task) < OBSTACLE_RECHECK_MS) return false
  // A blocked node may have started the task without reporting that.
  const mayHaveRun = task.desiredState > TaskState.READY && !hasNodeFault(task)
  if (mayHaveRun && findRestartCondition(task) === RestartCondition.NONE) return false
  return input.fitsElsewhere(task)
}

function decideDisplacement(input: SlotInput, task: Task, stops: readonly StoreStep[]): SlotDecision {
  const replacement = createReplacement(input, Math.max(0, task.startAfterMs - input.nowMs))
  // The displaced task has not run, so the new one replaces the same task as that did.
  const create = { ...replacement, task: { ...replacement.task, predecessor: task.predecessor } }
  return {
    ...UNCHANGED,
    steps: [...stops, { type: 'displace', taskId: task.id }, create],
    incomingId: isIncoming(input, task) ? create.task.id : undefined,
  }
}

/** Returns the node and state of the slot's running task, or of `kept` if no task runs. */
function placeOf({ fit, leaving }: Classes, kept: Task): SlotState {
  const running = [...fit, ...leaving].find((task) => stateOf(task) === TaskState.RUNNING)
  return { nodeId: (running ?? kept).nodeId, running: running !== undefined }
}

function isIncoming({ tasks, isDirty }: SlotInput, kept: Task): boolean {
  return stateOf(kept) < TaskState.RUNNING && !isDirty(kept) && tasks.some((task) => task !== kept && isDirty(task))
}

/** Returns true if the old task may stop in favour of the task that stays. */
function mayRetire(old: Task, kept: Task, input: SlotInput): boolean {
  const standing = input.standingOf(old)
  if (standing === 'moving') return false
  // The old task keeps serving, unless it holds the only room on a node that works.
  if (hasProcess(old.status) && isBlockedByNode(kept, input.nodeOf(kept)))
    return !input.fitsElsewhere(kept) && input.fitsElsewhere(kept, old)
  if (stateOf(kept) >= (startsFirst(kept, input) ? TaskState.RUNNING : TaskState.READY)) return true
  // A rollback has returned to an earlier task. The failed one must go, even if that task is not ready.
  if (kept.status?.process !== undefined && newestFirst(old, kept) < 0 && stateOf(old) < TaskState.RUNNING) return true
  // The new server waits for the old one: on a file server, or with start-first if only the node has recognised it.
  if (isHeldBack(kept.status)) return true
  if (!isStuck(kept)) return false
  if (standing === 'stranded') return true
  return !(standing === 'anchored' && awaitsMove(old, kept, input)) && mayMakeRoom(old, kept, input)
}

/** An exclusive task waits for the old one on its node, even if the service has become start-first since. */
function startsFirst({ predecessor, exclusive }: Task, { startFirst, stop }: SlotInput): boolean {
  if (exclusive || stop !== undefined) return false
  return predecessor?.isMove === true ? predecessor.overlaps : startFirst
}

/** Returns true if the new task needs the data on another node, and it is not decided yet whether the data can move. */
function awaitsMove(old: Task, kept: Task, { nodeOf }: SlotInput): boolean {
  const node = nodeOf(old)
  return node !== undefined && kept.volumeNodeId !== '' && (isDrained(node) || !belongsOn(kept.spec, node))
}

/**
 * Returns true if the new task may find a place when the old one stops. Otherwise the old task must keep running,
 * because stopping it would leave the slot without a running task.
 */
function mayMakeRoom(old: Task, kept: Task, { startFirst, nodeOf, refusal }: SlotInput): boolean {
  // A move has created the new task for another node. Stopping the old task frees nothing there.
  if (kept.nodeId !== '' && kept.nodeId !== old.nodeId) return false
  const node = nodeOf(old)
  // The old task has no node either, or the user wants its node to become empty.
  if (node === undefined || isDrained(node) || awaitsReboot(old, node)) return true
  if (kept.volumeNodeId !== '' && kept.volumeNodeId !== old.nodeId) return false
  const remaining = refusal(kept, node, old)?.kind
  if (startFirst) return remaining === undefined && refusal(kept, node) !== undefined
  // With stop-first, the old tasks of several slots may have to stop before the first new one fits.
  return remaining !== 'unavailable' && remaining !== 'disk'
}

function decideStart(
  input: SlotInput,
  kept: Task,
): { readonly step: readonly StoreStep[]; readonly wakeAtMs: number | undefined } {
  if (kept.desiredState !== TaskState.READY || !mayStart(kept, input)) return { step: [], wakeAtMs: undefined }
  if (kept.startAfterMs > input.nowMs) return { step: [], wakeAtMs: kept.startAfterMs }
  const mayBeWithdrawn = isUnplaced(kept) && input.tasks.some((task) => mayReturn(task, input))
  if (mayBeWithdrawn) return { step: [], wakeAtMs: undefined }
  const inTheWay = startsFirst(kept, input)
    ? []
    : input.tasks.filter((task) => task !== kept && isInTheWay(task, input))
  if (inTheWay.length === 0) {
    const state = input.job ? TaskState.COMPLETE : TaskState.RUNNING
    return { step: [{ type: 'desire', taskId: kept.id, state }], wakeAtMs: undefined }
  }
  const waits = inTheWay.filter((task) => task.desiredState > TaskState.COMPLETE).map(waitsUntilMs)
  return { step: [], wakeAtMs: waits.length === inTheWay.length ? Math.max(...waits) : undefined }
}

function mayStart(task: Task, { stop, isDirty, isUpdatePaused }: SlotInput): boolean {
  if (stop !== undefined) return false
  // The spec has changed during a stop. The old program must not meet migrated data, so the update replaces it first.
  const awaitsUpdate = task.stop !== undefined && isDirty(task) && isUpdatePaused !== true
  return !awaitsUpdate
}

/** Returns true if the task still runs on a reachable node and the timeout for stopping it has not passed. */
function isInTheWay(task: Task, { nodeOf, standingOf, job, nowMs }: SlotInput): boolean {
  if (!mayRun(task) || isLost(nodeOf(task))) return false
  // An unhealthy node may never confirm the stop. Only a task that can still change data is worth the wait.
  if (task.desiredState > TaskState.COMPLETE && findBlockingCondition(nodeOf(task)) !== undefined) {
    const mayChangeData = job || (task.exclusive && standingOf(task) !== 'evicted')
    if (!mayChangeData) return false
  }
  return task.desiredState <= TaskState.COMPLETE || waitsUntilMs(task) > nowMs
}

/**
 * Returns when to stop waiting for a task that was told to stop. The time of that request is not stored, so the wait
 * counts from the task's last change.
 */
function waitsUntilMs(task: Task): number {
  return (task.meta?.updatedAtMs ?? 0) + OLD_TASK_WAIT_MS
}
