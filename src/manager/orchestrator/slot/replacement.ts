/** Decides whether a slot needs a new task, and creates it. */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { isServer } from '../../../shared/service-spec/process.ts'
import { countKills, findPredecessor } from '../../task-rules/predecessor.ts'
import { hasHadItsRun, shouldRestart } from '../../task-rules/restart.ts'
import { hasAnnouncedShutdown } from '../../task-rules/shutdown.ts'
import {
  hasEndedWithNode,
  isDead,
  isLost,
  mayGetConnections,
  isUnplaced,
  shouldRun,
  stateOf,
} from '../../task-rules/task-life.ts'
import type { CreateStep, SlotInput } from './contract.ts'
import { isServing, mayReturn, type Roles } from './roles.ts'
import { isInTheWay } from './waits.ts'

/** Returns the task that must be replaced, or undefined if there is none or its replacement already exists. */
export function findCause({ isDirty }: SlotInput, { fit, leaving, failed, lost, unusable }: Roles): Task | undefined {
  const causes = [...failed, ...lost, ...unusable, ...leaving]
  const current = causes.find((task) => !isDirty(task))
  const [kept] = fit
  if (kept === undefined) return current ?? causes[0]
  // The outdated task still runs, but the task that was to replace it has failed.
  return isDirty(kept) ? current : undefined
}

/** Returns true if the restart policy lets a new task follow this one, or does not apply to it. */
export function mayReplace(task: Task, input: SlotInput): boolean {
  const { tasks, job, stop, nodeOf, standingOf, departureOf } = input
  if (task.runsAgain === true || (!isDead(task) && (stop !== undefined || task.stop !== undefined))) return true
  if (hasHadItsRun(task)) return false
  if (isDead(task)) return shouldRestart(task, tasks, job)
  const followsData = ['moving', 'without-data'].includes(standingOf(task))
  const isLeavingServer = departureOf(task) !== undefined && !isLost(nodeOf(task)) && isServer(task)
  return followsData || isLeavingServer || shouldRestart(task, tasks, job)
}

/**
 * Returns true if replacing the task would cost the service a serving replica, and nothing else paces that. A slot that
 * already has a second task has had its turn.
 */
export function needsTurn(task: Task, input: SlotInput): boolean {
  const { tasks, job, stop, standingOf, departureOf } = input
  if (job || stop !== undefined || !isServing(task, input) || tasks.filter(shouldRun).length > 1) return false
  const departure = departureOf(task)
  const standing = standingOf(task)
  // Volumes move by their own rules, and take their tasks along. They stay for a reboot.
  return departure !== undefined && (standing === 'free' || (standing === 'anchored' && departure === 'reboot'))
}

/**
 * Returns true if only its sockets can tell when the successor of a task that leaves is serving. Otherwise the next
 * replica would leave while that server still starts.
 */
export function needsSocketCount(task: Task, input: SlotInput): boolean {
  const mustLeave = isServing(task, input) && input.departureOf(task) !== undefined
  return mustLeave && !input.job && mayGetConnections(task) && task.readyPorts === undefined
}

interface Reasons {
  /** The task of the current spec whose end or departure has made the replacement necessary. */
  readonly cause?: Task | undefined
  readonly delayMs?: number
  /** See `Task.lost_nodes`. */
  readonly lostNodes?: number
}

/** Returns the step that creates a replacement. Its desired state is READY while it must wait. */
export function createReplacement(input: SlotInput, { cause, delayMs = 0, lostNodes = 0 }: Reasons = {}): CreateStep {
  const { tasks, nowMs, startFirst } = input
  const running = input.job ? TaskState.COMPLETE : TaskState.RUNNING
  const desiredState = delayMs > 0 || mustWait(input) ? TaskState.READY : running
  const made = input.make(desiredState, delayMs > 0 ? nowMs + delayMs : 0, lostNodes)
  // A series of tasks that keep failing has one deadline.
  const inheritedMs = cause !== undefined && stateOf(cause) !== TaskState.RUNNING ? cause.notServingSinceMs : undefined
  const awaitedSockets = cause && findSocketsAtShutdown(cause, input)
  const task = {
    ...made,
    notServingSinceMs: inheritedMs ?? nowMs,
    ...(awaitedSockets && { awaitedSockets }),
    ...(hasNoNode(input) && { hadNoNode: true }),
  }
  const replaced = findPredecessor(tasks)
  if (replaced === undefined) return { type: 'create', task }
  const predecessor = { ...replaced, overlaps: startFirst, ...(cause && countKills(cause)) }
  return { type: 'create', task: { ...task, predecessor } }
}

/** A node counts the sockets of its tasks before it shuts down. Their successors are serving when they have as many. */
function findSocketsAtShutdown(task: Task, { job, nodeOf }: SlotInput): number | undefined {
  const endsWithMachine = hasAnnouncedShutdown(nodeOf(task)) || hasEndedWithNode(task)
  return endsWithMachine && !job ? (task.status?.links?.sockets ?? task.awaitedSockets) : undefined
}

function mustWait(input: SlotInput): boolean {
  return input.tasks.some(
    (task) =>
      // The scheduler may place the replacement on the node that has just returned. It must not start there unasked.
      mayReturn(task, input) || needsSocketCount(task, input) || (!input.startFirst && isInTheWay(task, input)),
  )
}

/** Returns true if the slot has tasks that should run, and none of them is on a node that is up. */
function hasNoNode({ tasks, nodeOf }: SlotInput): boolean {
  const active = tasks.filter(shouldRun)
  return active.length > 0 && active.every((task) => isUnplaced(task) || isLost(nodeOf(task)))
}
