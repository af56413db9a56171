/** Computes the host's links and the inputs of its tables from the model. */
import type { ClusterNetworkState, NetworkDefinition } from '../contract.ts'
import { addressPart, isIpv4Text, prefixLengthPart } from '../ipam/cidr.ts'
import { isIpv6Text, pairedAddress, pairOf } from '../ipam/ipv6.ts'
import type { Family } from '../ipam/prefix.ts'
import type { HostRulesInput, RulesBridge } from '../rules/host.ts'
import type { RulesForward, RulesMeshPort } from '../rules/published.ts'
import type { RulesIngress } from '../rules/container.ts'
import { gatewayMode, isHostGateway, parentName, sourceAddress } from './driver-options.ts'
import { wireguardPlan } from './encryption.ts'
import {
  noEntries,
  ROUTER_ADDRESS,
  type Forward,
  type Neighbour,
  type TunnelForward,
  type BridgePlan,
  type HostLinks,
  type TunnelPlan,
} from './links.ts'
import {
  isEncrypted,
  gatewayEndpoint,
  isDefaultBridge,
  isTrue,
  mtuOf,
  OPTION_BRIDGE_NAME,
  OPTION_INTER_CONTAINER,
  OPTION_MASQUERADE,
  publishingEndpoint,
  publishingEndpoint6,
  type EndpointRecord,
  type Model,
  type SandboxRecord,
} from './model.ts'
import {
  aliasOf,
  bridgeNameOfLocal,
  bridgeNameOfOverlay,
  macOfAddress,
  macOfTunnel,
  tunnelName,
  WIREGUARD_LINK,
} from '../model/names.ts'
import { directAccess, hiddenSources, passagesOf } from './publishing.ts'
import { RecordSet } from './record-set.ts'
import { addressWithin } from './host-addresses.ts'

/** Returns this node's own entry among the peers. */
export function selfPeer(cluster: ClusterNetworkState): ClusterNetworkState['peers'][number] | undefined {
  return cluster.peers.find((peer) => peer.nodeId === cluster.nodeId)
}

/**
 * Returns the overlays that this node needs: those of its containers, and the ingress network. The managers assign the
 * ingress network only while there are published ports or HTTP routes.
 */
export function overlaysInUse(model: Model): readonly NetworkDefinition[] {
  const { cluster } = model
  if (cluster === undefined) return []
  const used = new Set(model.sandboxes.flatMap((sandbox) => sandbox.endpoints.map((endpoint) => endpoint.networkId)))
  const self = selfPeer(cluster)
  return cluster.networks.filter((network) => {
    if (network.driver !== 'overlay' || network.vni === undefined || (isEncrypted(network) && !model.encrypts))
      return false
    return used.has(network.id) || (network.ingress && self?.ingressAddress !== undefined)
  })
}

export function bridgeNameOf(model: Pick<Model, 'defaultBridgeName'>, network: NetworkDefinition): string {
  if (network.driver === 'overlay') return bridgeNameOfOverlay(network.vni ?? 0)
  if (isDefaultBridge(network)) return model.defaultBridgeName
  return network.options[OPTION_BRIDGE_NAME] || bridgeNameOfLocal(network.id)
}

/** Returns the address of the bridge in CIDR notation; '' for none. */
function bridgeAddress(model: Model, network: NetworkDefinition): string {
  const [subnet] = network.subnets
  if (subnet?.gateway === undefined || network.ipv4 === false || !isHostGateway(network, 4)) return ''
  const length = prefixLengthPart(subnet.subnet, 24)
  if (network.driver === 'overlay' && network.ingress) {
    return (model.cluster === undefined ? undefined : selfPeer(model.cluster)?.ingressAddress) ?? ''
  }
  if (network.driver === 'overlay' && network.internal) return ''
  return `${addressPart(subnet.gateway)}/${length}`
}

/**
 * Returns the IPv6 address of the bridge in CIDR notation. It is the same on all nodes of an overlay. Returns undefined
 * without IPv6.
 */
