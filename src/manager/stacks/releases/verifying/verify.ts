/** Verifies the new tasks of the services that a release has changed: decides whether they have failed or work. */
import { FailureAction, NodeState, ReleaseOrigin, StepKind, TaskState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service } from '../../../../../proto/gen/objects.ts'
import type { ReleaseCause } from '../../../../shared/causes/releases.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { listRuns } from '../../../../shared/service-spec/process.ts'
import { hasCrashed, nsToMs, stateOf, findFailedRun } from '../../../task-rules/task-life.ts'
import { isPaused, DEFAULT_MONITOR_MS } from '../../../task-rules/update-status.ts'
import { changedAtMs, findFailure, isSettled, blameTask } from '../model/observe.ts'
import type { TaskCensus } from '../model/observe.ts'
import { sortByNeeds } from '../model/order.ts'
import { ignoreCrashesUntilMs, SERVER_START_MS } from './outages.ts'
import { hasEnded, isSameVersion, isWrite } from '../model/records.ts'
import { listRouted } from './route-reports.ts'
import type { Run } from '../run.ts'
import { verifyTraffic, awaitsEvidence, awaitsRoutes } from './traffic.ts'

/**
 * The default watch time for a stack with routes. The proxies report their counts every second, and a small site needs
 * several seconds to get enough requests.
 */
const WATCH_REQUESTS_MS = 10_000
/** Caps `monitor` for a service that is only restarted, because the release's timeout does not include that time. */
const MAX_RESTART_WATCH_MS = 60_000
/**
 * The number of crashes after which a starting service has failed. Many applications exit while another service is not
 * ready, and rely on being restarted. This gives them 15 s.
 */
export const CRASHES_AT_FIRST_START = 4
/** How long a service that was already crashing may go on with that, while the release repairs what it needs. */
const RECOVERY_MS = 10_000

/** Returns the service's `failure_action`, or undefined if the Compose file sets none. */
export function failureActionOf(run: Run, name: string): FailureAction | undefined {
  const { spec, hasFailureAction } = run.entryOf(name)
  return hasFailureAction ? spec?.update?.failureAction : undefined
}

/**
 * Returns why the new tasks of a step have failed, or undefined while they may succeed.
 *
 * @param ratio the share of the slots that may fail
 */
export function verifyStep(
  run: Run,
  step: ReleaseStep,
  census: TaskCensus,
  ratio = census.service.spec?.update?.maxFailureRatio ?? 0,
): ReleaseCause | undefined {
  const graceUntilMs = failureActionOf(run, step.name) === undefined ? ignoreCrashesUntilMs(run, step) : 0
  const cause = run.lacksWorkingVersion(step.name)
    ? verifyStart(run, step, census, mayChangeSeveralServices(run) ? CRASHES_AT_FIRST_START : 1, graceUntilMs)
    : findFailure(run, census, { sinceMs: step.startedAtMs, crashes: 1, ratio, graceUntilMs })
  if (cause !== undefined) return cause

  if (run.nowMs < graceUntilMs) noteExcusedCrashes(run, step, census)
  else if (isPaused(census.service)) return explainPause(step, census)
  return verifyTraffic(run, step, census)
}

/**
 * Returns whether the release may change more than one service. A recorded release always may, because Docker's client
 * changes services one at a time.
 */
function mayChangeSeveralServices({ release }: Run): boolean {
  return release.origin === ReleaseOrigin.SERVICES || release.steps.filter(isWrite).length > 1
}

function noteExcusedCrashes(run: Run, step: ReleaseStep, { slots }: TaskCensus): void {
  if (listRuns(slots.flat()).some((task) => hasCrashed(task) && changedAtMs(task) >= step.startedAtMs))
    run.note(`the crashes of ${step.name} were not counted while a service that it needs had lost its node`)
}

function explainPause(step: ReleaseStep, { service, slots }: TaskCensus): ReleaseCause {
  const task = listRuns(slots.flat()).find(({ status }) => status?.error)
  return task
    ? blameTask(service, findFailedRun(task) ?? task)
    : { code: 'update-paused', service: step.name, taskId: '' }
}

