/**
 * Tracks the services that no release has seen working. A rollback has no version of them to return to, and the next
 * release verifies them again. See docs/design/releases.md#after-a-failure.
 */
import type { ReleaseService, Service } from '../../../../../proto/gen/objects.ts'
import { UNVERIFIED_SERVICES_LEVEL } from '../../../../shared/base/feature-level.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'
import { isFullyStopped } from '../../../task-rules/stops.ts'

export const tracksUnverified = (view: ReadView): boolean =>
  (view.cluster()?.featureLevel ?? 0) >= UNVERIFIED_SERVICES_LEVEL

type EarlierState = Pick<ReleaseService, 'wasStopped' | 'wasUnverified'>

/** Returns the fields of an entry that say why a rollback must not restore the service's present spec. */
export function readEarlierState(view: ReadView, service: Service | undefined): EarlierState {
  const isDown = service?.stop?.isDown === true
  const isStopped = service !== undefined && tracksUnverified(view) && isFullyStopped(view, service)
  return {
    wasStopped: isDown || isStopped || undefined,
    wasUnverified: service?.unverified?.wasInterrupted === false || undefined,
  }
}

/** Returns true for an existing service that had no working version before the release. */
export const lackedWorkingVersion = (entry: EarlierState): boolean =>
  entry.wasStopped === true || entry.wasUnverified === true

export function markUnverified(view: WriteView, serviceId: string, { wasInterrupted = false } = {}): void {
  const service = view.get('service', serviceId)
  if (service === undefined || !tracksUnverified(view)) return
  view.update('service', { ...service, unverified: { specVersion: service.specVersion, wasInterrupted } })
}
