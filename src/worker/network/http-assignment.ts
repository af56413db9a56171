/** Converts assignments to the state that the HTTP proxy must have. Pure. */
import type { HttpAssignment, HttpEndpoint } from '../../http/contract.ts'
import type { AssignedItems, ItemChange } from '../state/assignment-set.ts'
import { plain } from './cluster-state.ts'

/**
 * Returns undefined while the HTTP ingress is disabled. The proxy gets the same endpoints as the virtual IPs.
 *
 * @param silentNodes nodes that do not answer while the managers have no leader
 */
export function httpAssignment(items: AssignedItems, silentNodes: ReadonlySet<string>): HttpAssignment | undefined {
  const [listeners] = items.httpListeners.values()
  if (listeners === undefined) return undefined
  const endpoints = new Map(items.httpServices.keys().map((id): [string, HttpEndpoint[]] => [id, []]))
  for (const { serviceId, networkId, nodeId, name, address, serving } of items.endpoints.values()) {
    if (serving && !silentNodes.has(nodeId) && items.networks.get(networkId)?.spec?.ingress === true)
      endpoints.get(serviceId)?.push({ name, address: plain(address) })
  }
  return {
    listeners,
    endpoints,
    services: [...items.httpServices.values()],
    certificates: [...items.httpCertificates.values()],
    challenges: [...items.httpChallenges.values()],
  }
}

/**
 * Returns whether a task of a service that scales to zero has become ready. Requests may be waiting for it, so the proxy
 * should get it before the kernel does. That is safe, because the proxy checks such a task before it uses it.
 */
export function wakesService({ endpoints, httpServices }: AssignedItems, changes: readonly ItemChange[]): boolean {
  return changes.some(({ kind, key }) => {
    const endpoint = kind === 'endpoints' ? endpoints.get(key) : undefined
    return endpoint?.serving === true && httpServices.get(endpoint.serviceId)?.scalesToZero === true
  })
}
