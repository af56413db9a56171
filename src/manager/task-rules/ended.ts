/** Finds the replicas that have ended, and decides what starts them again. Pure. See docs/design/replicas.md. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { hasHadLastRun, isFinished, isServer } from '../../shared/service-spec/process.ts'
import { toSlotKey } from '../../shared/service-spec/stops.ts'
import { effectiveMode } from '../facts/service-state.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { eligibility } from './eligibility.ts'
import { staysFinished, withFileRules, withFurtherRuns, withRepeat } from './exit-marks.ts'
import { shouldRestart } from './restart.ts'
import { findRevivable, maybeRevive } from './revival.ts'
import { isSameTask } from './same-spec.ts'
import { mayFinish } from './servers.ts'
import { isDead, mayRun, newestFirst, shouldRun, stateOf } from './task-life.ts'

export interface ReplicaState {
  /** The task that is meant to run, or else the slot's last one. */
  readonly task: Task
  /** The task has ended, and gets no replacement. */
  readonly hasEnded: boolean
  /** The task before it, if its node could not start that. */
  readonly rejected: Task | undefined
}

/** @param slot the tasks of one slot that are not being removed, in any order */
export function toReplica(slot: readonly Task[]): ReplicaState | undefined {
  const tasks = slot.toSorted(newestFirst)
  const task = tasks.find(shouldRun) ?? findRevivable(tasks) ?? tasks[0]
  if (task === undefined) return undefined
  const previous = tasks[tasks.indexOf(task) + 1]
  const isRetry = previous?.specVersion === task.specVersion && stateOf(task) < TaskState.READY
  const rejected = isRetry && stateOf(previous) === TaskState.REJECTED ? previous : undefined
  return { task, hasEnded: isDead(task) && !shouldRestart(task, tasks), rejected }
}

/** A job has none. */
export function listReplicas(
  view: ReadView,
  service: Service,
  tasks = view.tasks({ serviceId: service.id }),
): readonly ReplicaState[] {
  if (service.jobStatus !== undefined) return []
  const isGlobal = effectiveMode(service)?.$case === 'global'
  const hasSlot = (task: Task): boolean => {
    if (!isGlobal) return task.desiredState !== TaskState.REMOVE
    const fate = eligibility(service, view.get('node', task.nodeId))
    return fate === 'takes' || (fate === 'keeps' && (task.isRevivable === true || mayRun(task)))
  }
  return [...Map.groupBy([...tasks].filter(hasSlot), toSlotKey).values()].flatMap((slot) => toReplica(slot) ?? [])
}

export const isFinishedReplica = (replica: ReplicaState | undefined): boolean =>
  replica?.hasEnded === true && hasHadLastRun(replica.task)

const areFinished = (replicas: readonly ReplicaState[]): boolean =>
  replicas.length > 0 && replicas.every(isFinishedReplica)

/** Returns true if the service is no server, and all of its replicas have exited with 0, or failed to repeat that. */
export const hasFinished = (view: ReadView, service: Service): boolean =>
  staysFinished(service) || areFinished(listReplicas(view, service))

/** Returns the last task of each replica that has ended, and that its restart policy leaves down. */
export const listEndedTasks = (view: ReadView, service: Service): readonly Task[] =>
  listReplicas(view, service).flatMap(({ task, hasEnded }) => (hasEnded ? task : []))

/** Returns those of `listEndedTasks` that were meant to keep running. */
export const listEndedServers = (view: ReadView, service: Service): readonly Task[] =>
  listEndedTasks(view, service).filter((task) => isServer(task) && !isFinished(task))

export const hasEndedReplicas = (view: ReadView, service: Service): boolean =>
  staysFinished(service) || listEndedTasks(view, service).length > 0

/**
 * Returns true if the service has finished, and was deployed by version 0.5.0 or by Docker's client. Both run it only
 * once, so it may not be safe to repeat.
 */
export function needsConsentToRepeat(view: ReadView, service: Service): boolean {
  return service.followsFile !== true && hasFinishedReplicas(view, service)
}

const hasFinishedReplicas = (view: ReadView, service: Service): boolean =>
  staysFinished(service) || listReplicas(view, service).some(isFinishedReplica)

/** Returns the service as it must be stored when a user starts its ended replicas. Call it before they change. */
export function withStart(view: ReadView, service: Service): Service {
  if (!hasFinishedReplicas(view, service)) return service
  const consented = needsConsentToRepeat(view, service) ? withFileRules(service) : service
  return withRepeat(withFurtherRuns(consented))
}

/** Lets the replica of a task that has ended run again, in the same container if possible. */
export function runAgain(view: WriteView, task: Task): void {
  const isRevived = maybeRevive(view, task)
  if (!isRevived) view.update('task', { ...task, runsAgain: true })
}

/** Returns a changed service. If it stays finished, other tasks or another number of them end that, but no move. */
export function afterChange(view: ReadView, before: Service, next: Service): Service {
  if (!staysFinished(before)) return next
  const [old, changed] = [before, next].map(({ spec }) => spec?.task && { ...spec.task, placement: undefined })
  const isSame = isSameTask(old, changed) && isDeepStrictEqual(before.spec?.mode, next.spec?.mode)
  return isSame && mayFinish(view, next) ? next : withFurtherRuns(next)
}

/** Returns a service that had finished, and that a rollback has given an earlier spec. That spec must not run. */
export function afterRollback(view: ReadView, restored: Service): Service {
  return mayFinish(view, restored) ? { ...restored, staysFinished: true } : restored
}

/** Returns true if the service had finished before it got its current spec. */
export function hadFinishedBefore(view: ReadView, service: Service): boolean {
  const earlier = [...view.tasks({ serviceId: service.id })].filter((task) => task.specVersion !== service.specVersion)
  return areFinished(listReplicas(view, service, earlier))
}
