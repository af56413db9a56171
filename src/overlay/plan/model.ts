/** Defines the node's networking as data. The desired links and rules are computed from it. */
import { IPV6_MIN_MTU, OPTION_MTU } from '../../shared/networks/network-mtu.ts'
import { asksForEncryption } from '../../shared/networks/overlay-encryption.ts'
import type {
  BlockedDestinations,
  ClusterNetworkState,
  DnsOptions,
  EndpointRequest,
  EndpointState,
  NetworkDefinition,
  Passage,
  PluginLink,
  HostPortBinding,
} from '../contract.ts'
import type { RecordSet } from './record-set.ts'

/** Bytes that WireGuard adds to each packet between nodes with IPv6 addresses. With IPv4, it is 20 bytes less. */
export const WIREGUARD_OVERHEAD = 80

export function isEncrypted(network: Pick<NetworkDefinition, 'driver' | 'options'>): boolean {
  return network.driver === 'overlay' && asksForEncryption(network.options)
}

/** An endpoint with the data that is needed to remove it. */
export interface EndpointRecord extends EndpointState {
  readonly driver: NetworkDefinition['driver']
  readonly networkName: string
  readonly internal: boolean
  readonly ingress: boolean
  /** Host end of the veth pair; '' for other drivers. */
  readonly hostInterface: string
  /** Set if the interface belongs to a network plugin. */
  readonly borrowed?: Pick<PluginLink, 'hostName' | 'routes'>
  readonly gatewayPriority: number
  readonly links?: EndpointRequest['links']
  readonly driverOptions: Readonly<Record<string, string>>
}

/** Returns the addresses of an endpoint, IPv4 first. */
export const endpointAddresses = ({ address, ipv6 }: Pick<EndpointState, 'address' | 'ipv6'>): readonly string[] =>
  [address, ipv6?.address ?? ''].filter((each) => each !== '')

/** A sandbox, as stored in a file in the run directory. */
export interface SandboxRecord {
  readonly version: 1
  readonly containerId: string
  readonly containerName: string
  readonly hostname: string
  /** See `SandboxRequest`. Absent in records of older versions. */
  readonly stack?: string
  readonly taskId: string
  /** Path of the network namespace; '' when the container uses the host's. */
  readonly netnsPath: string
  readonly dns: DnsOptions
  readonly endpoints: readonly EndpointRecord[]
  readonly ports: readonly HostPortBinding[]
  readonly passages?: readonly Passage[]
  /** See `SandboxRequest`. */
  readonly withoutIpv6?: boolean
  /** See `SandboxRequest`. Absent in records of older versions, where the value is unknown. */
  readonly routes?: boolean
  readonly blocked?: BlockedDestinations
  /** Ports of the DNS server in the namespace; undefined without one. */
  readonly resolver: { readonly udpPort: number; readonly tcpPort: number } | undefined
  /** Whether creation was completed. The next start removes incomplete sandboxes. */
  readonly ready: boolean
}

/** This node's keys for encrypted networks, in base64. */
export interface TunnelKeys {
  readonly publicKey: string
  readonly privateKey: string
}

export interface MeshPort {
  readonly protocol: HostPortBinding['protocol']
  readonly publishedPort: number
  /** The only address of the host at which the port is open. */
  readonly hostAddress?: string
}

export interface Model {
  /** Identifies this daemon in the alias of its links. */
  readonly owner: string
  readonly defaultBridgeName: string
  readonly defaultMtu: number
  /** See `NetworkPlaneOptions`. */
  readonly directRouting?: boolean
  /** MTU of the path between nodes. */
  readonly pathMtu: number
  /** True if no interface has the node's data path address, because a router translates it (1:1 NAT). */
  readonly isBehindNat?: boolean
  readonly networks: readonly NetworkDefinition[]
  readonly sandboxes: readonly SandboxRecord[]
  readonly cluster: ClusterNetworkState | undefined
  readonly tunnelKeys: TunnelKeys
  /** Whether the kernel has WireGuard. Otherwise encrypted networks are not created. */
  readonly encrypts: boolean
  /** The host's own IPv4 addresses. They are read only while a port of the mesh needs them. */
  readonly hostAddresses?: readonly string[]
  /** Ports of the mesh for which this node has a socket. */
  readonly heldMeshPorts: RecordSet<MeshPort>
  /** Addresses of ended endpoints by network. */
  readonly dead: ReadonlyMap<string, readonly string[]>
  readonly neighbourTableSize: number
  /** Endpoints of containers that have filled the connection table. */
  readonly throttled: readonly EndpointRecord[]
  readonly unrouted: UnroutedLinks
}

/**
 * Names of the links that the host had when the plane found forwarding disabled. The plane enables forwarding for
 * containers. That must not make the host a router between its own networks, such as a public and a private one.
 */
export type UnroutedLinks = Readonly<Record<'ip' | 'ip6', readonly string[]>>