function bridgeAddress6(network: NetworkDefinition): string | undefined {
  const subnet = network.ipv6 ? network.subnets.find((each) => isIpv6Text(each.subnet)) : undefined
  if (subnet === undefined) return undefined
  if (subnet.gateway === undefined || !isHostGateway(network, 6) || (network.driver === 'overlay' && network.internal))
    return ''
  return `${addressPart(subnet.gateway)}/${prefixLengthPart(subnet.subnet, 64)}`
}

/** Returns a MAC address that is derived from the bridge's address, or from the gateway's when the bridge has none. */
function bridgeMac(network: NetworkDefinition, address: string): string {
  const [subnet] = network.subnets
  return macOfAddress(addressPart(address === '' ? (subnet?.gateway ?? '') : address))
}

function bridgePlan(model: Model, network: NetworkDefinition, published: boolean): BridgePlan {
  const address = bridgeAddress(model, network)
  const gateway6 = bridgeAddress6(network)
  const name = bridgeNameOf(model, network)
  const gateways = network.driver === 'overlay' ? [address, gateway6 ?? ''].filter((each) => each !== '') : []
  const isOld = model.oldBridges?.includes(name) === true
  const address6 = gateways.some(isIpv6Text) && !isOld ? `${ROUTER_ADDRESS}/64` : gateway6
  return {
    macAddress: bridgeMac(network, address),
    mtu: mtuOf(model, network),
    address,
    ...(address6 === undefined ? {} : { address6 }),
    multicastSnooping: network.driver !== 'overlay',
    alias: aliasOf(model.owner, network.id),
    loopback: published || network.ingress || gateways.length > 0,
    ...(gateways.length > 0 && { routing: { name, gateways, isOld } }),
    ...(network.externalBridge && { external: true }),
  }
}

/** Returns all links and entries that the plane needs in the host's namespace. */
export function desiredLinks(model: Model): HostLinks {
  const bridges = new Map<string, BridgePlan>()
  const tunnels = new Map<string, TunnelPlan>()
  const ports = new Map<string, string>()
  const { forwards, tunnelForwards, neighbours } = noEntries()
  const published = publishedNetworks(model)
  for (const network of model.networks) {
    if (network.driver === 'bridge')
      bridges.set(bridgeNameOf(model, network), bridgePlan(model, network, published.has(network.id)))
  }
  const overlays = overlaysInUse(model)
  for (const network of overlays) {
    bridges.set(bridgeNameOf(model, network), bridgePlan(model, network, published.has(network.id)))
    tunnels.set(tunnelName(network.vni ?? 0), tunnelPlan(model, network))
    if (model.cluster === undefined) continue
    const remote = remoteEntries(model.cluster, network, bridgeNameOf(model, network))
    for (const entry of remote.forwards) forwards.add(entry)
    for (const entry of remote.tunnelForwards) tunnelForwards.add(entry)
    for (const entry of remote.neighbours) neighbours.add(entry)
  }
  for (const sandbox of model.sandboxes) {
    for (const endpoint of sandbox.endpoints) {
      const network = findNetwork(model, endpoint.networkId)
      if (endpoint.hostInterface === '' || network === undefined) continue
      const bridge = bridgeNameOf(model, network)
      ports.set(endpoint.hostInterface, bridge)
      if (network.driver !== 'overlay') continue
      const { macAddress } = endpoint
      forwards.add({ link: endpoint.hostInterface, macAddress })
      neighbours.add({ link: bridge, address: endpoint.address, macAddress })
      if (endpoint.ipv6 !== undefined) neighbours.add({ link: bridge, address: endpoint.ipv6.address, macAddress })
    }
  }
  const parents = new Map(
    model.networks
      .filter((network) => network.createsParent)
      .map((network) => [parentName(network), { alias: aliasOf(model.owner, 'parent') }]),
  )
  return {
    bridges,
    tunnels,
    parents,
    ports,
    forwards,
    tunnelForwards,
    neighbours,
    wireguard: wireguardPlan(model, overlays),
  }
}

