/** Tells from the tasks of a service how far its update or its run has come, and whether it has failed. Pure. */
import {
  NodeAvailability,
  NodeState,
  TaskState,
  type Node,
  type Service,
  type Task,
} from '../../../../proto/gen/objects.ts'
import { nameOf } from '../../../shared/access/index.ts'
import { CONDITIONS, findBlockingCondition } from '../../../shared/causes/conditions.ts'
import type { ReleaseCause } from '../../../shared/causes/releases.ts'
import { findTaskError, formatTaskError, toPublicError } from '../../../shared/causes/task-sentences.ts'
import { findTaskCause } from '../../../shared/causes/tasks.ts'
import { isHeldBack } from '../../../shared/service-spec/databases.ts'
import { shorten } from '../../history/changes.ts'
import { isTaskDirty } from '../../task-rules/dirty.ts'
import { eligibility } from '../../task-rules/eligibility.ts'
import { countKeptTasks } from '../../task-rules/history-limit.ts'
import { shouldRestart } from '../../task-rules/restart.ts'
import {
  createdAtMs,
  hasCrashed,
  hasDoneItsWork,
  isDead,
  isDrained,
  isLost,
  isUnplaced,
} from '../../task-rules/task-life.ts'
import { isWanted, mayRun, newestFirst, stateOf } from '../../task-rules/task-life.ts'
import { belongsOn, takesTasks } from '../../placement/index.ts'
import { effectiveMode } from '../../service-state.ts'
import type { ReadView } from '../../store/index.ts'
import { findService, listReleases } from './records.ts'

/** A task without a node may wait for an old task that holds the resources, for as long as a stop can take. */
const UNPLACED_LIMIT_MS = 70_000
/** For a task without a health check whose port stays closed. Large Java applications need two minutes. */
const CLOSED_PORT_LIMIT_MS = 180_000
const MAX_ERROR_LENGTH = 400

export interface TaskCensus {
  readonly service: Service
  /** Number of slots, or of nodes for a global service. */
  readonly wanted: number
  /** Slots whose task has the current spec and runs, or has done its work. For a job, only the latter. */
  readonly ready: number
  /** The same with tasks that are not healthy yet. */
  readonly started: number
  readonly completed: number
  /** Tasks of another spec that still get requests. */
  readonly outdated: number
  /** The tasks of the current spec or run, by slot, newest first. */
  readonly slots: readonly (readonly Task[])[]
}

/** Counts the tasks of a service by their spec and state. */
export function observe(view: ReadView, service: Service): TaskCensus {
  const tasks = listCountedTasks(view, service)
  const isCurrent = createCurrentCheck(view, service)
  const bySlot = Map.groupBy(tasks.filter(isCurrent), ({ slot, nodeId }) => slot || nodeId)
  const slots = [...bySlot.values()].map((slot) => slot.toSorted(newestFirst))

  const hasLostNode = (task: Task): boolean => task.nodeId !== '' && isLost(view.get('node', task.nodeId))
  const isActiveIn = (task: Task, state: TaskState): boolean =>
    stateOf(task) === state && isWanted(task) && !hasLostNode(task)
  const isReady = (task: Task): boolean => hasDoneItsWork(task) || isActiveIn(task, TaskState.RUNNING)
  const hasStarted = (task: Task): boolean => isReady(task) || isActiveIn(task, TaskState.STARTING)
  const isOutdated = (task: Task): boolean =>
    !isDead(task) && task.desiredState <= TaskState.COMPLETE && !isCurrent(task) && !hasLostNode(task)
  const countSlots = (matches: (task: Task) => boolean): number => slots.filter((slot) => slot.some(matches)).length

  const isJob = service.jobStatus !== undefined
  return {
    service,
    wanted: countWanted(view, service),
    ready: countSlots(isJob ? hasDoneItsWork : isReady),
    started: countSlots(hasStarted),
    completed: countSlots(hasDoneItsWork),
    outdated: isJob ? 0 : tasks.filter(isOutdated).length,
    slots,
  }
}

/** Leaves out the slots that are being removed, and the nodes on which a global service is not updated. */
function listCountedTasks(view: ReadView, service: Service): readonly Task[] {
  const tasks = [...view.tasks({ serviceId: service.id })].filter(
    ({ desiredState }) => desiredState !== TaskState.REMOVE,
  )
  const isGlobal = effectiveMode(service)?.$case.startsWith('global') === true
  return isGlobal ? tasks.filter(({ nodeId }) => getsGlobalTask(service, view.get('node', nodeId))) : tasks
}