/**
 * Returns the table size from which a container's neighbour limit is computed, or undefined for no limit. Containers
 * with CAP_NET_ADMIN have none, because they could delete the rules. Containers on ipvlan have none either, because
 * there each destination can be a next hop.
 */
export function neighbourLimitOf(model: Model, sandbox: SandboxRecord, family: 'ip' | 'ip6'): number | undefined {
  const endpoints = sandbox.endpoints.filter((endpoint) => family === 'ip' || endpoint.ipv6 !== undefined)
  const exempt = sandbox.routes !== false || endpoints.some((endpoint) => endpoint.driver === 'ipvlan')
  return exempt || endpoints.length === 0 ? undefined : model.neighbourTableSize
}

/** Names of options, the same as in Docker's bridge driver. */
export const OPTION_BRIDGE_NAME = 'com.docker.network.bridge.name'
export const OPTION_MASQUERADE = 'com.docker.network.bridge.enable_ip_masquerade'
export const OPTION_INTER_CONTAINER = 'com.docker.network.bridge.enable_icc'
export const OPTION_HOST_BINDING = 'com.docker.network.bridge.host_binding_ipv4'
export const OPTION_DEFAULT_BRIDGE = 'com.docker.network.bridge.default_bridge'
export { OPTION_MTU }

/** Names of the auxiliary addresses that containers use as their gateway instead of the bridge, by family. */
export const OTHER_GATEWAY = { 4: 'DefaultGatewayIPv4', 6: 'DefaultGatewayIPv6' } as const

/** Bytes that VXLAN adds to each packet: outer Ethernet, IP, UDP and VXLAN headers. */
export const VXLAN_OVERHEAD = 50

export function isTrue(value: string | undefined, fallback: boolean): boolean {
  if (value === undefined || value === '') return fallback
  return value === 'true' || value === '1' || value === 'TRUE' || value === 'True'
}

export function isDefaultBridge(network: NetworkDefinition): boolean {
  return network.driver === 'bridge' && isTrue(network.options[OPTION_DEFAULT_BRIDGE], false)
}

/**
 * Returns the MTU of the network's interfaces. If IPv6 needs more than the path allows, the tunnel's packets are
 * fragmented.
 */
export function mtuOf(model: Pick<Model, 'defaultMtu' | 'pathMtu'>, network: NetworkDefinition): number {
  const asked = Number(network.options[OPTION_MTU] ?? '')
  const overhead = VXLAN_OVERHEAD + (isEncrypted(network) ? WIREGUARD_OVERHEAD : 0)
  const usual = network.driver === 'overlay' ? model.pathMtu - overhead : model.defaultMtu
  const mtu = Number.isInteger(asked) && asked >= 68 && asked <= 65_535 ? asked : usual
  return network.ipv6 ? Math.max(mtu, IPV6_MIN_MTU) : mtu
}

/**
 * Returns the endpoint that provides the default route: the one with the highest priority, then the first by network
 * name. Internal and ingress networks are excluded.
 */
export function gatewayEndpoint(endpoints: readonly EndpointRecord[]): EndpointRecord | undefined {
  return byPriority(endpoints.filter((endpoint) => endpoint.gateway !== ''))
}

/** Returns the endpoint that provides the IPv6 default route. It can be a different one. */
export function gatewayEndpoint6(endpoints: readonly EndpointRecord[]): EndpointRecord | undefined {
  return byPriority(endpoints.filter((endpoint) => (endpoint.ipv6?.gateway ?? '') !== ''))
}

function byPriority(endpoints: readonly EndpointRecord[]): EndpointRecord | undefined {
  return endpoints
    .filter((endpoint) => !endpoint.internal && !endpoint.ingress)
    .toSorted(
      (left, right) => right.gatewayPriority - left.gatewayPriority || (left.networkName < right.networkName ? -1 : 1),
    )[0]
}

/**
 * Returns the endpoint that receives the container's published ports: the one with the default route, among bridge and
 * overlay networks. A task without such a network receives them on the ingress network.
 */
export function publishingEndpoint(endpoints: readonly EndpointRecord[]): EndpointRecord | undefined {
  const bridged = endpoints.filter((endpoint) => endpoint.driver === 'bridge' || endpoint.driver === 'overlay')
  return gatewayEndpoint(bridged) ?? bridged.find((endpoint) => endpoint.ingress)
}

/**
 * Returns the endpoint that receives ports published on IPv6 addresses. Returns undefined when the container has no
 * IPv6.
 */
export function publishingEndpoint6(endpoints: readonly EndpointRecord[]): EndpointRecord | undefined {
  return gatewayEndpoint6(endpoints.filter((endpoint) => endpoint.driver === 'bridge' || endpoint.driver === 'overlay'))
}

/** Returns whether the managers assign a network's addresses, and tell all nodes its names. */
export const hasClusterAddresses = ({ driver, global }: NetworkDefinition): boolean =>
  driver === 'overlay' || global === true