export function findNetwork(model: Model, id: string): NetworkDefinition | undefined {
  return (
    model.networks.find((network) => network.id === id) ?? model.cluster?.networks.find((network) => network.id === id)
  )
}

function publishedNetworks(model: Model): ReadonlySet<string> {
  const found = new Set<string>()
  for (const sandbox of model.sandboxes) {
    const endpoint = sandbox.ports.length > 0 ? publishingEndpoint(sandbox.endpoints) : undefined
    if (endpoint !== undefined) found.add(endpoint.networkId)
  }
  return found
}

function tunnelPlan(model: Model, network: NetworkDefinition): TunnelPlan {
  const vni = network.vni ?? 0
  return {
    bridge: bridgeNameOf(model, network),
    vni,
    // Behind NAT, the kernel chooses the private address. Inside WireGuard no router translates, and its device has the
    // public one.
    local: model.isBehindNat === true && !isEncrypted(network) ? '' : (model.cluster?.dataPathAddress ?? ''),
    port: model.cluster?.dataPathPort ?? 4789,
    macAddress: macOfTunnel(vni),
    mtu: mtuOf(model, network),
    alias: aliasOf(model.owner, network.id),
  }
}

interface RemoteEntries {
  readonly forwards: Forward[]
  readonly tunnelForwards: TunnelForward[]
  readonly neighbours: Neighbour[]
}

/** Cached entries by cluster state and network. Sandboxes of this node do not affect them. */
const remoteEntriesOf = new WeakMap<ClusterNetworkState, Map<string, RemoteEntries>>()

/**
 * Returns the entries for endpoints on other nodes: two forwarding entries and a neighbour each. On the ingress
 * network, the other nodes' gateways need them, too.
 */
function remoteEntries(cluster: ClusterNetworkState, network: NetworkDefinition, bridge: string): RemoteEntries {
  const known = remoteEntriesOf.get(cluster)
  const cached = known?.get(network.id)
  if (cached !== undefined) return cached
  const tunnel = tunnelName(network.vni ?? 0)
  const pair = network.ipv6 ? pairOf(network.subnets) : undefined
  const vteps = new Map(cluster.peers.map((peer) => [peer.nodeId, peer.vtepAddress]))
  const entries: RemoteEntries = { forwards: [], tunnelForwards: [], neighbours: [] }
  const add = (address: string, nodeId: string): void => {
    const vtep = vteps.get(nodeId)
    if (nodeId === cluster.nodeId || vtep === undefined || !isIpv4Text(vtep)) return
    const macAddress = macOfAddress(address)
    entries.forwards.push({ link: tunnel, macAddress })
    entries.tunnelForwards.push({
      link: tunnel,
      macAddress,
      vtep,
      ...(isEncrypted(network) && { via: WIREGUARD_LINK }),
    })
    entries.neighbours.push({ link: bridge, address, macAddress })
    const address6 = pair === undefined ? undefined : pairedAddress(pair.subnet, pair.subnet6, address)
    if (address6 !== undefined) entries.neighbours.push({ link: bridge, address: address6, macAddress })
  }
  for (const endpoint of cluster.endpoints)
    if (endpoint.networkId === network.id) add(addressPart(endpoint.address), endpoint.nodeId)
  if (network.ingress) {
    for (const peer of cluster.peers)
      if (peer.ingressAddress !== undefined) add(addressPart(peer.ingressAddress), peer.nodeId)
  }
  if (known === undefined) remoteEntriesOf.set(cluster, new Map([[network.id, entries]]))
  else known.set(network.id, entries)
  return entries
}

/** Returns the subnets of an overlay. Other drivers have none. */
function overlaySubnets(network: NetworkDefinition, family: Family): readonly string[] {
  if (network.driver !== 'overlay') return []
  return network.subnets.map(({ subnet }) => subnet).filter((subnet) => isIpv6Text(subnet) === (family === 6))
}

