/**
 * Generic resources, which nodes advertise and tasks reserve: for each kind a count, or named values. CDI devices are
 * named values of kinds such as `nvidia.com/gpu`.
 */
import type { GenericResource } from '../../../proto/gen/objects.ts'
import { distinctDevices, isDeviceKind, kindFor, type DevicesByKind } from '../../shared/base/device-requests.ts'
import type { Requirement } from './requirement.ts'

/** The free resources of one kind: a count, or names. */
interface FreeResource {
  count: number
  readonly names: Set<string>
}
export type FreeResources = ReadonlyMap<string, FreeResource>

export const NO_FREE_RESOURCES: FreeResources = new Map()

/** Returns the advertised resources minus those held by tasks. */
export function computeFreeResources(
  advertised: readonly GenericResource[],
  held: Iterable<readonly GenericResource[]>,
): FreeResources {
  const freeByKind = new Map<string, FreeResource>()
  for (const resource of advertised) {
    const available = freeByKind.get(resource.kind) ?? { count: 0, names: new Set<string>() }
    if (resource.named === undefined) available.count += resource.discrete ?? 0
    else available.names.add(resource.named)
    freeByKind.set(resource.kind, available)
  }
  for (const [kind, names] of devicesAmong(advertised))
    freeByKind.set(kind, { count: 0, names: new Set(distinctDevices(names)) })
  for (const resources of held) for (const resource of resources) hold(freeByKind, resource)
  return freeByKind
}

/** Returns the CDI devices among a node's resources. */
export function devicesAmong(advertised: readonly GenericResource[]): DevicesByKind {
  const devices = new Map<string, string[]>()
  for (const { kind, named } of advertised) {
    if (named === undefined || !isDeviceKind(kind)) continue
    const names = devices.get(kind) ?? []
    names.push(named)
    devices.set(kind, names)
  }
  return devices
}

/**
 * Returns the amount of each kind that a task needs for itself on a node. A request for a number of devices counts for
 * the kind that the node has. Devices that are requested by name or as `all` are shared, and do not count.
 */
export function demandOn(
  freeByKind: FreeResources,
  { generic, devices }: Pick<Requirement, 'generic' | 'devices'>,
): readonly GenericResource[] {
  if (devices.length === 0) return generic
  const amounts = new Map(generic.map(({ kind, discrete = 1 }) => [kind, discrete]))
  for (const request of devices.filter(({ count }) => count > 0)) {
    const kind = kindFor(request, freeByKind.keys()) ?? ''
    amounts.set(kind, (amounts.get(kind) ?? 0) + request.count)
  }
  return [...amounts].map(([kind, discrete]) => ({ kind, discrete }))
}

function hold(freeByKind: FreeResources, resource: GenericResource): void {
  const available = freeByKind.get(resource.kind)
  if (available === undefined) return
  if (resource.named === undefined) available.count -= resource.discrete ?? 0
  else available.names.delete(resource.named)
}

/** Returns the free amount of a kind. */
export function availableOf(freeByKind: FreeResources, kind: string): number {
  const available = freeByKind.get(kind)
  if (available === undefined) return 0
  return available.names.size > 0 ? available.names.size : available.count
}

/**
 * Returns the resources that a task with these reservations gets: names in alphabetical order, or a count. The caller
 * has checked that enough are free.
 */
export function claim(freeByKind: FreeResources, reservations: readonly GenericResource[]): readonly GenericResource[] {
  return reservations.flatMap((reservation): readonly GenericResource[] => {
    const names = freeByKind.get(reservation.kind)?.names
    if (names === undefined || names.size === 0) return [reservation]
    return [...names]
      .sort()
      .slice(0, reservation.discrete ?? 1)
      .map((named) => ({ kind: reservation.kind, named }))
  })
}
