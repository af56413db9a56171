/** Computes the forwarding and neighbour entries of an overlay. */
import { addressPart, isIpv4Text } from '../../shared/ipam/cidr.ts'
import { pairedAddress, pairOf } from '../../shared/ipam/ipv6.ts'
import { memoize } from '../../shared/base/memoize.ts'
import type { ClusterNetworkState, NetworkDefinition } from '../contract.ts'
import { bridgeNameOfOverlay, macOfAddress, tunnelName, WIREGUARD_LINK } from '../model/names.ts'
import { blocksOf, endpointsAt, type Endpoints } from './cluster-groups.ts'
import type { Entries } from './links.ts'
import { endpointAddresses, isEncrypted, type EndpointRecord } from './model.ts'
import { isSameData } from './same-data.ts'

/** An address in CIDR notation, and the node that has it. */
type Placement = Pick<Endpoints[number], 'address' | 'nodeId'>

/** All that decides the remote entries of a network, besides its endpoints. */
interface OverlayFacts extends Pick<ClusterNetworkState, 'nodeId' | 'peers'> {
  readonly network: NetworkDefinition
}

const plannersOf = new WeakMap<NetworkDefinition, RemotePlanner>()

/**
 * Returns a function that computes an overlay's entries from its endpoints. Each address is in only one of the parts.
 *
 * @param interfaces the interfaces of this node's containers on the overlay
 */
export function createEntryPlanner(
  facts: OverlayFacts,
  interfaces: readonly EndpointRecord[],
): (endpoints: Endpoints) => readonly Entries[] {
  const known = plannersOf.get(facts.network)
  const remote = known && isSameData(known.facts, facts) ? known : new RemotePlanner(facts)
  plannersOf.set(facts.network, remote)
  return memoize((endpoints: Endpoints) => {
    // After a failover, the address belongs to a task on another node, while the fenced container still exists here.
    const reachable = interfaces.filter(({ address }) => !remote.hasAddress(endpoints, address))
    return [...remote.plan(endpoints), planLocalEntries(facts.network, reachable)]
  })
}

function planLocalEntries({ vni = 0 }: NetworkDefinition, interfaces: readonly EndpointRecord[]): Entries {
  const link = bridgeNameOfOverlay(vni)
  return {
    forwards: interfaces.map(({ hostInterface, macAddress }) => ({ link: hostInterface, macAddress })),
    tunnelForwards: [],
    neighbours: interfaces.flatMap((each) =>
      endpointAddresses(each).map((address) => ({ link, address, macAddress: each.macAddress })),
    ),
  }
}

/**
 * Plans the entries for endpoints on other nodes: two forwarding entries and a neighbour each. On the ingress network,
 * the other nodes' gateways need them, too.
 */
class RemotePlanner {
  readonly facts: OverlayFacts
  /** The VXLAN addresses of the other nodes, by node id. */
  readonly #vteps: ReadonlyMap<string, string>
  readonly #gatewayAddresses: ReadonlySet<string>
  readonly #gatewayEntries: Entries
  readonly #planBlock = memoize((block: Endpoints) =>
    this.#toEntries(block.filter(({ address }) => !this.#gatewayAddresses.has(addressPart(address)))),
  )

  constructor(facts: OverlayFacts) {
    const others = facts.peers.filter((peer) => peer.nodeId !== facts.nodeId && isIpv4Text(peer.vtepAddress))
    const gateways = others.flatMap(({ nodeId, ingressAddress: address }) =>
      facts.network.ingress && address !== undefined ? { nodeId, address } : [],
    )
    this.facts = facts
    this.#vteps = new Map(others.map((peer) => [peer.nodeId, peer.vtepAddress]))
    this.#gatewayAddresses = new Set(gateways.map(({ address }) => addressPart(address)))
    this.#gatewayEntries = this.#toEntries(gateways)
  }

  plan(endpoints: Endpoints): readonly Entries[] {
    return [...blocksOf(endpoints).map(this.#planBlock), this.#gatewayEntries]
  }

  /** Returns whether `plan` has entries for an address, which is given without a prefix length. */
  hasAddress(endpoints: Endpoints, address: string): boolean {
    if (this.#gatewayAddresses.has(address)) return true
    return endpointsAt(endpoints, address).some(({ nodeId }) => this.#vteps.has(nodeId))
  }

  #toEntries(placements: readonly Placement[]): Entries {
    const { network } = this.facts
    const tunnel = tunnelName(network.vni ?? 0)
    const bridge = bridgeNameOfOverlay(network.vni ?? 0)
    const pair = network.ipv6 ? pairOf(network.subnets) : undefined
    const route = isEncrypted(network) ? { via: WIREGUARD_LINK } : {}
    const targets = placements.flatMap((placement) => {
      const address = addressPart(placement.address)
      const vtep = this.#vteps.get(placement.nodeId)
      return vtep === undefined ? [] : { address, vtep, macAddress: macOfAddress(address) }
    })
    return {
      forwards: targets.map(({ macAddress }) => ({ link: tunnel, macAddress })),
      tunnelForwards: targets.map(({ macAddress, vtep }) => ({ link: tunnel, macAddress, vtep, ...route })),
      neighbours: targets.flatMap(({ address, macAddress }) => {
        const neighbour = { link: bridge, address, macAddress }
        const address6 = pair && pairedAddress(pair.subnet, pair.subnet6, address)
        return address6 === undefined ? neighbour : [neighbour, { ...neighbour, address: address6 }]
      }),
    }
  }
}
