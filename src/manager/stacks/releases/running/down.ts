/** Starts the services that `compose down` has stopped, if the release that should start them fails. */
import { StepKind, StepState, type ReleaseStep } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/access/index.ts'
import { staysStopped } from '../../../../shared/service-spec/stops.ts'
import { readDependencies } from '../../stops/selection.ts'
import { listAwaitedDependencies } from '../../stops/state.ts'
import { newStep } from '../model/records.ts'
import type { Run } from '../run.ts'

/** Returns a step for each service that is still down, because the release has not reached it. */
export function listStartSteps(run: Run): readonly ReleaseStep[] {
  // A release that replaces data has such steps of its own, and resumes only the services that it has stopped.
  if (run.release.steps.some(({ kind }) => kind === StepKind.START)) return []
  const isStillDown = (name: string): boolean => run.serviceOf(name)?.stop?.isDown === true
  return run.content.services
    .filter(({ name, wasDown }) => wasDown === true && isStillDown(name))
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
  const needs = declared.filter((need) => run.changeOf(need.service) !== undefined)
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
