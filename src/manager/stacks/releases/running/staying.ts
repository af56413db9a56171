/**
 * Handles the services that stay as they are when a release does not complete. See
 * docs/design/releases.md#after-a-failure.
 */
import { ReleaseOrigin, ReleaseState, StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { ReleaseService, ReleaseStep, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { findReleaseCause } from '../../../../shared/causes/releases.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { isSameService } from '../../../task-rules/same-spec.ts'
import { withoutClaimsOf } from '../model/claims.ts'
import { hasChanged, isPreparatory, isSameVersion, isWrite } from '../model/records.ts'
import { runsOnce, sharesData } from '../model/specs.ts'
import { isDatabase, listMainMounts } from '../model/stack-data.ts'
import { hasPassed, lackedWorkingVersion, listLiveChanges, markUnverified } from '../model/unverified.ts'
import { amend, reduceService, stopJob } from '../model/writes.ts'
import type { Run } from '../run.ts'

/** Returns true if the rollback of the other services leaves this one as the release has made it. */
export function stays(run: Run, name: string): boolean {
  const entry = run.entryOf(name)
  // A rollback with data that fails must restore the code that fits the data.
  if (run.release.restored.length > 0) return false
  if (lackedWorkingVersion(entry)) return true
  if (runsOnce(entry.spec)) return false
  return run.creates(name) && hasData(run, entry) && !holdsDataOfOthers(run, entry)
}

const hasData = ({ view }: Run, entry: ReleaseService): boolean =>
  listMainMounts(entry.spec).length > 0 || isDatabase(view, entry)

/** Returns true if a new service has taken the place of another one, as after a rename. That one needs the files. */
function holdsDataOfOthers({ content }: Run, { name, spec }: ReleaseService): boolean {
  const isServer = (each: ServiceSpec | undefined): boolean => findServiceDatabase(each?.task) !== undefined
  return content.services.some((other) => {
    if (other.name === name || lackedWorkingVersion(other)) return false
    if (other.isLeftover) return isServer(spec) && isServer(other.spec) && sharesData(other.spec, spec)
    return sharesData(other.before, spec) && !sharesData(other.spec, spec)
  })
}

/** Returns the spec of a service that stays, without what it has taken from others. Undefined if that is nothing. */
export function findReducedSpec(run: Run, name: string): ServiceSpec | undefined {
  const spec = run.serviceOf(name)?.spec
  if (spec === undefined) return undefined
  const owners = run.content.services
    .filter((other) => other.name !== name && !lackedWorkingVersion(other))
    .flatMap((other) => (run.changeOf(other.name) ? other.before : other.spec) ?? [])
  const reduced = withoutClaimsOf(spec, owners)
  return isSameService(reduced, spec) ? undefined : reduced
}

/** @throws the errors of `reduceService` */
export function giveBack(run: Run, service: Service, name: string, reduced: ServiceSpec): void {
  reduceService(run.writer, service, reduced)
  markUnverified(run.view, service.id)
  run.recordRestoredSpec(name, reduced)
  run.note(`${name} has given back the ports, routes and names that it had taken from other services`)
}

/** Returns true once the allocator has freed the ports that the service's spec no longer has. */
export const hasFreedPorts = ({ endpoint, spec }: Service): boolean =>
  (endpoint?.ports.length ?? 0) <= (spec?.endpoint?.ports.length ?? 0)

export function noteStayingServices(run: Run, steps: readonly ReleaseStep[]): void {
  const names = steps.filter(isWrite).map(({ name }) => name)
  if (names.length > 0) run.note(`these services stay as they are, and have not rolled back: ${names.join(', ')}`)
}

/** Tells the user of a release that skips its rollback what state the stack is in. */
export function noteSkippedRollback(run: Run): void {
  const { steps } = run.release
  const unverified = steps.filter((step) => isWrite(step) && hasChanged(step) && !hasPassed(run.release, step.name))
  const names = unverified.map(({ name }) => name).join(', ')
  const isSettled = ({ name, spec }: ReleaseService): boolean =>
    hasPassed(run.release, name) || (spec !== undefined && steps.every((step) => step.name !== name))
  const again = run.content.services.some(isSettled) ? names : 'all services'
  const removed = steps.filter((step) => step.kind === StepKind.REMOVE && hasChanged(step)).map(({ name }) => name)
  const state =
    removed.length === 0
      ? 'nothing was removed or rolled back'
      : `nothing was rolled back, and these services stay removed: ${removed.join(', ')}`
  const live = listLiveChanges(run.view, run.release).join(', ')
  const clauses = [
    live && `the changes of ${live} are live`,
    state,
    again && `the next deployment verifies ${again} again`,
  ]
  if (steps.some(hasChanged)) run.note(clauses.filter(Boolean).join('; '))
  const unreached = steps.filter((step) => step.kind === StepKind.UPDATE && !hasChanged(step)).map(({ name }) => name)
  const unstarted = unreached.filter(
    (name) => run.serviceOf(name) === undefined || run.entryOf(name).wasStopped === true,
  )
  if (unstarted.length > 0 && (steps.some(hasChanged) || unstarted.some((name) => !run.creates(name))))
    run.note(`these services have not been started: ${unstarted.join(', ')}`)
}

/**
 * Makes the next write that the services which stay need. Returns false if none is left.
 *
 * A job that has failed gets no further attempts, and a cancellation stops all jobs. Other jobs run to their end.
 */
export function settleOne(run: Run): boolean {
  const { view, release } = run
  const isCancelled = release.cancelled && findReleaseCause(release)?.code !== 'superseded'
  const changed = release.steps.filter((step) => isWrite(step) && hasChanged(step))
  for (const step of changed.filter(({ name }) => release.skipsRollback === true || stays(run, name))) {
    const service = run.serviceOf(step.name)
    if (service === undefined) continue
    if ((isCancelled || step.state === StepState.FAILED) && stopJob(view, service)) return true
    // Only the services of a replaced release lack the mark, because they had a working version when they were written.
    if (release.skipsRollback !== true || service.unverified !== undefined || service.jobStatus !== undefined) continue
    if (hasPassed(run.release, step.name)) continue
    markUnverified(view, service.id, { wasInterrupted: true })
    return true
  }
  return false
}

/**
 * Marks one stopped service that has missed its new version, while other steps may have migrated its data. Returns
 * false if none is left.
 */
export function holdOneBack(run: Run): boolean {
  const { view, release } = run
  // A rollback with data that fails leaves code and data that match.
  if (!release.steps.some(hasChanged) || release.restored.length > 0) return false
  for (const entry of run.content.services) {
    const service = run.serviceOf(entry.name)
    if (service?.stop === undefined || service.stop.missedRelease === release.number) continue
    if (!isLeftBehind(run, entry, service)) continue
    view.update('service', { ...service, stop: { ...service.stop, missedRelease: release.number } })
    return true
  }
  return false
}

function isLeftBehind(run: Run, { name, spec, wasStopped }: ReleaseService, service: Service): boolean {
  const step = run.changeOf(name)
  if (step !== undefined)
    return (
      step.kind === StepKind.UPDATE && !hasChanged(step) && wasStopped === true && !isSameVersion(spec, service.spec)
    )
  // A partial release does not know the new version of this service. After `down`, Compose has no container to start.
  const written = run.release.steps.filter(hasChanged).map((each) => run.entryOf(each.name))
  return service.stop?.isDown === true && written.some((other) => !isSameVersion(other.spec, other.before))
}

/** Removes the mark of one service that the release has verified. Returns false if none is left. */
export function markOneVerified(run: Run): boolean {
  // The first `up` after `compose run` is still the first release of the application.
  if (isPreparatory(run.release)) return false
  const isChecked = ({ name, isLeftover }: ReleaseService): boolean => {
    if (run.release.state === ReleaseState.REVERTING) return hasPassed(run.release, name)
    return !isLeftover && (run.release.origin !== ReleaseOrigin.VARIABLES || run.changeOf(name) !== undefined)
  }
  const services = run.content.services.filter(isChecked).flatMap(({ name }) => run.serviceOf(name) ?? [])
  const service = services.find(({ unverified }) => unverified !== undefined)
  if (service !== undefined) amend(run.view, service.id, () => ({ unverified: undefined }))
  return service !== undefined
}
