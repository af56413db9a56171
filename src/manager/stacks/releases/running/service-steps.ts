/** The steps that run a job, update or remove a service, and watch the new tasks. */
import {
  FailureAction,
  ReleaseOrigin,
  StepKind,
  StepState,
  UpdateState,
  ProcessPhase,
} from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, Task } from '../../../../../proto/gen/objects.ts'
import { EssaimError } from '../../../../shared/base/errors.ts'
import { type ReleaseCause, formatPublicCause } from '../../../../shared/causes/releases.ts'
import { isPaused, updateStarted } from '../../../task-rules/update-status.ts'
import { listWaiting } from '../../../volumes/index.ts'
import { holdUntilStart } from './data-steps.ts'
import { failureActionOf, isProven, isWatchOver } from '../verifying/verify.ts'
import { verifyStart, verifyStep } from '../verifying/verify.ts'
import { askForConfirmation, listUnconfirmed } from '../verifying/life-checks.ts'
import { findEarlierRun, findLiveTask, isSettled, observe, type TaskCensus } from '../model/observe.ts'
import { lacksDependency } from '../verifying/outages.ts'
import { verifyPages } from '../verifying/pages.ts'
import { notePause } from './pauses.ts'
import { awaitPoints } from './point-steps.ts'
import { startWhenReady, phaseOf } from './readiness.ts'
import { hasEnded, isSameVersion, listReleases } from '../model/records.ts'
import { findStepWithoutTasks } from '../verifying/route-reports.ts'
import { listEndedServers, listEndedTasks, runAgain, withStart } from '../../../task-rules/ended.ts'
import { withRepeat } from '../../../task-rules/exit-marks.ts'
import { isSameTask } from '../../../task-rules/same-spec.ts'
import type { Run } from '../run.ts'
import { type StepResult, CONTINUE, failed, WROTE } from '../step-result.ts'
import { noteFewErrors, awaitsEvidence, verifyTraffic } from '../verifying/traffic.ts'
import { markUnverified } from '../model/unverified.ts'
import { awaitUpgrade, commitUpgrade } from './upgrades.ts'
import { amend, awaitNode, awaitPorts, chooseForceUpdate, deployService } from '../model/writes.ts'
import { dropService, keepFinished, stopJob } from '../model/writes.ts'

/** The number of attempts for a job whose restart policy sets no limit. */
const JOB_ATTEMPTS = 3
/**
 * How long the release waits for a job that no service depends on. Such a job may run for hours, so it continues after
 * the release.
 */
const UNAWAITED_JOB_MS = 5 * 60_000
/**
 * How long the release waits for a pruned service's tasks to stop, unless a successor needs their ports or files. Their
 * grace period may be hours.
 */
const LAST_STOP_MS = 60_000
/** Keeps a transaction below the store's limit. With more, the release fails, and `stack start` starts the rest. */
const MAX_STARTED_TASKS = 100

export function advanceJob(run: Run, step: ReleaseStep): StepResult {
  if (step.state === StepState.PENDING) return startWhenReady(run, step, () => write(run, step))
  const service = run.serviceOf(step.name)
  if (hasEnded(step) || service === undefined) return CONTINUE
  const census = observe(run.view, service)
  if (isSettled(census)) {
    run.end(step)
    return CONTINUE
  }

  const attempts = service.spec?.task?.restart?.maxAttempts ? Infinity : JOB_ATTEMPTS
  const cause = verifyStart(run, step, census, attempts)
  if (cause !== undefined) return giveUpJob(run, step, service, cause)
  if (!run.isMigration(step) && run.nowMs - step.startedAtMs > UNAWAITED_JOB_MS) {
    run.end(step)
    run.note(`the job ${step.name} still runs; the release did not wait for it, because no service does`)
  }
  return CONTINUE
}

/** Fails the release because of a failed job, unless all services that wait for the job have `required: false`. */
function giveUpJob(run: Run, step: ReleaseStep, job: Service, cause: ReleaseCause): StepResult {
  const waiting = listWaiting(run.entryOf(step.name), run.content.services)
  const isOptional = waiting.length > 0 && waiting.every(({ optional }) => optional)
  if (!isOptional) return failed(cause, step.name)
  run.end(step, StepState.FAILED)
  run.note(`${formatPublicCause(cause)}; no service requires it`)
  return stopJob(run.view, job) ? WROTE : CONTINUE
}

/** Writes a service and verifies its new tasks. Verification continues after the step is done, until the watch ends. */
export function advanceUpdate(run: Run, step: ReleaseStep): StepResult {
  if (step.state === StepState.PENDING) return startWhenReady(run, step, () => write(run, step))
  if (!step.watched) {
    if (!hasEnded(step)) run.end(step)
    return CONTINUE
  }
  const service = run.serviceOf(step.name)
  const hasWatchEnded = run.release.steps.some((each) => each.kind === StepKind.WATCH && hasEnded(each))
  if (hasWatchEnded || service === undefined || step.state === StepState.FAILED) return CONTINUE
  return followUpdate(run, step, service)
}

