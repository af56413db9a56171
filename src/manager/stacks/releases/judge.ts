/** Judges the services that a release has changed, by their tasks and by their answers. */
import {
  FailureAction,
  NodeState,
  ReleaseOrigin,
  StepKind,
  StepState,
  TaskState,
  UpdateState,
} from '../../../../proto/gen/objects.ts'
import type {
  ReleaseService,
  ReleaseStep,
  Service,
  ServiceSpec,
  Task,
  TaskSpec,
} from '../../../../proto/gen/objects.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import { hasRoutes } from '../../http-services.ts'
import { isSameTask } from '../../orchestrator/same-spec.ts'
import { createdAtMs, hasCrashed, isDead, isLost, nsToMs, stateOf } from '../../orchestrator/task-life.ts'
import { DEFAULT_MONITOR_MS } from '../../orchestrator/update.ts'
import { isPaused } from '../../orchestrator/update-status.ts'
import { isWorse, MIN_REQUESTS, subtractAnswers, sumAnswers } from './answers.ts'
import { changedAtMs, describeCrash, findFailure, isSettled, observe } from './observe.ts'
import type { Failure, TaskCensus } from './observe.ts'
import { sortByNeeds } from './order.ts'
import { excusedUntilMs, isUnsteady, listHitServices, SERVER_START_MS } from './outages.ts'
import { hasEnded, isChange, isSameVersion, isWrite } from './records.ts'
import type { Run } from './run.ts'

/** The proxies report their counts every second, and a small site needs some seconds for enough requests. */
const WATCH_REQUESTS_MS = 10_000
/** Many applications end if another service does not answer yet, and rely on a restart. This gives them 15 s. */
export const CRASHES_AT_FIRST_START = 4

export interface ReleaseVerdict extends Failure {
  /** The service, if one is to blame. */
  readonly name: string
  /** Somebody has stopped the release, for example by removing a service. */
  readonly cancelled?: boolean
}

/** Returns a verdict if somebody else has changed or removed a service or a new network that the release is about. */
export function findInterference(run: Run): ReleaseVerdict | undefined {
  // During the first build, `stack rm` finds nothing else.
  if (run.content.created.some(({ kind, id }) => kind === 'network' && run.view.get('network', id) === undefined))
    return { name: '', error: 'its network was removed during the release', taskId: '', cancelled: true }
  for (const entry of run.content.services) {
    const { name, preStartOf } = entry
    if (isMissing(run, entry))
      return { name: '', error: `${name} was removed during the release`, taskId: '', cancelled: true }
    const step = findChange(run, name)
    const service = run.serviceOf(name)
    if (step === undefined || preStartOf !== '' || isSameVersion(expectedSpec(run, entry), service?.spec)) continue
    const failure = service && findRollbackCause(run, step, service)
    if (failure !== undefined) return { ...failure, name }
    const user = service?.changedBy === undefined ? '' : ` by ${service.changedBy}`
    return { name: '', error: `${name} was changed${user} during the release`, taskId: '', cancelled: true }
  }
  return undefined
}

const findChange = ({ release }: Run, name: string): ReleaseStep | undefined =>
  release.steps.find((step) => step.name === name && isChange(step))

const expectedSpec = (run: Run, { name, spec, before }: ReleaseService): ServiceSpec | undefined =>
  findChange(run, name)?.startedAtMs === 0 ? before : spec

/**
 * Returns true if somebody else has removed a service of the release. The release itself removes the finished jobs of
 * `pre_start`. A service that is not in the file may go: a renamed database even waits for that.
 */
export function isMissing(run: Run, entry: ReleaseService): boolean {
  if (entry.isLeftover) return false
  if (entry.preStartOf !== '' && findChange(run, entry.name)?.state !== StepState.RUNNING) return false
  return expectedSpec(run, entry) !== undefined && run.serviceOf(entry.name) === undefined
}

/** With `failure_action: rollback`, the orchestrator may have restored the service before the release saw the crash. */
export function findRollbackCause(run: Run, step: ReleaseStep, service: Service): Failure | undefined {
  const { updateStatus } = service
  if (step.startedAtMs === 0 || updateStatus === undefined || updateStatus.state < UpdateState.ROLLBACK_STARTED)
    return undefined
  const task =
    run.view.get('task', /task (\w+)$/.exec(updateStatus.message)?.[1] ?? '') ?? findCrashSince(run, service, step)
  if (task === undefined) return undefined
  return hasCrashed(task)
    ? describeCrash(service, task)
    : { error: `${step.name} cannot start: ${task.status?.error ?? ''}`, taskId: task.id }
}

