/** Deletes the host's UDP flows that do not lead to the targets of their port. `plan/udp-ports.ts` says why. */
import { networkInterfaces } from 'node:os'
import type { UdpPort } from '../model/steps.ts'
import { deleteFlow, udpFlowsTo, type Flow } from './conntrack.ts'
import type { NetlinkSocket } from './netlink.ts'

export function redirectFlows(netfilter: NetlinkSocket, ports: readonly UdpPort[]): void {
  const own = new Set(Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address)))
  const isLocal = (address: string): boolean => own.has(address) || address.startsWith('127.')
  const byNumber = Map.groupBy(ports, ({ port }) => port)
  for (const flow of udpFlowsTo(netfilter, ports)) {
    const candidates = byNumber.get(flow.original.destinationPort) ?? []
    if (candidates.some((port) => isMisdirected(flow, port, isLocal))) deleteFlow(netfilter, flow)
  }
}

/**
 * Returns whether a UDP flow goes to a port of this host, but not on to one of its targets.
 *
 * @param isLocal distinguishes the host's addresses from the addresses of other machines, to which containers send
 */
function isMisdirected({ original, reply }: Flow, port: UdpPort, isLocal: (address: string) => boolean): boolean {
  const { destination } = original
  if (original.destinationPort !== port.port || destination.includes(':') !== (port.family === 6)) return false
  if (port.address === '' ? !isLocal(destination) : destination !== port.address) return false
  return reply.sourcePort !== port.targetPort || !port.targets.includes(reply.source)
}
