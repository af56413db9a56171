/** Gives each task of a slot that is meant to run exactly one role. The rest of the decision starts from these. */
import { TaskState, type Task } from '../../../../proto/gen/objects.ts'
import { hasHadLastRun } from '../../../shared/service-spec/process.ts'
import { hasAnnouncedShutdown, hasStaleStatus } from '../../task-rules/shutdown.ts'
import { canHalt } from '../../task-rules/stops.ts'
import {
  createdAtMs,
  isDead,
  isDrained,
  isLost,
  mayRun,
  newestFirst,
  shouldRun,
  stateOf,
} from '../../task-rules/task-life.ts'
import type { SlotInput } from './contract.ts'

/** Each list has its newest task first. */
export interface Roles {
  /** May stay. The first one is kept: a task of the current spec comes before an outdated one. */
  readonly fit: readonly Task[]
  /** Works, but must leave its node, alone or with its volumes. It keeps running until a successor takes over. */
  readonly leaving: readonly Task[]
  /** Has ended by itself. */
  readonly failed: readonly Task[]
  /** Is on a node that is down or removed, and is not tied to it by its data. */
  readonly lost: readonly Task[]
  /** Is terminated now: it has lost its volumes, needs a fresh container, or is old code that no update replaces. */
  readonly unusable: readonly Task[]
  /** Has failed during preparation, before its restart delay ended. It is replaced only after the delay. */
  readonly delayed: readonly Task[]
  /** Waits to replace a task that can stay after all, or that has finished its work meanwhile. */
  readonly needless: readonly Task[]
}

/** The roles that do not depend on the other tasks' roles. */
type OwnRole = Exclude<keyof Roles, 'needless'>

export function assignRoles(input: SlotInput): Roles {
  const roles: Record<OwnRole, Task[]> = { fit: [], leaving: [], failed: [], lost: [], unusable: [], delayed: [] }
  for (const task of input.tasks.filter(shouldRun).sort(newestFirst)) roles[chooseRole(task, input)].push(task)
  const rank = (task: Task): number => (input.isDirty(task) ? 1 : 0)
  roles.fit.sort((left, right) => rank(left) - rank(right))
  const needless = roles.fit.filter((task) => isNeedless(task, roles.fit, input) || wouldRepeat(task, input))
  return { ...roles, needless, fit: roles.fit.filter((task) => !needless.includes(task)) }
}

/** The first rule that applies decides. */
function chooseRole(task: Task, input: SlotInput): OwnRole {
  const { stop, nodeOf, standingOf, departureOf, needsFreshContainer, nowMs } = input
  if (isDead(task)) return task.startAfterMs > nowMs ? 'delayed' : 'failed'
  // If the task cannot outlive its process, its replacement waits for the start instead.
  if (stop?.isDue === true && !canHalt(task) && task.desiredState > TaskState.READY) return 'unusable'
  if (task.nodeId === '') return 'fit'
  const node = nodeOf(task)
  const standing = standingOf(task)
  if (standing === 'without-data') return 'unusable'
  if (standing === 'moving' || standing === 'stranded') return 'leaving'
  if (isLost(node) && isSuperseded(task, input)) return 'lost'
  // A stopped replica does not need its node to be up, and would lose its files on another one.
  if (stop !== undefined && node !== undefined && !isDrained(node)) return 'fit'
  if (isLost(node) && input.awaitsNode?.(task) === true) return 'fit'
  // The replacement of an anchored task could run only on the same node, which may only be cut off.
  if (isLost(node) && standing !== 'anchored') return 'lost'
  if (needsFreshContainer?.(task) === true) return 'unusable'
  // It would wait for ever, because it may not start, and no update replaces it.
  if (stop === undefined && input.isUpdatePaused === true && input.isOldCode?.(task) === true) return 'unusable'
  return departureOf(task) === undefined ? 'fit' : 'leaving'
}

/** An optional move replaces a task that is fit, so its new task is never needless. */
function isNeedless({ desiredState, predecessor }: Task, fit: readonly Task[], input: SlotInput): boolean {
  if (desiredState !== TaskState.READY || predecessor === undefined || predecessor.isOptionalMove) return false
  return fit.some((task) => task.id === predecessor.taskId && !input.isDirty(task) && !isSuperseded(task, input))
}

/** Returns true if the task waits to replace one of the current spec, which has finished since. */
function wouldRepeat(task: Task, { tasks, isDirty }: SlotInput): boolean {
  if (task.desiredState !== TaskState.READY || task.stop !== undefined) return false
  const old = tasks.find(({ id }) => id === task.predecessor?.taskId)
  if (old === undefined || !hasHadLastRun(old) || old.runsAgain === true || isDirty(old)) return false
  return createdAtMs(task) < (old.status?.appliedAtMs ?? 0)
}

/**
 * Returns true if the task's replacement has been placed on another node. That is final, because the placement may have
 * given the slot other volumes, and used up a permission to leave the old ones.
 */
function isSuperseded(task: Task, { tasks, standingOf }: SlotInput): boolean {
  const replacements = tasks.filter((each) => each.predecessor?.taskId === task.id && shouldRun(each) && mayRun(each))
  return replacements.some((each) => each.nodeId !== task.nodeId && standingOf(each) !== 'without-data')
}

/** Returns true if the task gets traffic, and has not been withdrawn, halted or terminated. */
export function isServing(task: Task, { nodeOf }: Pick<SlotInput, 'nodeOf'>): boolean {
  const node = nodeOf(task)
  if (isLost(node) || hasAnnouncedShutdown(node) || hasStaleStatus(task, node)) return false
  return stateOf(task) === TaskState.RUNNING && shouldRun(task) && task.stop === undefined
}

/** Returns true if the task is on a node that is down, and would simply continue if that node returned. */
export function mayReturn(task: Task, { nodeOf, isDirty, standingOf }: SlotInput): boolean {
  const node = nodeOf(task)
  if (node === undefined || !isLost(node) || isDrained(node)) return false
  const keepsVolumes = ['free', 'anchored'].includes(standingOf(task))
  return keepsVolumes && shouldRun(task) && mayRun(task) && !isDirty(task)
}
