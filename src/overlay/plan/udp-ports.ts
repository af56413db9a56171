/**
 * Finds the UDP flows that a change of published ports makes wrong.
 *
 * The kernel translates only the first packet of a flow, and remembers the result. A client that keeps sending from one
 * socket, as syslog and WireGuard do, would keep its first destination for ever: none, or an old container.
 */
import { memoize } from '../../shared/base/memoize.ts'
import type { Family } from '../../shared/ipam/prefix.ts'
import type { UdpPort } from '../model/steps.ts'
import type { HostRulesInput } from '../rules/host.ts'

export type UdpPorts = ReadonlyMap<string, UdpPort>

/** Returns the UDP ports that the host's tables translate. */
export function udpPortsOf(input: HostRulesInput, input6: HostRulesInput | undefined): UdpPorts {
  const ports = [...portsOfFamily(4, input), ...(input6 === undefined ? [] : portsOfFamily(6, input6))]
  return new Map(ports.map((port) => [`${port.family} ${port.address} ${port.port}`, port]))
}

function* portsOfFamily(family: Family, { forwards, mesh }: HostRulesInput): Iterable<UdpPort> {
  for (const { protocol, routed, hostAddress, hostPort, targetAddress, targetPort } of forwards) {
    const address = hostAddress === '0.0.0.0' || hostAddress === '::' ? '' : hostAddress
    if (protocol === 'udp' && !routed) yield { family, address, port: hostPort, targets: [targetAddress], targetPort }
  }
  for (const { protocol, hostAddress: address = '', publishedPort: port, backends: targets, targetPort } of mesh)
    if (protocol === 'udp') yield { family, address, port, targets, targetPort }
}

/** Returns the ports whose flows may have become wrong. Closed ports have no targets. */
export function changedPorts(before: UdpPorts, after: UdpPorts): readonly UdpPort[] {
  return [
    ...[...after].filter(([key, port]) => !keepsFlows(before.get(key), port)).map(([, port]) => port),
    ...[...before].filter(([key]) => !after.has(key)).map(([, port]) => ({ ...port, targets: [] })),
  ]
}

/** A further target makes no flow wrong, unless it is the first one: until then, flows were not translated. */
function keepsFlows(before: UdpPort | undefined, after: UdpPort): boolean {
  if (before?.targetPort !== after.targetPort) return false
  if (before.targets === after.targets) return true
  if (before.targets.length === 0) return after.targets.length === 0
  return toSet(before.targets).isSubsetOf(toSet(after.targets))
}

/** All ports of a service share one list of targets. */
const toSet = memoize((targets: readonly string[]) => new Set(targets))
