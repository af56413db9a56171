/** Converts networks between the Engine API, the node's data plane and the cluster's objects. */
import { createdDateOf } from '../../shared/base/dates.ts'
import { EssaimError, hasCode, invalidArgument } from '../../shared/base/errors.ts'
import type {
  NetworkContainer,
  NetworkCreateRequest,
  NetworkIpamConfig,
  NetworkResource,
} from '../../shared/api-types/networks.ts'
import type {
  NetworkDefinition,
  NetworkDriver,
  NetworkPlane,
  SandboxState,
  SubnetDefinition,
} from '../../overlay/contract.ts'
import type {
  CreateNetworkRequest,
  Empty,
  GetRequest,
  ListRequest,
  NetworkList,
  NetworkUsage,
  RemoveRequest,
} from '../../../proto/gen/control.ts'
import { NetworkSpec, type IpamConfig, type Network } from '../../../proto/gen/objects.ts'
import { addressPart, pairedAddress, pairOf, Prefix } from '../../shared/ipam/index.ts'
import { timeToJson } from './json.ts'

export type SwarmNetworkRequest = NetworkCreateRequest & Pick<NetworkSpec, 'globalPlugin'>

/** The cluster's networks. Only available on managers. */
export interface SwarmNetworks {
  list(signal?: AbortSignal): Promise<readonly NetworkResource[]>
  /** Finds a network by its id, name or unique id prefix. Returns undefined when there is none. */
  get(reference: string, signal?: AbortSignal): Promise<NetworkResource | undefined>
  /** Returns undefined if the user may not see who uses the network. */
  usage(id: string, signal?: AbortSignal): Promise<NetworkUsage | undefined>
  /** Creates a network and returns its id. */
  create(request: SwarmNetworkRequest, signal?: AbortSignal): Promise<string>
  remove(id: string, signal?: AbortSignal): Promise<void>
}

/** The manager's calls for networks. */
export interface NetworkControl {
  createNetwork(request: CreateNetworkRequest, signal?: AbortSignal): Promise<Network>
  listNetworks(request: ListRequest, signal?: AbortSignal): Promise<NetworkList>
  getNetwork(request: GetRequest, signal?: AbortSignal): Promise<Network>
  getNetworkUsage(request: GetRequest, signal?: AbortSignal): Promise<NetworkUsage>
  removeNetwork(request: RemoveRequest, signal?: AbortSignal): Promise<Empty>
}

export function clusterNetworks(control: NetworkControl): SwarmNetworks {
  return {
    list: async (signal) => (await control.listNetworks({ filters: {} }, signal)).networks.map(clusterNetworkToJson),
    async get(reference, signal) {
      try {
        return clusterNetworkToJson(await control.getNetwork({ reference }, signal))
      } catch (thrown) {
        if (thrown instanceof EssaimError && (thrown.class === 'not-found' || hasCode(thrown, 'network-not-found')))
          return undefined
        throw thrown
      }
    },
    usage: (id, signal) => control.getNetworkUsage({ reference: id }, signal),
    create: async (request, signal) => (await control.createNetwork({ spec: toNetworkSpec(request) }, signal)).id,
    async remove(id, signal) {
      await control.removeNetwork({ reference: id, force: false }, signal)
    },
  }
}

const VNI_OPTION = 'com.docker.network.driver.overlay.vxlanid_list'
/** Says that a freed address is reused last, which is always so. dockerd adds it to the user's IPAM options. */
const SERIAL = { 'com.docker.network.ipam.serial': 'true' }

function clusterNetworkToJson(network: Network): NetworkResource {
  const { spec } = network
  const ipam = network.ipam ?? spec?.ipam
  const ipamOptions = spec?.ipam?.driver?.options ?? {}
  const vni: Readonly<Record<string, string>> = network.vni > 0 ? { [VNI_OPTION]: String(network.vni) } : {}
  return {
    Name: spec?.annotations?.name ?? '',
    Id: network.id,
    Created: timeToJson(createdDateOf(network.meta)),
    Scope: 'swarm',
    Driver: spec?.driver?.name || 'overlay',
    EnableIPv4: true,
    EnableIPv6: spec?.ipv6 ?? false,
    IPAM: {
      Driver: ipam?.driver?.name || 'default',
      Options: Object.keys(ipamOptions).length > 0 ? { ...ipamOptions, ...(!network.nodeLocal && SERIAL) } : null,
      Config: (ipam?.configs ?? []).map(ipamConfigToJson),
    },
    Internal: spec?.internal ?? false,
    Attachable: spec?.attachable ?? false,
    Ingress: spec?.ingress ?? false,
    ConfigFrom: { Network: spec?.configFrom ?? '' },
    ConfigOnly: false,
    Containers: null,
    Options: { ...spec?.driver?.options, ...network.driverState?.options, ...vni },
    Labels: { ...spec?.annotations?.labels },
  }
}

function ipamConfigToJson(config: IpamConfig): NetworkIpamConfig {
  return {
    Subnet: config.subnet,
    ...(config.range === '' ? {} : { IPRange: config.range }),
    ...(config.gateway === '' ? {} : { Gateway: config.gateway }),
    ...(Object.keys(config.reserved).length === 0 ? {} : { AuxiliaryAddresses: config.reserved }),
  }
}