function followUpdate(run: Run, step: ReleaseStep, service: Service): StepResult {
  const census = observe(run.view, service)
  const cause = verifyStep(run, step, census)
  if (cause !== undefined && failureActionOf(run, step.name) !== FailureAction.CONTINUE) return failed(cause, step.name)

  // Resume the update: the orchestrator paused it for a crash that is attributed to a lost node.
  if (cause === undefined && isPaused(service) && !lacksDependency(run, step)) {
    run.view.update('service', updateStarted(service, run.nowMs))
    return WROTE
  }

  const tolerated = findToleratedFailure(run, step, census, cause)
  if (tolerated !== undefined) {
    run.end(step, StepState.FAILED)
    run.note(`${formatPublicCause(tolerated)}; the release continues, as the update_config of ${step.name} allows`)
  } else if (!hasEnded(step) && isSettled(census)) {
    run.end(step)
    notePause(run, step, service)
    noteNodeless(run, step, census)
  }
  noteFinish(run, step, census)
  return CONTINUE
}

/** A user who has expected a server would otherwise only see that the release is complete. */
function noteFinish(run: Run, step: ReleaseStep, { completed, desired }: TaskCensus): void {
  if (step.hasFinished === true || completed < Math.max(1, desired)) return
  run.changeStep(step, { hasFinished: true })
  if (isKnownToFinish(run, step.name)) return
  run.note(`${step.name} has exited with status 0, and stays ended; if it is a server, give it restart: always`)
}

/** After `down`, only the steps of earlier releases show that the service has finished before. */
function isKnownToFinish(run: Run, name: string): boolean {
  const earlier = listReleases(run.view, run.release.stack).filter(({ number }) => number < run.release.number)
  const lastUpdate = earlier
    .flatMap(({ steps }) => steps)
    .find((step) => step.kind === StepKind.UPDATE && step.name === name)
  return run.entryOf(name).hadFinished === true || lastUpdate?.hasFinished === true
}

function noteNodeless(run: Run, { name }: ReleaseStep, { nodeless, desired }: TaskCensus): void {
  if (nodeless === 0) return
  const replicas = `${nodeless} of the ${nodeless + desired} replicas of ${name}`
  run.note(`no node can take ${replicas}, as before the release; the new version starts there when one can`)
}

/**
 * Returns a failure that `update_config` allows, once the update can get no further. The step would otherwise never
 * end: a slot whose new task keeps failing never settles, and with start-first it keeps its old task.
 *
 * @param cause a failure that `failure_action: continue` has allowed
 */
function findToleratedFailure(
  run: Run,
  step: ReleaseStep,
  census: TaskCensus,
  cause: ReleaseCause | undefined,
): ReleaseCause | undefined {
  const hasTriedAllSlots = run.creates(step.name) || census.service.updateStatus?.state === UpdateState.COMPLETED
  if (cause !== undefined) return hasTriedAllSlots || census.outdated === 0 ? cause : undefined
  if (!hasTriedAllSlots || isSettled(census)) return undefined
  // This finds the failures that stay within `max_failure_ratio`.
  return verifyStep(run, step, census, 0)
}

/** A user's deployment starts all replicas that have ended. Any other release starts those that it waits for. */
function startEnded(run: Run, step: ReleaseStep, service: Service): void {
  const { view } = run
  const { startsEnded, before } = run.entryOf(step.name)
  if (startsEnded === true) amend(view, service.id, (written) => withStart(view, written))
  else if (!step.watched) return
  // After a rollback, the last task may have the very spec that this release brings back.
  const startsAll = startsEnded === true || !isSameTask(before?.task, service.spec?.task)
  const ended = startsAll ? listEndedTasks(view, service) : listEndedServers(view, service)
  for (const task of ended.slice(0, MAX_STARTED_TASKS)) runAgain(view, task)
}

/** The next run of a finished service is a repeat, whatever its version. A worker's new version has never finished. */
function recordRepeat(run: Run, step: ReleaseStep, { id }: Service): void {
  const { hadFinished, spec, before } = run.entryOf(step.name)
  if (hadFinished === true) amend(run.view, id, withRepeat)
  else if (!isSameVersion(spec, before)) amend(run.view, id, () => ({ isRepeated: undefined }))
}