function rulesBridge(model: Model, network: NetworkDefinition, family: Family): RulesBridge {
  const addresses = family === 4 ? [bridgeAddress(model, network)] : [bridgeAddress6(network) ?? '', ROUTER_ADDRESS]
  const translates = !network.internal && !network.ingress && gatewayMode(network, family) !== 'routed'
  return {
    addresses: addresses.filter((address) => address !== '').map(addressPart),
    subnets: overlaySubnets(network, family),
    name: bridgeNameOf(model, network),
    internal: network.internal,
    sourceAddress: sourceAddress(network, family),
    direct: directAccess(model, network, family),
    masquerade: translates && isTrue(network.options[OPTION_MASQUERADE], true),
    kind: network.driver === 'overlay' ? (network.ingress ? 'ingress' : 'overlay') : 'local',
    interContainer: isTrue(network.options[OPTION_INTER_CONTAINER], true),
    macAddress: bridgeMac(network, bridgeAddress(model, network)),
    mtu: mtuOf(model, network),
  }
}

type Backends = RecordSet<{ networkId: string; serviceId: string; addresses: string[] }, 'networkId' | 'serviceId'>

/**
 * Returns the addresses of serving endpoints by service and network. They are sorted as text, so that equal states give
 * equal rules.
 */
export function backendsOf(cluster: ClusterNetworkState): Backends {
  const found: Backends = new RecordSet(['networkId', 'serviceId'])
  for (const { networkId, serviceId, address, serving } of cluster.endpoints) {
    if (!serving || serviceId === '') continue
    const known = found.get({ networkId, serviceId })
    if (known === undefined) found.add({ networkId, serviceId, addresses: [addressPart(address)] })
    else known.addresses.push(addressPart(address))
  }
  for (const { addresses } of found) addresses.sort()
  return found
}

/** Returns whether a port of the mesh is limited to some addresses of the nodes. */
export const hasLimitedPorts = (cluster: ClusterNetworkState | undefined): boolean =>
  cluster?.services.some(({ ports }) => ports.some((port) => port.hostAddress !== undefined)) === true

/** Returns the ports of the mesh that this node publishes, with their backends. */
export function meshPorts(model: Model): readonly RulesMeshPort[] {
  const { cluster } = model
  const ingress = overlaysInUse(model).find((network) => network.ingress)
  if (cluster === undefined || ingress === undefined) return []
  const backends = backendsOf(cluster)
  return cluster.services
    .filter((service) => service.networkId === ingress.id)
    .flatMap((service) => {
      const addresses = backends.get(service)?.addresses ?? []
      return service.ports.flatMap((port): readonly RulesMeshPort[] => {
        if (port.hostAddress === undefined) return [{ ...port, backends: addresses }]
        const hostAddress = addressWithin(port.hostAddress, model.hostAddresses ?? [])
        return hostAddress === undefined ? [] : [{ ...port, hostAddress, backends: addresses }]
      })
    })
}