function findCrashSince(run: Run, { id }: Service, { startedAtMs }: ReleaseStep) {
  return [...run.view.tasks({ serviceId: id })].find((task) => hasCrashed(task) && createdAtMs(task) >= startedAtMs)
}

/** Returns what the user wants to happen when a task of the service fails; undefined if the file does not say. */
export function failureActionOf(run: Run, name: string): FailureAction | undefined {
  const { spec, hasFailureAction } = run.entryOf(name)
  return hasFailureAction ? spec?.update?.failureAction : undefined
}

/** Returns why the new tasks of a step have failed, or undefined. @param ratio see `Patience` */
export function judgeStep(
  run: Run,
  step: ReleaseStep,
  observation: TaskCensus,
  ratio = observation.service.spec?.update?.maxFailureRatio ?? 0,
): Failure | undefined {
  const { service, slots } = observation
  const isCreated = run.entryOf(step.name).before === undefined
  const hasCompany = run.release.origin === ReleaseOrigin.SERVICES || run.release.steps.filter(isWrite).length > 1
  const graceUntilMs = failureActionOf(run, step.name) === undefined ? excusedUntilMs(run, step) : 0
  const failure = isCreated
    ? judgeStart(run, step, observation, hasCompany ? CRASHES_AT_FIRST_START : 1, graceUntilMs)
    : findFailure(run, observation, { sinceMs: step.startedAtMs, crashes: 1, ratio, graceUntilMs })
  if (failure !== undefined) return failure
  const isExcused = run.nowMs < graceUntilMs
  if (isExcused && slots.flat().some((task) => hasCrashed(task) && changedAtMs(task) >= step.startedAtMs))
    run.note(`the crashes of ${step.name} were not counted while a service that it needs had lost its node`)
  if (isPaused(service) && !isExcused) {
    const task = slots.flat().find((each) => each.status?.error)
    const error = `${step.name} cannot start: ${task?.status?.error ?? service.updateStatus?.message ?? ''}`
    return task && hasCrashed(task) ? describeCrash(service, task) : { error, taskId: task?.id ?? '' }
  }
  return judgeAnswers(run, step, observation)
}

/** Judges a new service or a job. Its crashes count only when what it may need has had the time to get ready. */
export function judgeStart(
  run: Run,
  step: ReleaseStep,
  census: TaskCensus,
  crashes: number,
  excusedMs = 0,
): Failure | undefined {
  const patience = { sinceMs: step.startedAtMs, crashes, graceUntilMs: excusedMs }
  const failure = findFailure(run, census, patience)
  if (failure === undefined || startsDatabase(run, step)) return failure
  const others = run.release.steps.filter((other) => isWrite(other) && other.name !== step.name)
  const graceUntilMs = Math.max(excusedMs, ...others.map((other) => readyAtMs(run, other, step)))
  return findFailure(run, census, { ...patience, graceUntilMs })
}

const startsDatabase = (run: Run, { name, watched }: ReleaseStep): boolean =>
  watched && findServiceDatabase(run.entryOf(name).spec?.task) !== undefined

/** Returns from when on `user` can rely on what the step starts; 0 if it hardly needs that. */
function readyAtMs(run: Run, step: ReleaseStep, user: ReleaseStep): number {
  const needsOf = (name: string) => findChange(run, name)?.needs ?? []
  if (step.kind !== StepKind.JOB) {
    const isServer =
      startsDatabase(run, step) || (step.watched && user.needs.some(({ service }) => service === step.name))
    return isServer ? step.startedAtMs + SERVER_START_MS : 0
  }
  // Neither may wait for the other for ever.
  if (user.kind === StepKind.JOB || !run.isMigration(step) || sortByNeeds([step.name], needsOf).includes(user.name))
    return 0
  return hasEnded(step) ? Math.max(0, ...[...run.view.tasks({ serviceId: step.serviceId })].map(changedAtMs)) : Infinity
}