/** Options for new networks by driver (`--default-network-opt`). */
export type NetworkDefaults = ReadonlyMap<string, Readonly<Record<string, string>>>

/**
 * Adds the daemon's default options to a request. If the request omits `EnableIPv4` or `EnableIPv6`, the option
 * `com.docker.network.enable_ipv4` or `com.docker.network.enable_ipv6` decides.
 *
 * @throws invalid-argument `network-option-invalid`
 */
export function withDefaults(request: NetworkCreateRequest, defaults: NetworkDefaults): NetworkCreateRequest {
  if (request.ConfigFrom?.Network) return request
  const options = new Map(Object.entries({ ...defaults.get(request.Driver || 'bridge'), ...request.Options }))
  const isEnabled = (option: string, asked: boolean | undefined, fallback: boolean): boolean => {
    const value = String(asked ?? options.get(option) ?? fallback)
    // The request's field overrides the option. Remove the option, so that `inspect` does not show it.
    if (asked !== undefined) options.delete(option)
    if (/^(true|false|[01])$/i.test(value)) return /^[t1]/i.test(value)
    throw invalidArgument('network-option-invalid', `invalid value "${value}" for ${option}: it must be true or false`)
  }
  const EnableIPv4 = isEnabled('com.docker.network.enable_ipv4', request.EnableIPv4 ?? undefined, true)
  const EnableIPv6 = isEnabled('com.docker.network.enable_ipv6', request.EnableIPv6 ?? undefined, false)
  return { ...request, Options: Object.fromEntries(options), EnableIPv4, EnableIPv6 }
}

/** @throws invalid-argument `config-only`, `no-ipv4` */
export function toNetworkSpec(request: SwarmNetworkRequest): NetworkSpec {
  if (request.ConfigOnly === true)
    throw invalidArgument(
      'config-only',
      'a config-only network exists on one node only: leave out the scope and the driver',
    )
  if (request.EnableIPv4 === false)
    throw invalidArgument('no-ipv4', 'IPv4 cannot be disabled in a Swarm scoped network')
  const ipam = request.IPAM
  return NetworkSpec.fromPartial({
    annotations: { name: request.Name ?? '', labels: { ...request.Labels } },
    driver: { name: request.Driver || 'overlay', options: { ...request.Options } },
    ipv6: request.EnableIPv6 === true,
    internal: request.Internal === true,
    attachable: request.Attachable === true,
    ingress: request.Ingress === true,
    configFrom: request.ConfigFrom?.Network ?? '',
    globalPlugin: request.globalPlugin,
    ...(ipam
      ? {
          ipam: {
            driver: { name: ipam.Driver || 'default', options: { ...ipam.Options } },
            configs: (ipam.Config ?? []).map((config) => ({
              subnet: config.Subnet ?? '',
              range: config.IPRange ?? '',
              gateway: config.Gateway ?? '',
              reserved: { ...config.AuxiliaryAddresses },
            })),
          },
        }
      : {}),
  })
}

const DRIVERS: readonly NetworkDriver[] = ['bridge', 'macvlan', 'ipvlan', 'host', 'overlay']

/** Converts a request to one for the node's data plane. */
export function localNetworkRequest(request: NetworkCreateRequest): Parameters<NetworkPlane['createNetwork']>[0] {
  // A configuration-only network has no driver, even if the client names one.
  const name = request.ConfigOnly === true ? 'null' : request.Driver || 'bridge'
  const driver = name === 'null' ? 'none' : (DRIVERS.find((known) => known === name) ?? 'plugin')
  const ipamDriver = request.IPAM?.Driver || 'default'
  return {
    name: request.Name ?? '',
    driver,
    ...(driver === 'plugin' && { plugin: name }),
    ...(ipamDriver !== 'default' && { ipam: { driver: ipamDriver, options: { ...request.IPAM?.Options }, pools: [] } }),
    subnets: (request.IPAM?.Config ?? []).map(toSubnet),
    internal: request.Internal === true,
    attachable: request.Attachable === true,
    ingress: false,
    ...(request.EnableIPv4 === false && { ipv4: false }),
    ipv6: request.EnableIPv6 === true,
    labels: { ...request.Labels },
    options: { ...request.Options },
    ...(request.ConfigOnly === true ? { configOnly: true } : {}),
    ...(request.ConfigFrom?.Network ? { configFrom: request.ConfigFrom.Network } : {}),
  }
}

function toSubnet(config: NetworkIpamConfig): SubnetDefinition {
  return {
    subnet: config.Subnet ?? '',
    ...(config.IPRange ? { range: config.IPRange } : {}),
    ...(config.Gateway ? { gateway: config.Gateway } : {}),
    ...(config.AuxiliaryAddresses ? { reserved: config.AuxiliaryAddresses } : {}),
  }
}