export function hostRulesInput(model: Model): HostRulesInput {
  const overlays = overlaysInUse(model)
  const bridged = [...model.networks.filter((network) => network.driver === 'bridge'), ...overlays]
  const forwards: RulesForward[] = []
  const selfPairs: [string, string][] = []
  for (const sandbox of model.sandboxes) {
    const target = publishingEndpoint(sandbox.endpoints)
    if (target !== undefined) {
      // With br_netfilter, a request to the container's own published port stays on the bridge. It would come back with
      // the container's own address as source.
      if (sandbox.ports.length > 0) selfPairs.push([target.address, target.address])
      for (const port of sandbox.ports) {
        if (isIpv6Text(port.hostAddress)) continue
        forwards.push({
          ...port,
          targetAddress: target.address,
          targetPort: port.containerPort,
          isOnOverlay: target.driver === 'overlay',
        })
      }
    }
    const ingress = sandbox.endpoints.find((endpoint) => endpoint.ingress)
    const gateway = gatewayEndpoint(sandbox.endpoints)
    if (ingress === undefined) continue
    if (gateway !== undefined) selfPairs.push([gateway.address, ingress.address])
    else selfPairs.push([ingress.address, ingress.address])
  }
  return {
    bridges: bridged.map((network) => rulesBridge(model, network, 4)),
    forwards,
    mesh: meshPorts(model).filter((port) => model.heldMeshPorts.has(port)),
    selfPairs,
    apart: endpointsApart(model).flatMap((endpoint) => endpoint.address || []),
    passages: passagesOf(model, () => model.defaultBridgeName),
    outgoing: model.sandboxes
      .filter((sandbox) => sandbox.endpoints.every((endpoint) => endpoint.ingress))
      .flatMap((sandbox) => sandbox.endpoints.map((endpoint) => endpoint.address)),
    dead: overlays.flatMap((network) => model.dead.get(network.id) ?? []),
    relayed: proxyPorts(model),
    vxlanPort: model.cluster?.dataPathPort,
    ...hiddenSources(model, 4),
    hasOldBridges: (model.oldBridges ?? []).length > 0,
    vteps: otherVteps(model.cluster),
    gateways: ingressGateways(model).map(({ address }) => address),
    encryptedVnis: overlays.filter(isEncrypted).map((network) => network.vni ?? 0),
    neighbourTableSize: model.neighbourTableSize,
    throttled: model.throttled.flatMap((endpoint) => endpoint.address || []),
    unrouted: model.unrouted.ip,
  }
}

/** Returns the input of the IPv6 table. Returns undefined when no network has IPv6: the table is then not needed. */
export function hostRulesInput6(model: Model): HostRulesInput | undefined {
  const networks = [...model.networks.filter((network) => network.driver === 'bridge'), ...overlaysInUse(model)].filter(
    (network) => network.ipv6,
  )
  if (networks.length === 0) return undefined
  const published = model.sandboxes.flatMap((sandbox) => {
    const endpoint = sandbox.ports.length > 0 ? publishingEndpoint6(sandbox.endpoints) : undefined
    if (endpoint?.ipv6 === undefined) return []
    const ports = sandbox.ports.filter((port) => isIpv6Text(port.hostAddress))
    return [{ target: endpoint.ipv6.address, ports, isOnOverlay: endpoint.driver === 'overlay' }]
  })
  return {
    bridges: networks.map((network) => rulesBridge(model, network, 6)),
    forwards: published.flatMap(({ target, ports, isOnOverlay }) =>
      ports.map((port) => ({ ...port, targetAddress: target, targetPort: port.containerPort, isOnOverlay })),
    ),
    mesh: [],
    selfPairs: published.map(({ target }) => [target, target] as const),
    apart: endpointsApart(model).flatMap((endpoint) => endpoint.ipv6?.address ?? []),
    outgoing: [],
    dead: networks.flatMap((network) => deadOf6(model, network)),
    relayed: relayedPorts(model),
    ...hiddenSources(model, 6),
    hasOldBridges: (model.oldBridges ?? []).length > 0,
    vxlanPort: undefined,
    vteps: [],
    encryptedVnis: [],
    neighbourTableSize: model.neighbourTableSize,
    throttled: model.throttled.flatMap((endpoint) => endpoint.ipv6?.address ?? []),
    unrouted: model.unrouted.ip6,
  }
}

/** Returns true for a bridge network whose containers can only reach each other through published ports. */
export const isApart = (network: NetworkDefinition | undefined): boolean =>
  network?.driver === 'bridge' && !isTrue(network.options[OPTION_INTER_CONTAINER], true)

const endpointsApart = (model: Model): readonly EndpointRecord[] =>
  model.sandboxes
    .flatMap((sandbox) => sandbox.endpoints)
    .filter((endpoint) => isApart(findNetwork(model, endpoint.networkId)))

/**
 * Returns the other nodes' VXLAN addresses. Invalid ones are left out: each node reports its own address, and one
 * invalid address would make the whole nftables set fail.
 */
