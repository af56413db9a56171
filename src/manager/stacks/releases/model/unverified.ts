/**
 * Tracks the services that no release has seen working. A rollback has no version of them to return to, and the next
 * release verifies them again. See docs/design/releases.md#after-a-failure.
 */
import { StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { Release, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { failedPrecondition } from '../../../../shared/base/errors.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'
import { isFullyStopped } from '../../../task-rules/stops.ts'
import { contentOf, isPreparatory, isSameVersion, isVerified, isWrite, listReleases, specLeftBy } from './records.ts'

type EarlierState = Pick<ReleaseService, 'wasStopped' | 'wasUnverified'>

/** Returns the fields of an entry that say why a rollback must not restore the service's present spec. */
export function readEarlierState(view: ReadView, service: Service | undefined): EarlierState {
  const isDown = service?.stop?.isDown === true
  const isStopped = service !== undefined && isFullyStopped(view, service)
  return {
    wasStopped: isDown || isStopped || undefined,
    wasUnverified: service?.unverified?.wasInterrupted === false || undefined,
  }
}

/** Returns true for an existing service that had no working version before the release. */
export const lackedWorkingVersion = (entry: EarlierState): boolean =>
  entry.wasStopped === true || entry.wasUnverified === true

/** Returns true if a release that leaves its services has verified this one, although others have failed. */
export function hasPassed({ steps, skipsRollback }: Release, name: string): boolean {
  const done = steps.filter(({ state }) => state === StepState.DONE)
  const hasWatched = done.some(({ kind }) => kind === StepKind.WATCH)
  return skipsRollback === true && hasWatched && done.some((step) => step.name === name && isWrite(step))
}

/** Returns the services to which the release gives a new version. */
function listChanges(view: ReadView, release: Release): readonly string[] {
  return contentOf(view, release)
    .services.filter(({ preStartOf, spec, before }) => preStartOf === '' && !isSameVersion(spec, before))
    .map(({ name }) => name)
    .filter((name) => release.steps.some((step) => step.name === name && isWrite(step)))
}

/** Returns the services whose new versions have passed in a release that leaves its services. */
export const listLiveChanges = (view: ReadView, release: Release): readonly string[] =>
  listChanges(view, release).filter((name) => hasPassed(release, name))

/** Returns true if a release has failed only because of services that it has not changed. */
export function areAllChangesLive(view: ReadView, release: Release): boolean {
  const names = listChanges(view, release)
  return names.length > 0 && names.every((name) => hasPassed(release, name))
}

/** While a side service crashes, each release fails. Those whose changes went live are still versions of the stack. */
export const hasLiveChanges = (view: ReadView, release: Release): boolean =>
  !isPreparatory(release) && listLiveChanges(view, release).length > 0

/** Returns true if the stack has run with the release's code, so that a rollback can return to it. */
export const isVersion = (view: ReadView, release: Release): boolean =>
  isVerified(release) || hasLiveChanges(view, release)

/**
 * Returns the spec that the service would have if each of its failures had been rolled back. Undefined if no release
 * has seen it working.
 */
export function findWorkingSpec(view: ReadView, stack: string, service: Service): ServiceSpec | undefined {
  if (service.unverified === undefined) return service.spec
  const name = nameOf(service)
  const isDone = ({ steps }: Release): boolean =>
    steps.some((step) => step.name === name && isWrite(step) && step.state === StepState.DONE)
  const release = listReleases(view, stack).find((each) => isVerified(each) || isDone(each))
  const entry = release && contentOf(view, release).services.find((each) => each.name === name)
  return entry && specLeftBy(release, entry)
}

/** Returns false for a service that only failed or interrupted releases have written. */
export const hasEverWorked = (view: ReadView, stack: string, service: Service): boolean =>
  findWorkingSpec(view, stack, service) !== undefined

export function markUnverified(view: WriteView, serviceId: string, { wasInterrupted = false } = {}): void {
  const service = view.get('service', serviceId)
  if (service === undefined) return
  view.update('service', { ...service, unverified: { specVersion: service.specVersion, wasInterrupted } })
}

/**
 * Compose creates all new containers before it starts one, so its `start` after a failed `up` never runs the old code.
 * @throws failed-precondition `missed-release`
 */
export function refuseOldCode(stack: string, service: Service): void {
  const number = service.stop?.missedRelease
  if (number === undefined) return
  const danger = `${nameOf(service)} still has its version from before release ${number}, which may have migrated its data`
  const advice = `deploy again, or run "essaim stack rollback ${stack}" if that version still fits the data`
  throw failedPrecondition('missed-release', `${danger}; ${advice}`)
}
