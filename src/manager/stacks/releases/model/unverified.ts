/**
 * Tracks the services that no release has seen working. A rollback has no version of them to return to, and the next
 * release verifies them again. See docs/design/releases.md#after-a-failure.
 */
import type { ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { UNVERIFIED_SERVICES_LEVEL } from '../../../../shared/base/feature-level.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'

export const tracksUnverified = (view: ReadView): boolean =>
  (view.cluster()?.featureLevel ?? 0) >= UNVERIFIED_SERVICES_LEVEL

/** Returns the spec that had worked before a replaced release, unless somebody has changed the service since. */
export function findFallback(service: Service | undefined): ServiceSpec | undefined {
  return service?.unverified?.specVersion === service?.specVersion ? service?.unverified?.fallback : undefined
}

/** Returns the fields of an entry that say why a rollback must not restore the service's present spec. */
export function readEarlierState(service: Service | undefined): Pick<ReleaseService, 'wasDown' | 'wasUnverified'> {
  return {
    wasDown: service?.stop?.isDown === true || undefined,
    wasUnverified: (service?.unverified !== undefined && findFallback(service) === undefined) || undefined,
  }
}

/** Returns true for an existing service that had no working version before the release. */
export const lackedWorkingVersion = (entry: Pick<ReleaseService, 'wasDown' | 'wasUnverified'>): boolean =>
  entry.wasDown === true || entry.wasUnverified === true

export function markUnverified(view: WriteView, serviceId: string, fallback?: ServiceSpec): void {
  const service = view.get('service', serviceId)
  if (service === undefined || !tracksUnverified(view)) return
  view.update('service', { ...service, unverified: { specVersion: service.specVersion, fallback } })
}