export function localNetworkToJson(network: NetworkDefinition): NetworkResource {
  return {
    Name: network.name,
    Id: network.id,
    Created: timeToJson(network.createdAtMs),
    Scope: network.scope,
    Driver: network.driver === 'none' ? 'null' : (network.plugin ?? network.driver),
    EnableIPv4: network.ipv4 ?? true,
    EnableIPv6: network.ipv6,
    IPAM: {
      Driver: network.ipam?.driver ?? 'default',
      Options: Object.keys(network.ipam?.options ?? {}).length > 0 ? { ...network.ipam?.options } : null,
      Config: network.subnets.map((subnet) => ({
        Subnet: subnet.subnet,
        ...(subnet.range ? { IPRange: subnet.range } : {}),
        ...(subnet.gateway ? { Gateway: subnet.gateway } : {}),
        ...(subnet.reserved && Object.keys(subnet.reserved).length > 0 ? { AuxiliaryAddresses: subnet.reserved } : {}),
      })),
    },
    Internal: network.internal,
    Attachable: network.attachable,
    Ingress: network.ingress,
    ConfigFrom: { Network: network.configFrom ?? '' },
    ConfigOnly: network.configOnly ?? false,
    Containers: {},
    Options: network.options,
    Labels: network.labels,
  }
}

/** Returns the endpoints of this node's containers on a network, by container. */
export function containersOf(
  networkId: string,
  sandboxes: readonly SandboxState[],
): Readonly<Record<string, NetworkContainer>> {
  return Object.fromEntries(
    sandboxes.flatMap((sandbox) => {
      const endpoint = sandbox.endpoints.find((each) => each.networkId === networkId)
      if (endpoint === undefined) return []
      const container: NetworkContainer = {
        Name: endpoint.dnsNames[0] ?? '',
        EndpointID: endpoint.endpointId,
        MacAddress: endpoint.macAddress,
        IPv4Address: endpoint.address === '' ? '' : `${endpoint.address}/${endpoint.prefixLength}`,
        IPv6Address: endpoint.ipv6 === undefined ? '' : `${endpoint.ipv6.address}/${endpoint.ipv6.prefixLength}`,
      }
      return [[sandbox.containerId, container]]
    }),
  )
}

const LARGEST_UINT64 = 2n ** 64n - 1n

/** Returns the numbers of used and free addresses. @param assigned with or without prefix lengths */
export function networkStatus(network: NetworkResource, assigned: readonly string[]): object {
  const configs = network.IPAM.Config ?? []
  // The cluster stores only IPv4 addresses, and derives the IPv6 addresses from them.
  const pair = network.Scope === 'swarm' ? pairOf(configs.map(({ Subnet = '' }) => ({ subnet: Subnet }))) : undefined
  const derived = pair
    ? assigned.flatMap((each) => pairedAddress(pair.subnet, pair.subnet6, addressPart(each)) ?? [])
    : []
  const subnets = configs.flatMap((config) => {
    const subnet = Prefix.parse(config.Subnet ?? '')
    return subnet ? [[subnet.text, subnetStatus(subnet, config, [...assigned, ...derived])] as const] : []
  })
  return { IPAM: subnets.length === 0 ? {} : { Subnets: Object.fromEntries(subnets) } }
}

function subnetStatus(
  subnet: Prefix,
  { IPRange = '', Gateway = '', AuxiliaryAddresses }: NetworkIpamConfig,
  assigned: readonly string[],
): object {
  const broadcast = subnet.family === 4 ? [subnet.at(subnet.size - 1n)] : []
  const reserved = subnet.size > 2n ? [subnet.at(0n), ...broadcast] : []
  const used = [...reserved, Gateway, ...Object.values(AuxiliaryAddresses ?? {}), ...assigned]
  const countIn = (prefix: Prefix): number => new Set(used.flatMap((address) => prefix.member(address) ?? [])).size
  const range = Prefix.parse(IPRange) ?? subnet
  return { IPsInUse: countIn(subnet), DynamicIPsAvailable: uint64(range.size - BigInt(countIn(range))) }
}

/**
 * Returns a value of at most 2^64 - 1 that `JSON.stringify` writes with all digits. A JavaScript number could be
 * rounded up to 2^64, which Go's clients cannot read as a `uint64`.
 */
function uint64(value: bigint): unknown {
  const { rawJSON } = JSON as JSON & { readonly rawJSON: (text: string) => unknown }
  return rawJSON(String(value > LARGEST_UINT64 ? LARGEST_UINT64 : value))
}

/** Returns the services on a network, by name. */
export function networkServices({ services }: NetworkUsage): object {
  const entries = services.map(({ name, virtualAddress, ports, tasks }): [string, object] => [
    name,
    {
      VIP: addressPart(virtualAddress),
      Ports: ports.map(({ targetPort, publishedPort }) => `Target: ${targetPort}, Publish: ${publishedPort}`),
      LocalLBIndex: 0,
      Tasks: tasks.map((task) => ({
        Name: task.name,
        EndpointID: task.id,
        EndpointIP: addressPart(task.address),
        Info: { 'Host IP': task.nodeAddress },
      })),
    },
  ])
  return Object.fromEntries(entries)
}
