/**
 * Lets a release continue after a failure that no rollback could repair. Such a failure holds back only the steps that
 * need its service, and fails the release at its end. See docs/design/releases.md#isolated-failures.
 */
import { FailureAction, ReleaseOrigin, StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { findReleaseCause, findRootCode, formatPublicCause } from '../../../../shared/causes/releases.ts'
import { isTrafficFailure, type ReleaseCause } from '../../../../shared/causes/releases.ts'
import { isSameService } from '../../../task-rules/same-spec.ts'
import { findChosenCondition, mayFinish } from '../../../task-rules/servers.ts'
import { withoutClaimsOf } from '../model/claims.ts'
import { contentOf, isChange, isSameVersion, isWrite, listReleases } from '../model/records.ts'
import { lackedWorkingVersion } from '../model/unverified.ts'
import { stopJob } from '../model/writes.ts'
import type { Run } from '../run.ts'
import type { ReleaseVerdict } from '../step-result.ts'
import { failureActionOf } from '../verifying/verify.ts'
import { phaseOf } from './readiness.ts'

/** Ends the step to which a verdict applies, if the other steps may continue. Otherwise returns false. */
export function maybeIsolate(run: Run, verdict: ReleaseVerdict): boolean {
  const { cause } = verdict
  const step = run.changeOf(cause.code === 'dependency-failed' ? cause.service : verdict.service)
  if (step === undefined || !mayContinue(run, step, cause)) return false

  const isHeldBack = step.state === StepState.PENDING
  // Without `watched`, the routes for which this step was responsible are verified by another one.
  run.changeStep(step, { state: isHeldBack ? StepState.SKIPPED : StepState.FAILED, watched: false })
  if (!isHeldBack) stopJob(run.view, run.serviceOf(step.name))
  for (const each of run.release.steps) if (needsSuccess(run, each, step.name)) run.end(each, StepState.SKIPPED)
  if (findReleaseCause(run.release) === undefined) run.setCause(cause)
  else run.note(formatPublicCause(cause))
  noteFailedSetup(run, cause)
  run.memory.failsSinceMs = undefined
  return true
}

function mayContinue(run: Run, step: ReleaseStep, cause: ReleaseCause): boolean {
  // In a rollback with data or an upgrade, code and data must change together.
  if (run.release.restored.length > 0 || step.upgradeId !== undefined) return false
  if (cause.code === 'dependency-failed') {
    if (run.release.skipsRollback !== true && takesOver(run, step)) return false
    return run.changeOf(cause.dependency)?.state === StepState.SKIPPED || isBeyondRollback(run, cause.dependency)
  }
  const isOfTasks = 'taskId' in cause && !isTrafficFailure(cause)
  const stopsAll = run.isMigration(step) || failureActionOf(run, step.name) === FailureAction.PAUSE
  return isOfTasks && !stopsAll && isBeyondRollback(run, step.name)
}

/**
 * Returns true if the step's service takes over a port, a route or a name from that of another step.
 * Without a rollback, nobody would serve it.
 */
function takesOver(run: Run, { name }: ReleaseStep): boolean {
  const { spec } = run.entryOf(name)
  if (spec === undefined) return false
  const without = (owner: ServiceSpec | undefined): ServiceSpec => withoutClaimsOf(spec, owner ? [owner] : [])
  return run.release.steps
    .filter((step) => isChange(step) && step.name !== name && step.state !== StepState.SKIPPED)
    .map((step) => run.entryOf(step.name))
    .some(({ before, spec: after }) => before !== undefined && !isSameService(without(before), without(after)))
}

/** Returns true if the service did not work before the release, and it is unchanged or nothing could roll back. */
function isBeyondRollback(run: Run, name: string): boolean {
  const { steps, skipsRollback } = run.release
  if (skipsRollback === true) return true
  const entry = run.entryOf(name)
  const wasFailing = entry.wasCrashing === true || run.serviceOf(name)?.unverified !== undefined
  if (wasFailing && !isChanged(run, name)) return true
  const hasWayBack = (step: ReleaseStep): boolean =>
    isChange(step) && step.kind !== StepKind.JOB && isChanged(run, step.name) && !run.lacksWorkingVersion(step.name)
  return lackedWorkingVersion(entry) && !steps.some(hasWayBack)
}

function isChanged(run: Run, name: string): boolean {
  const { spec, before } = run.entryOf(name)
  return run.changeOf(name) !== undefined && !isSameVersion(spec, before)
}

/** A command starts only in a working stack, and a pruned service stays if the failed one may be its successor. */
function needsSuccess(run: Run, step: ReleaseStep, failedService: string): boolean {
  if (step.state !== StepState.PENDING) return false
  if (isWrite(step)) return run.entryOf(step.name).isCommand === true
  return phaseOf(run.release.steps, step) === StepKind.REMOVE && !wereInOneFile(run, [step.name, failedService])
}

function wereInOneFile({ view, release }: Run, names: readonly string[]): boolean {
  return listReleases(view, release.stack).some((each) => {
    const { services } = contentOf(view, each)
    const inFile = services.filter(({ spec, isLeftover }) => spec !== undefined && !isLeftover)
    return each.origin === ReleaseOrigin.DEPLOY && names.every((name) => inFile.some((entry) => entry.name === name))
  })
}

/** Keeps an isolated failure in the notes, if another cause ends the release. */
export function noteReplacedCause(run: Run, cause: ReleaseCause): void {
  const isolated = findReleaseCause(run.release)
  if (isolated !== undefined && formatPublicCause(isolated) !== formatPublicCause(cause))
    run.note(formatPublicCause(isolated))
}

/** Adds advice for a service that has failed, and whose file does not say whether it is meant to keep running. */
export function noteFailedSetup(run: Run, cause: ReleaseCause): void {
  if (cause.code === 'dependency-failed' && cause.reason) noteFailedSetup(run, cause.reason)
  if (cause.code !== 'task-failed' || findRootCode(cause) !== 'exited') return
  const service = run.serviceOf(cause.service)
  if (service === undefined || findChosenCondition(service.spec) !== undefined || !mayFinish(run.view, service)) return
  const advice =
    'put it under profiles, so that a deployment skips it, or give it restart: "no", so that it is not retried'
  run.note(`if ${cause.service} is a setup that must run only once, ${advice}`)
}