/**
 * Returns why a starting service or job has failed, or undefined while it may succeed. Crashes count only after its
 * possible dependencies have had time to become ready.
 * @param crashes the number of crashes after which a slot has failed
 * @param excusedMs crashes before this time do not count
 */
export function verifyStart(
  run: Run,
  step: ReleaseStep,
  census: TaskCensus,
  crashes: number,
  excusedMs = 0,
): ReleaseCause | undefined {
  const countsEarlierRestarts = crashes > 1 && run.entryOf(step.name).wasUnverified === true
  const graceUntilMs = Math.max(excusedMs, countsEarlierRestarts ? step.startedAtMs + RECOVERY_MS : 0)
  const isHopeless = countsEarlierRestarts && run.nowMs >= graceUntilMs && isOnlyBystander(run, step)
  const tolerance = { sinceMs: step.startedAtMs, crashes, graceUntilMs, countsEarlierRestarts, isHopeless }
  const cause = findFailure(run, census, tolerance)
  if (cause === undefined || startsDatabase(run, step)) return cause

  const others = run.release.steps.filter((other) => isWrite(other) && other.name !== step.name)
  const readyTimesMs = others.map((other) =>
    other.kind === StepKind.JOB ? migratedAtMs(run, other, step) : serverReadyAtMs(run, other, step),
  )
  return findFailure(run, census, { ...tolerance, graceUntilMs: Math.max(graceUntilMs, ...readyTimesMs) })
}

/**
 * Returns true if the release has made its changes, and none of them concerns this service, which was crashing before.
 * A release without changes is different: its user may have repaired something, and waits for the next restart.
 */
function isOnlyBystander(run: Run, step: ReleaseStep): boolean {
  const isChanged = ({ name }: ReleaseStep): boolean => {
    const { spec, before } = run.entryOf(name)
    return !isSameVersion(spec, before)
  }
  if (run.entryOf(step.name).wasCrashing !== true || isChanged(step)) return false
  const others = run.release.steps.filter((other) => isWrite(other) && other.name !== step.name)
  const mayRepair = (other: ReleaseStep): boolean =>
    !hasEnded(other) || run.isMigration(other) || serverReadyAtMs(run, other, step) > 0
  return others.some(isChanged) && !others.some(mayRepair)
}

function startsDatabase(run: Run, { name, watched }: ReleaseStep): boolean {
  return watched && findServiceDatabase(run.entryOf(name).spec?.task) !== undefined
}

/** Returns when the service that `server` starts should be ready, or 0 if `client` is not known to need it. */
function serverReadyAtMs(run: Run, server: ReleaseStep, client: ReleaseStep): number {
  const isDependency = server.watched && client.needs.some(({ service }) => service === server.name)
  return isDependency || startsDatabase(run, server) ? server.startedAtMs + SERVER_START_MS : 0
}

/** Returns when a migration ended, Infinity if it has not ended, or 0 if `client` cannot depend on the job. */
function migratedAtMs(run: Run, job: ReleaseStep, client: ReleaseStep): number {
  if (client.kind === StepKind.JOB || !run.isMigration(job)) return 0
  // Avoid a deadlock: if the job waits for the client, the client must not wait for the job.
  const neededByJob = sortByNeeds([job.name], (name) => run.changeOf(name)?.needs ?? [])
  if (neededByJob.includes(client.name)) return 0
  if (!hasEnded(job)) return Infinity
  if (job.startedAtMs === 0) return 0
  const tasks = [...run.view.tasks({ serviceId: job.serviceId })]
  return Math.max(0, ...tasks.map(changedAtMs))
}

/** Returns true when all new tasks of the step have run for long enough, and their traffic shows no open symptom. */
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
  // A new leader has not received the latest crashes and request counts yet, and a silent node cannot report them.
  const informedSinceMs = Math.max(run.awakeSinceMs, run.memory.ignoredAtMs)
  return run.nowMs - informedSinceMs >= Math.min(watchMs, WATCH_REQUESTS_MS)
}

function chooseWatchMs(run: Run, service: Service | undefined): number {
  const monitorNs = service?.spec?.update?.monitorNs
  if (monitorNs !== undefined) return nsToMs(monitorNs)
  return listRouted(run).length > 0 ? WATCH_REQUESTS_MS : DEFAULT_MONITOR_MS
}
