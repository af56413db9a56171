/** Decides when a step of a release may start: its phase must have come, and its dependencies must be ready. */
import { DependencyCondition, StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseDependency, ReleaseStep, Service, Task } from '../../../../../proto/gen/objects.ts'
import { type ReleaseCause, formatPublicCause } from '../../../../shared/causes/releases.ts'
import { findTaskCause } from '../../../../shared/causes/tasks.ts'
import { listRuns } from '../../../../shared/service-spec/process.ts'
import { parsePolicies } from '../../../../shared/automation/policy.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { CRASHES_AT_FIRST_START } from '../verifying/verify.ts'
import { findFailure, observe, type TaskCensus } from '../model/observe.ts'
import { awaitsOldPages } from '../verifying/pages.ts'
import { hasEnded, isWrite } from '../model/records.ts'
import type { Run } from '../run.ts'
import { isScheduled } from '../model/specs.ts'
import { type StepResult, CONTINUE, failed } from '../step-result.ts'

type Readiness =
  | { readonly kind: 'ready' | 'waiting' }
  /** Without `reason`, the dependency is gone, or its own step has failed or is held back. */
  | { readonly kind: 'failed'; readonly reason?: ReleaseCause }

const READY: Readiness = { kind: 'ready' }
const WAITING: Readiness = { kind: 'waiting' }

/**
 * Returns whether the step's phase has begun. A phase begins when all earlier phases have ended, and its steps run
 * concurrently.
 */
export function isDue(steps: readonly ReleaseStep[], step: ReleaseStep): boolean {
  // Restore points belong to no phase. The steps that need one wait for it.
  if (step.kind === StepKind.POINT) return true
  const phase = phaseOf(steps, step)
  const earlier = steps.slice(0, steps.indexOf(step)).filter(({ kind }) => kind !== StepKind.POINT)
  return earlier.every((each) => hasEnded(each) || phaseOf(steps, each) === phase)
}

/** Returns a step's phase. A removal that makes room for another service belongs to the update phase. */
export function phaseOf(steps: readonly ReleaseStep[], step: ReleaseStep): StepKind {
  const makesRoom = step.kind === StepKind.REMOVE && steps.indexOf(step) < steps.findLastIndex(isWrite)
  return isWrite(step) || makesRoom ? StepKind.UPDATE : step.kind
}

/** Calls `start` if the step may make its change now. Fails if a dependency that it requires will never be ready. */
export function startWhenReady(run: Run, step: ReleaseStep, start: () => StepResult): StepResult {
  // Start nothing after the deadline. The cluster may have been leaderless for a long time, or restored from a backup.
  if (run.nowMs >= run.release.deadlineMs) return CONTINUE
  // Wait until the autoscaler has woken the sleeping services. A migration needs its database, and new tasks must run
  // to be verified.
  if (listServices(run.view, run.release.stack).some(sleepsWithStack)) return CONTINUE
  if (awaitsOldPages(run)) return CONTINUE

  for (const need of step.needs) {
    const readiness = checkDependency(run, need)
    if (readiness.kind === 'waiting') return CONTINUE
    if (readiness.kind !== 'failed') continue
    const { reason } = readiness
    if (!need.optional || isHeldBackBy(run, step, need))
      return failed({
        code: 'dependency-failed',
        service: step.name,
        dependency: need.service,
        ...(reason && { reason }),
      })
    run.note(`${step.name} did not wait for ${need.service}: ${reason ? formatPublicCause(reason) : 'it has failed'}`)
  }
  return start()
}

/** The list form of `depends_on` tolerates a service that has failed, but not one that has never had its turn. */
function isHeldBackBy(run: Run, step: ReleaseStep, need: ReleaseDependency): boolean {
  if (run.changeOf(need.service)?.state !== StepState.SKIPPED) return false
  const { dependsOn } = run.entryOf(run.entryOf(step.name).preStartOf || step.name)
  return dependsOn.some(({ service, optional }) => service === need.service && !optional)
}

function sleepsWithStack({ spec, scaling, stop }: Service): boolean {
  return stop === undefined && scaling?.replicas === 0 && parsePolicies(spec).scale?.withStack === true
}

function checkDependency(run: Run, { service: name, condition }: ReleaseDependency): Readiness {
  const step = run.changeOf(name)
  if (step?.state === StepState.PENDING) return WAITING
  // A migration that is held back also holds back the new code that would follow it.
  if (step?.state === StepState.SKIPPED) return { kind: 'failed' }
  const isChanging = step?.state === StepState.RUNNING
  if (condition === DependencyCondition.AFTER) return isChanging ? WAITING : READY

  const service = run.serviceOf(name)
  if (service === undefined) return { kind: 'failed' }
  const census = observe(run.view, service)
  const isUnwatchedUpdate = step?.kind === StepKind.UPDATE && !step.watched
  if (condition === DependencyCondition.STARTED && isUnwatchedUpdate && hasStartedAndExited(census)) return READY
  if (step?.state === StepState.FAILED) return { kind: 'failed' }
  if (isScheduled(service)) return READY
  if (countFulfilling(census, condition) >= census.desired) return READY
  // If the dependency fails, its own step reports that.
  if (isChanging) return WAITING

  const sinceMs = run.release.meta?.createdAtMs ?? 0
  const reason = findFailure(run, census, { sinceMs, crashes: CRASHES_AT_FIRST_START })
  return reason === undefined ? WAITING : { kind: 'failed', reason }
}

/** As in Compose, a container has started even if it has crashed since. */
function hasStartedAndExited({ slots }: TaskCensus): boolean {
  const hasExited = (run: Task): boolean => run.runsAgain !== true && findTaskCause(run.status)?.code === 'exited'
  return slots.length > 0 && slots.every((slot) => listRuns(slot.slice(0, 1)).some(hasExited))
}

/** Returns the number of slots that fulfil the condition. A job has no health, so it only has to start. */
function countFulfilling(census: TaskCensus, condition: DependencyCondition): number {
  if (condition === DependencyCondition.COMPLETED) return census.completed
  const needsHealth = condition === DependencyCondition.HEALTHY && census.service.jobStatus === undefined
  return needsHealth ? census.servingOrDone : census.started
}
