/** Judges the new tasks of the services that a release has changed: whether they have failed, or have proven themselves. */
import { FailureAction, NodeState, ReleaseOrigin, StepKind, TaskState } from '../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service } from '../../../../proto/gen/objects.ts'
import type { ReleaseCause } from '../../../shared/causes/releases.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import { hasCrashed, nsToMs, stateOf } from '../../task-rules/task-life.ts'
import { isPaused, DEFAULT_MONITOR_MS } from '../../task-rules/update-status.ts'
import { changedAtMs, findFailure, isSettled, blameTask } from './observe.ts'
import type { TaskCensus } from './observe.ts'
import { sortByNeeds } from './order.ts'
import { excusedUntilMs, SERVER_START_MS } from './outages.ts'
import { hasEnded, isWrite } from './records.ts'
import { listRouted } from './route-reports.ts'
import type { Run } from './run.ts'
import { judgeTraffic, awaitsEvidence, awaitsRoutes } from './traffic.ts'

/** The proxies report their counts every second, and a small site needs some seconds for enough requests. */
const WATCH_REQUESTS_MS = 10_000
/** The timeout of a release does not allow for the `monitor` of a service that it only restarts. */
const MAX_RESTART_WATCH_MS = 60_000
/** Many applications end if another service does not answer yet, and rely on a restart. This gives them 15 s. */
export const CRASHES_AT_FIRST_START = 4

/** Returns what the user wants to happen when a task of the service fails; undefined if the file does not say. */
export function failureActionOf(run: Run, name: string): FailureAction | undefined {
  const { spec, hasFailureAction } = run.entryOf(name)
  return hasFailureAction ? spec?.update?.failureAction : undefined
}

/**
 * Returns why the new tasks of a step have failed, or undefined while they may succeed.
 *
 * @param ratio the share of the slots that may fail
 */
export function judgeStep(
  run: Run,
  step: ReleaseStep,
  census: TaskCensus,
  ratio = census.service.spec?.update?.maxFailureRatio ?? 0,
): ReleaseCause | undefined {
  const graceUntilMs = failureActionOf(run, step.name) === undefined ? excusedUntilMs(run, step) : 0
  const cause = run.creates(step.name)
    ? judgeStart(run, step, census, mayChangeSeveralServices(run) ? CRASHES_AT_FIRST_START : 1, graceUntilMs)
    : findFailure(run, census, { sinceMs: step.startedAtMs, crashes: 1, ratio, graceUntilMs })
  if (cause !== undefined) return cause

  if (run.nowMs < graceUntilMs) noteExcusedCrashes(run, step, census)
  else if (isPaused(census.service)) return explainPause(step, census)
  return judgeTraffic(run, step, census)
}

/** The stock client changes the services one by one, so more may follow. */
function mayChangeSeveralServices({ release }: Run): boolean {
  return release.origin === ReleaseOrigin.SERVICES || release.steps.filter(isWrite).length > 1
}

function noteExcusedCrashes(run: Run, step: ReleaseStep, { slots }: TaskCensus): void {
  if (slots.flat().some((task) => hasCrashed(task) && changedAtMs(task) >= step.startedAtMs))
    run.note(`the crashes of ${step.name} were not counted while a service that it needs had lost its node`)
}

function explainPause(step: ReleaseStep, { service, slots }: TaskCensus): ReleaseCause {
  const task = slots.flat().find(({ status }) => status?.error)
  return task ? blameTask(service, task) : { code: 'update-paused', service: step.name, taskId: '' }
}

/**
 * Judges a new service or a job. Its crashes count only when what it may need has had the time to get ready.
 *
 * @param crashes a slot has failed after this many
 * @param excusedMs until this time, no crash counts
 */
