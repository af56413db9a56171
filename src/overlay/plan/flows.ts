/**
 * Decides where flows to removed backends can be. Looking into a namespace reads the whole machine's connection table.
 */
import { Prefix } from '../../shared/ipam/index.ts'
import type { ClusterNetworkState, NetworkDefinition } from '../contract.ts'
import { planFresh } from '../model/ruleset.ts'
import type { KernelStep } from '../model/steps.ts'
import { contactsRuleset } from '../rules/contacts.ts'
import { IPV4, IPV6 } from '../rules/words.ts'
import type { Endpoints } from './cluster-groups.ts'
import type { EndpointRecord, Model, SandboxRecord } from './model.ts'

/**
 * Returns the sandboxes that can have flows to tasks with these addresses. Those through a published port are the
 * host's, and containers cannot call each other on the ingress network.
 */
export function findPossibleClients(
  { cluster, sandboxes }: Pick<Model, 'cluster' | 'sandboxes'>,
  addresses: readonly string[],
): readonly SandboxRecord[] {
  const unrelated = new Set(cluster?.networks.filter((network) => !containsAny(network, addresses)).map(({ id }) => id))
  const mayReach = ({ driver, networkId, ingress }: EndpointRecord): boolean =>
    driver === 'plugin' || (driver === 'overlay' && !ingress && !unrelated.has(networkId))
  return sandboxes.filter(({ ready, endpoints }) => ready && endpoints.some(mayReach))
}

/**
 * Returns whether the host can have flows to an endpoint. On other overlays than the ingress network, all nodes have
 * the same address, so a remote task's replies would never return.
 */
export function isReachableFromHost({ nodeId, networks }: ClusterNetworkState, endpoint: Endpoints[number]): boolean {
  return endpoint.nodeId === nodeId || networks.some(({ id, ingress }) => ingress && id === endpoint.networkId)
}

function containsAny({ subnets }: NetworkDefinition, addresses: readonly string[]): boolean {
  const prefixes = subnets.flatMap(({ subnet }) => Prefix.parse(subnet) ?? [])
  return prefixes.some((prefix) => addresses.some((address) => prefix.member(address) !== undefined))
}

/**
 * Returns whether a sandbox's next hops show all tasks that it calls. They may not if it can change its own routes and
 * rules, or is on a network with a router: a plugin's, an ipvlan, or an overlay with several subnets.
 */
export function recordsContacts({ cluster }: Pick<Model, 'cluster'>, { routes, endpoints }: SandboxRecord): boolean {
  const isOneLink = ({ driver, networkId }: EndpointRecord): boolean => {
    if (driver !== 'overlay') return driver === 'bridge'
    const network = cluster?.networks.find(({ id }) => id === networkId)
    return network?.subnets.length === (network?.ipv6 === true ? 2 : 1)
  }
  return routes === false && endpoints.some(({ driver }) => driver === 'overlay') && endpoints.every(isOneLink)
}

/** Returns the steps that make a new namespace record its contacts. */
export function contactSteps(model: Pick<Model, 'cluster'>, record: SandboxRecord): readonly KernelStep[] {
  if (!recordsContacts(model, record)) return []
  const families = record.endpoints.some(({ ipv6 }) => ipv6 !== undefined) ? [IPV4, IPV6] : [IPV4]
  return [{ do: 'nft', ns: record.netnsPath, changes: families.map((words) => planFresh(contactsRuleset(words))) }]
}