function answersOf(run: Run, { name, startedAtMs }: ReleaseStep, { service, slots }: TaskCensus) {
  // A machine that shuts down refuses connections.
  const hasLostNode = (task: Task): boolean =>
    isLost(run.view.get('node', task.nodeId)) || (isDead(task) && !hasCrashed(task))
  const taskIds = new Set(slots.flat().flatMap((task) => (createdAtMs(task) >= startedAtMs ? task.id : [])))
  const countedIds = new Set(
    slots.flat().flatMap((task) => (taskIds.has(task.id) && !hasLostNode(task) ? task.id : [])),
  )
  const answers = [...run.context.usage.reports()].flatMap(([nodeId, report]) =>
    report.answers.flatMap((each) =>
      each.serviceId === service.id ? { ...each, key: `${nodeId} ${each.taskId}` } : [],
    ),
  )
  // The errors of a release that has just gone back must not excuse those of the next one.
  const isOld = (taskId: string): boolean => {
    const task = run.view.get('task', taskId)
    return !taskIds.has(taskId) && (task === undefined || isSameCode(task.spec, run.entryOf(name).before?.task))
  }
  const ofNew = answers.filter(({ taskId }) => taskIds.has(taskId))
  const sumOf = (some: typeof answers) =>
    sumAnswers(some.map((each) => subtractAnswers(each, run.memory.ignoredAnswers.get(each.key))))
  const fresh = sumOf(ofNew.filter(({ taskId }) => countedIds.has(taskId)))
  return {
    taskIds,
    ofNew,
    hasErrors: sumOf(ofNew).errors > 0,
    old: sumAnswers(answers.filter(({ taskId }) => isOld(taskId))),
    fresh,
  }
}

const isSameCode = (left: TaskSpec | undefined, right: TaskSpec | undefined): boolean =>
  right !== undefined &&
  isSameTask(left && { ...left, placement: right.placement, forceUpdate: right.forceUpdate }, right)

/** A new service has no earlier version that would answer better. */
const isJudgedByAnswers = (run: Run, { name }: ReleaseStep, service: Service): boolean =>
  run.entryOf(name).before !== undefined && hasRoutes(service, run.view)

function judgeAnswers(run: Run, step: ReleaseStep, observation: TaskCensus): Failure | undefined {
  if (!isJudgedByAnswers(run, step, observation.service)) return undefined
  const { old, fresh, taskIds, ofNew, hasErrors } = answersOf(run, step, observation)
  if (isUnsteady(run) && hasErrors) {
    for (const each of ofNew) run.memory.ignoredAnswers.set(each.key, each)
    run.memory.ignoredAtMs = run.nowMs
    run.note(`the server errors of ${step.name} were not counted while a node of the stack was silent`)
    return undefined
  }
  if (!isWorse(old, fresh) || hasLostDependency(run, step)) return undefined
  const before = old.requests === 0 ? '' : `; the old tasks did so for ${old.errors} of ${old.requests}`
  const error = `the new tasks of ${step.name} answered ${fresh.errors} of ${fresh.requests} requests with a server error${before}`
  const running = observation.slots.flat().find((task) => taskIds.has(task.id) && stateOf(task) === TaskState.RUNNING)
  return { error, taskId: running?.id ?? '' }
}

/** Returns true if a service that the step needs has lost a node during the release. The note remembers that. */
function hasLostDependency(run: Run, step: ReleaseStep): boolean {
  const note = `the server errors of ${step.name} were not judged, because a service that it needs has lost its node`
  if (listHitServices(run, step).length > 0) run.note(note)
  return run.release.notes.includes(note)
}

/** Returns true when all new tasks of the step have run for long enough. */
export function isProven(run: Run, step: ReleaseStep, observation: TaskCensus): boolean {
  const { service, slots } = observation
  const monitorNs = service.spec?.update?.monitorNs
  const byDefault = isJudgedByAnswers(run, step, service) ? WATCH_REQUESTS_MS : DEFAULT_MONITOR_MS
  const watchMs = monitorNs === undefined ? byDefault : nsToMs(monitorNs)
  // A new leader has not heard of the latest crashes and answers yet, and a silent node cannot tell of them.
  const isInformed =
    run.nowMs - Math.max(run.awakeSinceMs, run.memory.ignoredAtMs) >= Math.min(watchMs, WATCH_REQUESTS_MS)
  const hasLasted = (task: Task): boolean =>
    run.nowMs - changedAtMs(task) >= watchMs && run.view.get('node', task.nodeId)?.status?.state !== NodeState.UNKNOWN
  const running = slots.flat().filter((task) => stateOf(task) === TaskState.RUNNING)
  return isInformed && isSettled(observation) && running.every(hasLasted)
}

/** Says so if the requests were too few to judge the service by. */
export function noteFewRequests(run: Run, step: ReleaseStep, service: Service): void {
  if (!isJudgedByAnswers(run, step, service)) return
  if (answersOf(run, step, observe(run.view, service)).fresh.requests < MIN_REQUESTS)
    run.note(`${step.name} got too few requests to judge its answers, so only its health was checked`)
}
