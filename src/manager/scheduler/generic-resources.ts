/**
 * Generic resources, which nodes advertise and tasks reserve: for each kind a count, or named values. CDI devices are
 * named values of kinds such as `nvidia.com/gpu`.
 */
import type { GenericResource } from '../../../proto/gen/objects.ts'
import { distinctDevices, isDeviceKind, kindFor, type DevicesByKind } from '../../base/device-requests.ts'
import type { Requirement } from './requirement.ts'

/** The free resources of one kind: a count, or names. */
interface Stock {
  count: number
  readonly names: Set<string>
}
export type Stocks = ReadonlyMap<string, Stock>

export const NO_STOCKS: Stocks = new Map()

/** Returns the advertised resources minus those held by tasks. */
export function stocksOf(advertised: readonly GenericResource[], held: Iterable<readonly GenericResource[]>): Stocks {
  const stocks = new Map<string, Stock>()
  for (const resource of advertised) {
    const stock = stocks.get(resource.kind) ?? { count: 0, names: new Set<string>() }
    if (resource.named === undefined) stock.count += resource.discrete ?? 0
    else stock.names.add(resource.named)
    stocks.set(resource.kind, stock)
  }
  for (const [kind, names] of devicesAmong(advertised))
    stocks.set(kind, { count: 0, names: new Set(distinctDevices(names)) })
  for (const resources of held) for (const resource of resources) hold(stocks, resource)
  return stocks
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
  stocks: Stocks,
  { generic, devices }: Pick<Requirement, 'generic' | 'devices'>,
): readonly GenericResource[] {
  if (devices.length === 0) return generic
  const amounts = new Map(generic.map(({ kind, discrete = 1 }) => [kind, discrete]))
  for (const request of devices.filter(({ count }) => count > 0)) {
    const kind = kindFor(request, stocks.keys()) ?? ''
    amounts.set(kind, (amounts.get(kind) ?? 0) + request.count)
  }
  return [...amounts].map(([kind, discrete]) => ({ kind, discrete }))
}

function hold(stocks: Stocks, resource: GenericResource): void {
  const stock = stocks.get(resource.kind)
  if (stock === undefined) return
  if (resource.named === undefined) stock.count -= resource.discrete ?? 0
  else stock.names.delete(resource.named)
}

/** Returns the free amount of a kind. */
export function availableOf(stocks: Stocks, kind: string): number {
  const stock = stocks.get(kind)
  if (stock === undefined) return 0
  return stock.names.size > 0 ? stock.names.size : stock.count
}

/**
 * Returns the resources that a task with these reservations gets: names in alphabetical order, or a count. The caller
 * has checked that enough are free.
 */
export function claim(stocks: Stocks, reservations: readonly GenericResource[]): readonly GenericResource[] {
  return reservations.flatMap((reservation): readonly GenericResource[] => {
    const names = stocks.get(reservation.kind)?.names
    if (names === undefined || names.size === 0) return [reservation]
    return [...names]
      .sort()
      .slice(0, reservation.discrete ?? 1)
      .map((named) => ({ kind: reservation.kind, named }))
  })
}
