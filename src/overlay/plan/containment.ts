/** Computes which containers are contained, and which ports of the nodes stay open to them. */
import { isIpv6Text } from '../../shared/ipam/ipv6.ts'
import type { Family } from '../../shared/ipam/prefix.ts'
import type { ClusterPort } from '../contract.ts'
import type { ContainedInterface, ContainmentRulesInput, OpenPort } from '../rules/containment.ts'
import { bridgeNameOf, findNetwork } from './desired.ts'
import { guardOf, toFaultObject, toSandboxKey } from './guard.ts'
import { addressWithin } from './host-addresses.ts'
import type { Model, SandboxRecord } from './model.ts'

/** Returns undefined if this node has no contained container: it then needs no rules. */
export function containmentRulesInput(model: Model, family: Family): ContainmentRulesInput | undefined {
  const keep = (sandbox: SandboxRecord): readonly ContainedInterface[] =>
    guardOf(model).keep(
      toFaultObject(sandbox),
      'contained',
      () => listContainedInterfaces(model, sandbox),
      toSandboxKey(sandbox),
    )
  const interfaces = model.sandboxes.filter(({ blocked }) => blocked !== undefined).flatMap(keep)
  if (interfaces.length === 0) return undefined
  const { nodes = [], services = [], proxyPorts = [] } = model.cluster ?? {}
  const isOfFamily = (address: string): boolean => isIpv6Text(address) === (family === 6)
  const mesh = services.flatMap(({ ports }) => ports)
  const limited = mesh.filter(({ hostAddress }) => hostAddress !== undefined)
  const unlimited = mesh.filter(({ hostAddress }) => hostAddress === undefined)
  const ofSingleNodes = nodes.flatMap(({ addresses, ports }) =>
    [...ports, ...limited].flatMap((port) => openAt(addresses.filter(isOfFamily), port)),
  )
  return {
    interfaces,
    nodeAddresses: nodes.flatMap(({ addresses }) => addresses.filter(isOfFamily)),
    openPorts: [
      ...proxyPorts.map((port) => ({ protocol: 'tcp', port })),
      ...unlimited.map(({ protocol, publishedPort }) => ({ protocol, port: publishedPort })),
      ...ofSingleNodes,
    ],
  }
}

/** Interfaces that are on no bridge, such as macvlan interfaces, do not lead through the host. */
export function listContainedInterfaces(
  model: Model,
  { blocked, endpoints }: SandboxRecord,
): readonly ContainedInterface[] {
  if (blocked === undefined) return []
  return endpoints.flatMap(({ networkId, hostInterface, macAddress }) => {
    const network = hostInterface === '' ? undefined : findNetwork(model, networkId)
    return network === undefined ? [] : [{ ...blocked, bridge: bridgeNameOf(model, network), macAddress }]
  })
}

function openAt(
  addresses: readonly string[],
  { protocol, publishedPort, hostAddress }: ClusterPort,
): readonly OpenPort[] {
  return addresses
    .filter((address) => hostAddress === undefined || addressWithin(hostAddress, [address]) === address)
    .map((address) => ({ protocol, address, port: publishedPort }))
}
