/**
 * The steps of `essaim stack rollback --data`: stage the older data, stop the services, exchange the data, and start
 * them.
 */
import { OperationPhase, StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, Volume } from '../../../../../proto/gen/objects.ts'
import { EssaimError } from '../../../../shared/base/errors.ts'
import type { WriteView } from '../../../store/index.ts'
import { findLinks } from '../../../task-rules/route-needs.ts'
import { toActingUser } from '../../../facts/acting-user.ts'
import { commitOperation, enterPhase, volumesOfOperation } from '../../../volumes/operations.ts'
import { decidePhase } from '../../../volumes/phases.ts'
import { adviseUndo } from '../model/data-history.ts'
import { CRASHES_AT_FIRST_START, hasSurvivedRestart } from '../verifying/verify.ts'
import { askForConfirmation, listUnconfirmed } from '../verifying/life-checks.ts'
import { findFailure, findLiveTask, isSettled, observe } from '../model/observe.ts'
import { SERVER_START_MS } from '../verifying/outages.ts'
import { restorePoints } from '../planning/data-rollback.ts'
import { toReplacedPoint } from './point-steps.ts'
import { hasEnded } from '../model/records.ts'
import type { Run } from '../run.ts'
import { CONTINUE, failed, WROTE, type StepResult } from '../step-result.ts'

/**
 * Has the nodes copy the restore points next to the live data. A missing point fails the release here, before any
 * service stops.
 */
export function advanceStaging(run: Run, step: ReleaseStep): StepResult {
  if (step.state === StepState.PENDING) return startStaging(run, step)
  if (hasEnded(step)) return CONTINUE
  const volumes = listVolumes(run)
  if (volumes.length < run.release.restored.length) return explainAbort(run)
  if (volumes.every(({ operation }) => operation?.done)) run.end(step)
  return CONTINUE
}

/** Starts the restore. It can still be refused, because the cluster may have changed since the plan. */
function startStaging(run: Run, step: ReleaseStep): StepResult {
  const { view, writer, release } = run
  try {
    run.start(step)
    run.change({ restoreId: restorePoints(writer, release.restored, { dryRun: false }).operationId })
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return failed({ code: 'restore-failed', quote: error.message })
  }
  for (const volume of listVolumes(run))
    view.update('volume', {
      ...volume,
      operation: volume.operation && {
        ...volume.operation,
        releaseId: release.id,
        user: toActingUser(view, release.user),
      },
    })
  return WROTE
}

const listVolumes = ({ view, release }: Run): readonly Volume[] => volumesOfOperation(view, release.restoreId ?? '')

function explainAbort({ view, release }: Run): StepResult {
  const failures = [...view.list('volume')].flatMap((volume) => volume.failures)
  const reason = failures.find(({ operationId }) => operationId === release.restoreId)?.reason
  return failed({ code: 'restore-failed', quote: reason ?? 'a volume was removed' })
}

/** Returns the unfinished steps of the same kind that this step depends on. */
function listAwaited({ release }: Run, { kind, needs }: ReleaseStep): readonly ReleaseStep[] {
  return release.steps.filter(
    (other) => other.kind === kind && !hasEnded(other) && needs.some(({ service }) => service === other.name),
  )
}

export function advanceStop(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step) || listAwaited(run, step).length > 0) return CONTINUE
  const service = run.serviceOf(step.name)
  if (service !== undefined && step.state === StepState.PENDING) {
    suspend(run.view, service)
    run.start(step, service.id)
    return WROTE
  }
  if (findLiveTask(run.view, step.serviceId, false) === undefined) run.end(step)
  return CONTINUE
}

/** Suspends a service that the rollback has just written, so that it cannot start before the data is exchanged. */
export function holdUntilStart(run: Run, name: string): void {
  const service = run.serviceOf(name)
  if (service && run.release.steps.some((step) => step.kind === StepKind.START && step.name === name))
    suspend(run.view, service)
}

function suspend(view: WriteView, service: Service): void {
  const jobStatus = service.jobStatus && { ...service.jobStatus, stopped: true }
  view.update('service', { ...service, suspended: true, jobStatus, earlierLinks: findLinks(view, service) })
}

/** Resumes the first suspended service. Returns false if there is none. */
export function resumeOne(view: WriteView, services: readonly Service[]): boolean {
  const service = services.find(({ suspended }) => suspended)
  if (service !== undefined) view.update('service', { ...service, suspended: undefined })
  return service !== undefined
}

/**
 * Replaces the live data with the staged data. The same transaction ends the step, so the release always knows which
 * data its services would find.
 */
export function advanceExchange(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  if (step.state === StepState.PENDING) run.start(step)
  const volumes = listVolumes(run)
  const operation = volumes[0]?.operation
  if (operation === undefined || volumes.length < run.release.restored.length) return explainAbort(run)
  if (operation.phase === OperationPhase.PREPARING) {
    enterPhase(run.view, operation.id, OperationPhase.STOPPING)
    return WROTE
  }
  if (decidePhase(run.view, operation, volumes).type !== 'commit') return CONTINUE

  const points = volumes.map((volume) => toReplacedPoint(run, volume))
  commitOperation(run.view, operation.id)
  run.change({ points })
  for (const { volumeName, point } of points)
    if (point) run.note(`the replaced data of ${volumeName} is in the volume ${point.keptAs}`)
  run.note(`the data was rolled back; ${adviseUndo(run.view, run.release)}`)
  run.end(step)
  return WROTE
}

function hasRunningTasks(run: Run, { name, state }: ReleaseStep): boolean {
  const service = run.serviceOf(name)
  return state === StepState.RUNNING && service !== undefined && isSettled(observe(run.view, service))
}

/**
 * Resumes a service, and ends the step once its tasks have stayed up for long enough. Its clients resume as soon as the
 * tasks run, because the site is down until the clients start.
 */
export function advanceStart(run: Run, step: ReleaseStep): StepResult {
  const service = run.serviceOf(step.name)
  if (hasEnded(step) || service === undefined) return CONTINUE
  if (step.state === StepState.PENDING) {
    if (!listAwaited(run, step).every((other) => hasRunningTasks(run, other))) return CONTINUE
    resumeOne(run.view, [service])
    run.start(step, service.id)
    return WROTE
  }
  const census = observe(run.view, service)
  if (service.jobStatus !== undefined) {
    run.end(step)
    return CONTINUE
  }
  if (hasSurvivedRestart(run, census)) {
    const unconfirmed = listUnconfirmed(run.view, census)
    askForConfirmation(run.view, unconfirmed)
    if (unconfirmed.length === 0) run.end(step)
    return CONTINUE
  }
  // A restored database first replays its log, and its clients may crash meanwhile.
  const graceUntilMs = step.needs.length > 0 ? step.startedAtMs + SERVER_START_MS : 0
  const cause = findFailure(run, census, { sinceMs: step.startedAtMs, crashes: CRASHES_AT_FIRST_START, graceUntilMs })
  return cause === undefined ? CONTINUE : failed(cause, step.name)
}