const otherVteps = (cluster: ClusterNetworkState | undefined): readonly string[] =>
  (cluster?.peers ?? [])
    .filter((peer) => peer.nodeId !== cluster?.nodeId && isIpv4Text(peer.vtepAddress))
    .map((peer) => peer.vtepAddress)

/** Returns the ports at which a process of the host may pass connections on to containers. */
function relayedPorts(model: Model): HostRulesInput['relayed'] {
  const published = model.sandboxes
    .flatMap((sandbox) => sandbox.ports)
    .filter((port) => port.hostAddress === '' || port.hostAddress === '::')
    .map((port) => ({ protocol: port.protocol, port: port.hostPort }))
  const mesh = meshPorts(model).map((port) => ({ protocol: port.protocol, port: port.publishedPort }))
  return [...published, ...mesh, ...proxyPorts(model)]
}

const proxyPorts = ({ cluster }: Model): HostRulesInput['relayed'] =>
  (cluster?.proxyPorts ?? []).map((port) => ({ protocol: 'tcp', port }))

/** Returns the IPv6 addresses of ended endpoints on a network. */
export function deadOf6(model: Pick<Model, 'dead'>, network: NetworkDefinition): readonly string[] {
  const pair = network.ipv6 ? pairOf(network.subnets) : undefined
  return pair === undefined
    ? []
    : (model.dead.get(network.id) ?? []).flatMap((address) => pairedAddress(pair.subnet, pair.subnet6, address) ?? [])
}

/** Returns the IPv4 address of a cluster endpoint, and its IPv6 address if it has one. */
export function addressesOf(
  cluster: ClusterNetworkState | undefined,
  endpoint: { readonly networkId: string; readonly address: string },
): readonly string[] {
  const address = addressPart(endpoint.address)
  const network = cluster?.networks.find((each) => each.id === endpoint.networkId)
  const pair = network?.ipv6 === true ? pairOf(network.subnets) : undefined
  const address6 = pair === undefined ? undefined : pairedAddress(pair.subnet, pair.subnet6, address)
  return address6 === undefined ? [address] : [address, address6]
}

export interface IngressGateway {
  readonly address: string
  readonly macAddress: string
  readonly ordinal: number
}

/** Returns the gateways of all nodes on the ingress network, including this node's. */
export function ingressGateways(model: Pick<Model, 'cluster'>): readonly IngressGateway[] {
  return (model.cluster?.peers ?? []).flatMap((peer) => {
    if (peer.ingressAddress === undefined) return []
    const address = addressPart(peer.ingressAddress)
    return [{ address, macAddress: macOfAddress(address), ordinal: peer.ordinal }]
  })
}

/**
 * Returns how a sandbox's replies go back through the mesh. Returns undefined when it is not on the ingress network.
 */
export function rulesIngress(model: Pick<Model, 'cluster'>, sandbox: SandboxRecord): RulesIngress | undefined {
  const ingress = sandbox.endpoints.find((endpoint) => endpoint.ingress)
  if (ingress === undefined) return undefined
  return {
    interfaceName: ingress.interfaceName,
    address: ingress.address,
    gateways: ingressGateways(model),
    overlaySubnets: (model.cluster?.networks ?? [])
      .filter(({ id }) => id !== ingress.networkId && sandbox.endpoints.some(({ networkId }) => networkId === id))
      .flatMap((network) => overlaySubnets(network, 4)),
    serverAddress: gatewayEndpoint(sandbox.endpoints)?.address,
  }
}

export interface NetworkAddress {
  readonly networkId: string
  readonly address: string
}

/** Returns the addresses of the cluster's endpoints, without prefix lengths. */
export function clusterAddresses(cluster: ClusterNetworkState | undefined): RecordSet<NetworkAddress> {
  const addresses = cluster?.endpoints.map(({ networkId, address }) => ({ networkId, address: addressPart(address) }))
  return new RecordSet(['networkId', 'address'], addresses)
}
