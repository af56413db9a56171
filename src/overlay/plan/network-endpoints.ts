/**
 * Divides the cluster's endpoints by network, so that a change costs time only for the networks that it concerns.
 *
 * A network keeps its list, as one object, for as long as its endpoints stay the same. Results that are computed from
 * a list are cached with it, and end with it.
 */
import { addressPart } from '../../shared/ipam/cidr.ts'
import type { ClusterNetworkState } from '../contract.ts'
import { isSameData } from './same-data.ts'

export type Endpoints = ClusterNetworkState['endpoints']

const listsOf = new WeakMap<ClusterNetworkState, ReadonlyMap<string, Endpoints>>()

/** Returns the endpoints by network id. A network without endpoints has no entry. */
export function endpointsByNetwork(cluster: ClusterNetworkState | undefined): ReadonlyMap<string, Endpoints> {
  if (cluster === undefined) return new Map()
  const lists = listsOf.get(cluster) ?? Map.groupBy(cluster.endpoints, ({ networkId }) => networkId)
  listsOf.set(cluster, lists)
  return lists
}

/** Gives `after` the lists of `before` that have not changed. Without this call, plans are the same, but slower. */
export function keepUnchangedLists(
  before: ClusterNetworkState | undefined,
  after: ClusterNetworkState | undefined,
): void {
  if (after === undefined) return
  const lists = new Map(endpointsByNetwork(after))
  for (const [id, old] of endpointsByNetwork(before)) if (isSameData(old, lists.get(id))) lists.set(id, old)
  listsOf.set(after, lists)
}

/** Returns the endpoints of `cluster`, except in networks whose endpoint list it shares with `other`. */
export function endpointsOfChangedNetworks(
  cluster: ClusterNetworkState | undefined,
  other: ClusterNetworkState | undefined,
): Endpoints {
  const others = endpointsByNetwork(other)
  return [...endpointsByNetwork(cluster)].flatMap(([id, list]) => (others.get(id) === list ? [] : list))
}

type Backends = ReadonlyMap<string, readonly string[]>

const knownBackends = new WeakMap<Endpoints, Backends>()

/**
 * Returns the addresses of a network's serving endpoints by service id. They are sorted as text, so that equal states
 * give equal rules.
 */
export function backendsOf(endpoints: Endpoints = []): Backends {
  const known = knownBackends.get(endpoints)
  if (known !== undefined) return known
  const tasks = endpoints.filter(({ serving, serviceId }) => serving && serviceId !== '')
  const backends = new Map<string, readonly string[]>()
  for (const [id, ofService] of Map.groupBy(tasks, ({ serviceId }) => serviceId))
    backends.set(id, ofService.map(({ address }) => addressPart(address)).sort())
  knownBackends.set(endpoints, backends)
  return backends
}

const knownAddresses = new WeakMap<Endpoints, ReadonlyMap<string, Endpoints[number]>>()

/** Returns a network's endpoints by their addresses, without prefix lengths. */
export function endpointsByAddress(endpoints: Endpoints): ReadonlyMap<string, Endpoints[number]> {
  const byAddress = knownAddresses.get(endpoints) ?? new Map(endpoints.map((each) => [addressPart(each.address), each]))
  knownAddresses.set(endpoints, byAddress)
  return byAddress
}
