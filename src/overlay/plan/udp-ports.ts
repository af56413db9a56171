/**
 * Finds the UDP flows that a change of published ports makes wrong.
 *
 * The kernel translates only the first packet of a flow, and remembers the result. A client that keeps sending from one
 * socket, as syslog and WireGuard do, would keep its first destination for ever: none, or an old container.
 */
import { isDeepStrictEqual } from 'node:util'
import { familyOf, type Family } from '../ipam/prefix.ts'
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

/** Returns the ports that were opened, changed or closed. Closed ports have no targets. */
export function changedPorts(before: UdpPorts, after: UdpPorts): readonly UdpPort[] {
  return [
    ...[...after].filter(([key, port]) => !isDeepStrictEqual(before.get(key), port)).map(([, port]) => port),
    ...[...before].filter(([key]) => !after.has(key)).map(([, port]) => ({ ...port, targets: [] })),
  ]
}

export interface FlowEnds {
  readonly original: { readonly destination: string; readonly destinationPort: number }
  readonly reply: { readonly source: string; readonly sourcePort: number }
}

/**
 * Returns whether a UDP flow goes to a port of this host, but not on to one of its targets.
 *
 * @param isLocal tells the host's addresses from those of other machines, to which containers send
 */
export function isMisdirected(
  { original, reply }: FlowEnds,
  port: UdpPort,
  isLocal: (address: string) => boolean,
): boolean {
  const { destination } = original
  if (original.destinationPort !== port.port || familyOf(destination) !== port.family) return false
  if (port.address === '' ? !isLocal(destination) : destination !== port.address) return false
  return reply.sourcePort !== port.targetPort || !port.targets.includes(reply.source)
}
