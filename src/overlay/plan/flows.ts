/** Decides where flows to removed backends can be. Looking into a namespace reads the whole machine's connection table. */
import { Prefix } from '../../shared/ipam/index.ts'
import type { NetworkDefinition } from '../contract.ts'
import type { EndpointRecord, Model, SandboxRecord } from './model.ts'

/** Returns the sandboxes that can have flows to tasks with these addresses. Those through a published port are the host's. */
export function findPossibleClients(
  { cluster, sandboxes }: Pick<Model, 'cluster' | 'sandboxes'>,
  addresses: readonly string[],
): readonly SandboxRecord[] {
  const unrelated = new Set(cluster?.networks.filter((network) => !containsAny(network, addresses)).map(({ id }) => id))
  const mayReach = ({ driver, networkId }: EndpointRecord): boolean =>
    driver === 'plugin' || (driver === 'overlay' && !unrelated.has(networkId))
  return sandboxes.filter(({ ready, endpoints }) => ready && endpoints.some(mayReach))
}

function containsAny({ subnets }: NetworkDefinition, addresses: readonly string[]): boolean {
  const prefixes = subnets.flatMap(({ subnet }) => Prefix.parse(subnet) ?? [])
  return prefixes.some((prefix) => addresses.some((address) => prefix.member(address) !== undefined))
}