/** Comparing specs is slow, and the tasks of one version and state on one node have the same answer. */
function createCurrentCheck(view: ReadView, service: Service): (task: Task) => boolean {
  const { jobStatus } = service
  if (jobStatus !== undefined) return (task) => (task.jobIteration ?? 0) === jobStatus.iteration
  const known = new Map<string, boolean>()
  return (task) => {
    const key = [task.specVersion, task.nodeId, task.endpoint?.routed, stateOf(task), isHeldBack(task.status)].join()
    const isCurrent = known.get(key) ?? !isTaskDirty(service, task, view.get('node', task.nodeId))
    known.set(key, isCurrent)
    return isCurrent
  }
}

function countWanted(view: ReadView, service: Service): number {
  const mode = effectiveMode(service)
  if (mode?.$case === 'replicated') return mode.value.replicas
  if (mode?.$case === 'replicatedJob') return mode.value.totalCompletions
  const nodes = [...view.list('node')]
  const count = nodes.filter((node) => getsGlobalTask(service, node)).length
  // Unhealthy nodes are updated later. But without any new task, nothing shows that the release works.
  const awaitsHealth = (node: Node): boolean => takesTasks(node) && eligibility(service, node) === 'keeps'
  return count === 0 && nodes.some(awaitsHealth) ? 1 : count
}

/** The orchestrator does not update a global service on a paused node. It does on a silent one, unless that goes down. */
function getsGlobalTask(service: Service, node: Node | undefined): boolean {
  const isSilent = node?.status?.state === NodeState.UNKNOWN && node.spec?.availability === NodeAvailability.ACTIVE
  return eligibility(service, node) === (isSilent ? 'keeps' : 'takes')
}

export const isSettled = ({ ready, wanted, outdated }: TaskCensus): boolean => ready >= wanted && outdated === 0

/** Returns when the task entered its state, by the store's clock. */
export const changedAtMs = (task: Task): number => task.status?.appliedAtMs || createdAtMs(task)

export interface Tolerance {
  /** Earlier crashes do not count. */
  readonly sinceMs: number
  /** A slot has failed after this many crashes. */
  readonly crashes: number
  /** The share of the slots that may fail. Default: none. */
  readonly ratio?: number
  /** Until this time, a program that has started may crash, if its restart policy starts it again. */
  readonly graceUntilMs?: number
}

export interface Circumstances {
  readonly view: ReadView
  /** By the store's clock. */
  readonly nowMs: number
  /** Since then, this leader has followed the cluster without a pause. What happened before may not be reported yet. */
  readonly awakeSinceMs: number
}

/** Returns why the service will not get its tasks running, or undefined while it may. */
export function findFailure(
  circumstances: Circumstances,
  census: TaskCensus,
  tolerance: Tolerance,
): ReleaseCause | undefined {
  const { service, slots, wanted } = census
  const failures = slots.flatMap((slot) => {
    if (slot.some(hasDoneItsWork)) return []
    const task =
      findLastCrash(circumstances.view, service, slot, tolerance) ?? findStuckTask(circumstances, slot, tolerance)
    return task ? blameTask(service, task) : []
  })
  return failures.length > (tolerance.ratio ?? 0) * Math.max(1, wanted) ? failures[0] : undefined
}

/** Returns the task with which a slot has used up its attempts. @param slot its tasks, newest first */
function findLastCrash(
  view: ReadView,
  service: Service,
  slot: readonly Task[],
  tolerance: Tolerance,
): Task | undefined {
  const ended = slot.filter((task) => hasCrashed(task) && changedAtMs(task) >= tolerance.sinceMs)
  const crashes = ended.filter((task) => changedAtMs(task) >= (tolerance.graceUntilMs ?? 0))
  // The reaper keeps only so many tasks, and one of them is the next attempt.
  const kept = countKeptTasks(view, service)
  const limit = kept < 0 ? tolerance.crashes : Math.max(1, Math.min(tolerance.crashes, kept - 1))
  if (crashes.length >= limit) return crashes[0]
  const [newest] = slot
  const isFinal =
    newest !== undefined && isDead(newest) && !shouldRestart(newest, slot, service.jobStatus !== undefined)
  return ended.find((task) => stateOf(task) === TaskState.REJECTED) ?? (isFinal ? newest : undefined)
}

