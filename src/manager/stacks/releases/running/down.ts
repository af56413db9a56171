/** Starts the services that `compose down` has stopped, if the release that should start them fails. */
import { StepKind, StepState, type ReleaseStep } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/access/index.ts'
import { staysStopped } from '../../../../shared/service-spec/stops.ts'
import { readDependencies } from '../../stops/selection.ts'
import { listAwaitedDependencies } from '../../stops/state.ts'
import { newStep } from '../model/records.ts'
import type { Run } from '../run.ts'

/**
 * Returns a step for each service that is still down. That includes a service which the new files no longer have,
 * unless the release is partial.
 */
export function listStartSteps(run: Run): readonly ReleaseStep[] {
  // A release that replaces data has such steps of its own, and resumes only the services that it has stopped.
  if (run.release.steps.some(({ kind }) => kind === StepKind.START)) return []
  // The user has not agreed to start anything, for example because only a service outside the files is down.
  if (!run.content.services.some(({ wasDown }) => wasDown)) return []
  const isStillDown = (name: string): boolean => run.serviceOf(name)?.stop?.isDown === true
  return run.content.services
    .filter(({ name, isLeftover }) => isStillDown(name) && (!isLeftover || run.release.selection === undefined))
    .map(({ name }) => newStep(StepKind.START, name))
}

/**
 * Records the start, as `stack start` does, once all changed services have their earlier specs again. The service then
 * starts after its dependencies, even if the release has ended by then. Returns true if it has written the service.
 */
export function recordStart(run: Run, step: ReleaseStep): boolean {
  const { view, release } = run
  if (release.steps.some(({ kind, state }) => kind === StepKind.REVERT && state === StepState.PENDING)) return false
  const service = run.serviceOf(step.name)
  if (service?.stop === undefined) {
    run.end(step, StepState.SKIPPED)
    return false
  }
  const declared = readDependencies(view, release.stack).get(step.name) ?? []
  const needs = declared.filter((need) => release.steps.some(({ name }) => name === need.service))
  const start = { user: release.user, exceptSlots: [], needs }
  view.update('service', { ...service, stop: { ...service.stop, start } })
  run.start(step, service.id)
  return true
}

/** Returns true if the service waits for a dependency that the release has given up. */
export function waitsInVain(run: Run, { name }: ReleaseStep): boolean {
  const service = run.serviceOf(name)
  const hasFailed = (dependency: string): boolean =>
    run.release.steps.findLast((step) => step.name === dependency)?.state === StepState.FAILED
  const awaited = service ? listAwaitedDependencies(run.view, service) : []
  return awaited.some((dependency) => staysStopped(dependency) || hasFailed(nameOf(dependency)))
}