/** Creates or updates the service of a step. */
function write(run: Run, step: ReleaseStep): StepResult {
  const entry = run.entryOf(step.name)
  const { spec } = entry
  if (spec === undefined) return CONTINUE
  // A migration must not run twice at the same time, so its earlier run has to end first.
  const earlier = run.isMigration(step) ? findEarlierRun(run.view, run.release.stack, step.name) : undefined
  if (earlier !== undefined) return endRestarts(run, earlier)
  const waiting = awaitPoints(run, step)
  if (waiting !== undefined) return waiting
  // The client starts a command, so its step only records the moment from which the data may have changed.
  if (entry.isCommand === true) {
    run.start(step)
    run.end(step)
    return CONTINUE
  }
  const upgrading = awaitUpgrade(run, step)
  if (upgrading !== undefined) return upgrading

  const forceUpdate = chooseForceUpdate(run.serviceOf(step.name), entry)
  const task = spec.task && { ...spec.task, forceUpdate }
  return attempt(step, () => {
    const { service } = deployService(run.writer, { ...entry, spec: { ...spec, task } })
    if (run.release.skipsRollback === true || run.lacksWorkingVersion(step.name)) markUnverified(run.view, service.id)
    commitUpgrade(run, step)
    if (step.watched) awaitPorts(run.view, service)
    if (run.release.origin === ReleaseOrigin.ROLLBACK) keepFinished(run.view, service.id, entry)
    recordRepeat(run, step, service)
    startEnded(run, step, service)
    if (run.isMigration(step)) awaitNode(run.view, service)
    holdUntilStart(run, step.name)
    run.start(step, service.id)
  })
}

/** A migration that was deployed as a server would be restarted forever. This stops it between two of its runs. */
function endRestarts({ view }: Run, { serviceId, status }: Task): StepResult {
  const service = view.get('service', serviceId)
  if (service === undefined || service.suspended === true || status?.process?.phase !== ProcessPhase.DOWN)
    return CONTINUE
  view.update('service', { ...service, suspended: true })
  return WROTE
}

/**
 * Makes a change, and turns a refusal into a failed step: the cluster may have changed since the plan. The checks run
 * before the write, so a refusal leaves no partial change.
 */
function attempt({ name }: ReleaseStep, change: () => void): StepResult {
  try {
    change()
    return WROTE
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return failed({ code: 'change-refused', service: name, errorCode: error.code, quote: error.message }, name)
  }
}

/** Ends the watch when the new tasks of every service have passed verification. The update steps report failures. */
export function advanceWatch(run: Run, watch: ReleaseStep): StepResult {
  if (hasEnded(watch)) return CONTINUE
  if (watch.state === StepState.PENDING) run.start(watch)
  const responsible = findStepWithoutTasks(run)
  if (responsible !== undefined) return watchOnlyRoutes(run, watch, responsible)
  const watched = run.release.steps.flatMap((step) => {
    const service = step.watched && step.state === StepState.DONE ? run.serviceOf(step.name) : undefined
    return service ? { step, census: observe(run.view, service) } : []
  })
  const unproven = watched.filter(({ step, census }) => !isProven(run, step, census))
  if (unproven.length > 0) return CONTINUE
  const ofPages = verifyPages(run)
  if (ofPages !== undefined) return ofPages
  const unconfirmed = watched.flatMap(({ census }) => listUnconfirmed(run.view, census))
  askForConfirmation(run.view, unconfirmed)
  if (unconfirmed.length > 0) return CONTINUE
  for (const { step, census } of watched) noteFewErrors(run, step, census)
  run.end(watch)
  return CONTINUE
}

/**
 * Watches the routes of a release that starts no service tasks. A failure is attributed to the watch, because the job
 * or removal itself has completed.
 */
function watchOnlyRoutes(run: Run, watch: ReleaseStep, step: ReleaseStep): StepResult {
  const noTasks = { slots: [] }
  const cause = verifyTraffic(run, step, noTasks)
  if (cause !== undefined) return failed(cause)
  if (!isWatchOver(run, step, run.serviceOf(step.name)) || awaitsEvidence(run, step, noTasks)) return CONTINUE
  const ofPages = verifyPages(run)
  if (ofPages === undefined) run.end(watch)
  return ofPages ?? CONTINUE
}

export function advanceRemoval(run: Run, step: ReleaseStep): StepResult {
  if (step.state === StepState.PENDING) return startWhenReady(run, step, () => remove(run, step))
  if (hasEnded(step)) return CONTINUE
  const makesRoom = phaseOf(run.release.steps, step) !== StepKind.REMOVE
  const isOverdue = !makesRoom && run.nowMs - step.startedAtMs > LAST_STOP_MS
  if (isOverdue || findLiveTask(run.view, step.serviceId, false) === undefined) run.end(step)
  return CONTINUE
}

function remove(run: Run, step: ReleaseStep): StepResult {
  const service = run.serviceOf(step.name)
  if (service === undefined) {
    run.end(step)
    return CONTINUE
  }
  return attempt(step, () => {
    dropService(run.writer, service)
    run.start(step, service.id)
  })
}