/** Returns the newest task of a slot if it has waited too long for a node, or for its port. */
function findStuckTask(
  { view, nowMs, awakeSinceMs }: Circumstances,
  [task]: readonly Task[],
  { sinceMs }: Tolerance,
): Task | undefined {
  const cause = findTaskCause(task?.status)
  if (task === undefined || cause === undefined || cause.code === 'node-fault' || !isWanted(task)) return undefined
  const waitedMs = nowMs - Math.max(sinceMs, awakeSinceMs, changedAtMs(task))
  if (stateOf(task) === TaskState.STARTING) return waitedMs > CLOSED_PORT_LIMIT_MS ? task : undefined
  if (!isUnplaced(task) || waitedMs <= UNPLACED_LIMIT_MS) return undefined
  const fitsNowhere = cause.code === 'no-suitable-node' && !awaitsNode(view, task)
  // Only scaling down ends the wait for another replica.
  const isSurplus = cause.code === 'database-in-use' && cause.holder === 'replica'
  return fitsNowhere || isSurplus ? task : undefined
}

/** A lost node is no failure of a release: the task may find room when it returns. */
const awaitsNode = (view: ReadView, { spec }: Task): boolean =>
  [...view.list('node')].some(
    (node) => node.status?.state !== NodeState.READY && !isDrained(node) && belongsOn(spec, node),
  )

/** Returns the cause for a release that fails because this task has ended or cannot start. */
export function blameTask(service: Service, task: Task): ReleaseCause {
  const facts = { service: nameOf(service), taskId: task.id }
  const isJob = service.jobStatus !== undefined
  const state = stateOf(task)
  if (state === TaskState.COMPLETE) return { code: 'task-ended', ...facts }
  const found = findTaskError(task.status)
  if (found === undefined) return { code: isJob ? 'job-interrupted' : 'task-interrupted', ...facts }
  const error = { ...found, error: shorten(found.error, MAX_ERROR_LENGTH) }
  if (state !== TaskState.FAILED) return { code: 'cannot-start', ...facts, task: error }
  return { code: isJob ? 'job-failed' : 'task-failed', ...facts, task: error }
}

/**
 * Returns a task of the service that may have processes, on a node that is not down. One that waits for its restart delay
 * has none.
 *
 * @param alsoLost also search the nodes that are down, which may only be cut off
 */
export function findLiveTask(view: ReadView, serviceId: string, alsoLost: boolean): Task | undefined {
  // A step without a service has this id, and so have the attachments of all containers.
  if (serviceId === '') return undefined
  return [...view.tasks({ serviceId })].find(
    (task) =>
      mayRun(task) && task.desiredState !== TaskState.READY && (alsoLost || !isLost(view.get('node', task.nodeId))),
  )
}

/** Returns a task of the job that may have processes, also if its service or its whole stack was removed since. */
export function findEarlierRun(view: ReadView, stack: string, name: string): Task | undefined {
  const steps = listReleases(view, stack).flatMap((release) => release.steps.filter((step) => step.name === name))
  const ids = new Set([findService(view, stack, name)?.id ?? '', ...steps.map(({ serviceId }) => serviceId)])
  return [...ids].map((id) => findLiveTask(view, id, true)).find((task) => task !== undefined)
}

/** Returns what the service is waiting for. Viewers read it too. */
export function formatProgress(view: ReadView, { service, ready, wanted, slots }: TaskCensus): string {
  const counted = `${Math.min(ready, wanted)} of ${wanted} tasks ${service.jobStatus ? 'have completed' : 'run'}`
  const tasks = slots.flatMap(([newest]) => newest ?? [])
  const lost = tasks.find((task) => mayRun(task) && isLost(view.get('node', task.nodeId)))
  if (lost !== undefined) return `${counted}; ${formatLostNode(view, lost)}`
  for (const { nodeId } of tasks.filter(mayRun)) {
    const node = view.get('node', nodeId)
    const condition = findBlockingCondition(node)
    if (condition)
      return `${counted}; the node ${shorten(node?.description?.hostname ?? nodeId)} ${CONDITIONS[condition.kind].text}`
  }
  const [error] = tasks.flatMap(({ status }) => findTaskError(status) ?? [])
  if (error === undefined) return counted
  return `${counted}; ${shorten(formatTaskError(toPublicError(error)), MAX_ERROR_LENGTH)}`
}

export function formatLostNode(view: ReadView, { nodeId }: Task): string {
  const hostname = shorten(view.get('node', nodeId)?.description?.hostname ?? nodeId)
  return `a task may still run on the node ${hostname}, which is down; start the node, or remove it`
}