export function judgeStart(
  run: Run,
  step: ReleaseStep,
  census: TaskCensus,
  crashes: number,
  excusedMs = 0,
): ReleaseCause | undefined {
  const tolerance = { sinceMs: step.startedAtMs, crashes, graceUntilMs: excusedMs }
  const cause = findFailure(run, census, tolerance)
  if (cause === undefined || startsDatabase(run, step)) return cause

  const others = run.release.steps.filter((other) => isWrite(other) && other.name !== step.name)
  const readyTimesMs = others.map((other) =>
    other.kind === StepKind.JOB ? migratedAtMs(run, other, step) : serverReadyAtMs(run, other, step),
  )
  return findFailure(run, census, { ...tolerance, graceUntilMs: Math.max(excusedMs, ...readyTimesMs) })
}

function startsDatabase(run: Run, { name, watched }: ReleaseStep): boolean {
  return watched && findServiceDatabase(run.entryOf(name).spec?.task) !== undefined
}

/** Returns from when on `client` can rely on the service that `server` starts; 0 if it is not known to need it. */
function serverReadyAtMs(run: Run, server: ReleaseStep, client: ReleaseStep): number {
  const isDependency = server.watched && client.needs.some(({ service }) => service === server.name)
  return isDependency || startsDatabase(run, server) ? server.startedAtMs + SERVER_START_MS : 0
}

/** Returns when a migration has ended; Infinity until then, and 0 if `client` cannot need the job. */
function migratedAtMs(run: Run, job: ReleaseStep, client: ReleaseStep): number {
  if (client.kind === StepKind.JOB || !run.isMigration(job)) return 0
  // Neither may wait for the other for ever.
  const neededByJob = sortByNeeds([job.name], (name) => run.changeOf(name)?.needs ?? [])
  if (neededByJob.includes(client.name)) return 0
  if (!hasEnded(job)) return Infinity
  const tasks = [...run.view.tasks({ serviceId: job.serviceId })]
  return Math.max(0, ...tasks.map(changedAtMs))
}

/** Returns true when all new tasks of the step have run for long enough, and their requests leave no doubt. */
export function isProven(run: Run, step: ReleaseStep, census: TaskCensus): boolean {
  if (!isSettled(census) || !isWatchOver(run, step, census.service)) return false
  const watchMs = chooseWatchMs(run, census.service)
  const running = census.slots.flat().filter((task) => stateOf(task) === TaskState.RUNNING)
  if (running.some(({ nodeId }) => run.view.get('node', nodeId)?.status?.state === NodeState.UNKNOWN)) return false
  return running.every((task) => run.nowMs - changedAtMs(task) >= watchMs) && !awaitsEvidence(run, step, census)
}

/** Returns true when all tasks of a service have run for long enough on restored data. */
export function hasSurvivedRestart(run: Run, census: TaskCensus): boolean {
  const monitorNs = census.service.spec?.update?.monitorNs
  const watchMs = monitorNs === undefined ? DEFAULT_MONITOR_MS : Math.min(nsToMs(monitorNs), MAX_RESTART_WATCH_MS)
  const running = census.slots.flat().filter((task) => stateOf(task) === TaskState.RUNNING)
  return isSettled(census) && running.every((task) => run.nowMs - changedAtMs(task) >= watchMs)
}

/** Returns true when this leader has observed the step and its routes for long enough. */
export function isWatchOver(run: Run, step: ReleaseStep, service: Service | undefined): boolean {
  const watchMs = chooseWatchMs(run, service)
  if (awaitsRoutes(run, step, watchMs)) return false
  // A new leader has not heard of the latest crashes and answers yet, and a silent node cannot tell of them.
  const informedSinceMs = Math.max(run.awakeSinceMs, run.memory.ignoredAtMs)
  return run.nowMs - informedSinceMs >= Math.min(watchMs, WATCH_REQUESTS_MS)
}

function chooseWatchMs(run: Run, service: Service | undefined): number {
  const monitorNs = service?.spec?.update?.monitorNs
  if (monitorNs !== undefined) return nsToMs(monitorNs)
  return listRouted(run).length > 0 ? WATCH_REQUESTS_MS : DEFAULT_MONITOR_MS
}
