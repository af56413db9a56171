/** Explains why this node cannot reach others on the data path. Pure. */
import type { NodePeer } from '../../../proto/gen/dispatcher.ts'
import type { Node } from '../../../proto/gen/objects.ts'

/** More sentences would have the same cause. */
const MAX_PROBLEMS = 3

export interface UnreachableNode {
  readonly peer: Pick<NodePeer, 'hostname' | 'vtepAddress'>
  readonly hasResponded: boolean
}

/** Returns one sentence for each of the first nodes. */
export function explainUnreachable(own: Node | undefined, nodes: readonly UnreachableNode[], port: number): string[] {
  const name = own?.description?.hostname ?? 'this node'
  const advertised = own?.description?.peerAddress.replace(/^\[?(.*?)\]?:\d+$/, '$1') ?? ''
  const seen = own?.status?.address ?? ''
  const causeOf = ({ peer: { hostname, vtepAddress }, hasResponded }: UnreachableNode): string => {
    if (hasResponded)
      return `${vtepAddress} has stopped responding; check the link, and UDP port ${port} in new firewall rules`
    if (advertised !== '' && seen !== '' && seen !== advertised)
      return `${name} seems to be behind NAT, because it advertises ${advertised} and the managers see ${seen}; advertise the public address and forward UDP port ${port}, or use a VPN`
    return `a firewall probably blocks UDP port ${port} to or from ${vtepAddress}, or ${hostname} is behind NAT or does not have that address`
  }
  return nodes
    .slice(0, MAX_PROBLEMS)
    .map((node) => `${name} cannot reach the tasks on ${node.peer.hostname}: ${causeOf(node)}`)
}

/** Returns the value of `NodeDescription.unreachable_hostnames` that belongs to these sentences. */
export function listHostnames(nodes: readonly UnreachableNode[]): string | undefined {
  const hostnames = nodes.slice(0, MAX_PROBLEMS).map(({ peer }) => peer.hostname)
  return hostnames.length === 0 ? undefined : hostnames.join()
}
