/** The protocol of network plugins. Source: moby, libnetwork/docs/remote.md. */
import { failedPrecondition, hasCode } from '../../../shared/base/errors.ts'
import type {
  EndpointRequest,
  EndpointState,
  NetworkDefinition,
  PluginLink,
  HostPortBinding,
} from '../../../overlay/contract.ts'
import { familyOf, prefixLengthPart, type Family } from '../../../shared/ipam/index.ts'
import type { PluginCatalog } from '../catalog.ts'
import { list, nothing, object, text, type Shape } from '../shape.ts'
import { addressIn, cidrIn, formatCidr, everyAddress, parsed, required, subnet } from './addresses.ts'
import type { Defer } from './claims.ts'

/** Docker's IPAM driver that assigns nothing. The network plugin then has its own source of addresses, such as DHCP. */
export const NO_IPAM = 'null'

const OPTION = 'com.docker.network'
const PROTOCOL_NUMBERS = { tcp: 6, udp: 17, sctp: 132 } as const

const matching = (expected: string, pattern: RegExp): Shape<string | undefined> =>
  parsed(expected, (given) => pattern.exec(given)?.[0])

export const GET_SCOPE = { method: 'NetworkDriver.GetCapabilities', body: {}, reply: object({ Scope: text }) }

const CREATED = object({
  Interface: object({
    Address: cidrIn(everyAddress(4)),
    AddressIPv6: cidrIn(everyAddress(6)),
    MacAddress: matching('a MAC address', /^[\da-f]{2}(:[\da-f]{2}){5}$/i),
  }),
})
const JOINED = object({
  InterfaceName: object({
    SrcName: required(matching('the name of an interface', /^[\w.-]{1,15}$/)),
    DstPrefix: matching('at most 12 letters and digits', /^[\w-]{1,12}$/),
  }),
  Gateway: addressIn(everyAddress(4)),
  GatewayIPv6: addressIn(everyAddress(6)),
  StaticRoutes: list(object({ Destination: required(subnet), NextHop: addressIn(everyAddress(4), everyAddress(6)) })),
})

export interface Joining {
  readonly endpoint: EndpointState
  readonly request: EndpointRequest
  readonly netnsPath: string
  /** Ports that the plugin should publish. */
  readonly ports: readonly HostPortBinding[]
}

export class DriverPlugin {
  readonly #catalog: PluginCatalog
  readonly #name: string
  readonly #defer: Defer

  constructor(catalog: PluginCatalog, name: string, defer: Defer) {
    this.#catalog = catalog
    this.#name = name
    this.#defer = defer
  }

  /** @throws failed-precondition `plugin-scope` */
  async requireScope(expected: 'local' | 'global'): Promise<void> {
    const { Scope } = await this.#catalog.call('networkdriver', this.#name, GET_SCOPE)
    if (Scope !== expected)
      throw failedPrecondition('plugin-scope', `network plugin ${this.#name} does not have the scope "${expected}"`, {
        hint: 'create the network on a manager that has the same plugin',
      })
  }

  async createNetwork(network: NetworkDefinition): Promise<void> {
    const Options = {
      [`${OPTION}.generic`]: network.options,
      [`${OPTION}.enable_ipv4`]: network.ipv4 ?? true,
      [`${OPTION}.enable_ipv6`]: network.ipv6,
      ...(network.internal && { [`${OPTION}.internal`]: true }),
    }
    this.#undoWith('DeleteNetwork', { NetworkID: network.id })
    await this.#call(
      'CreateNetwork',
      { NetworkID: network.id, Options, IPv4Data: poolsOf(network, 4), IPv6Data: poolsOf(network, 6) },
      nothing,
    )
  }

  /** Asks the plugin to create an interface on the host. The caller moves it into the container. */
  async join({ endpoint, request, netnsPath, ports }: Joining): Promise<PluginLink> {
    const ids = idsOf(endpoint)
    const Options = { ...request.driverOptions, ...portOptions(ports) }
    const Interface = {
      Address: formatCidr(endpoint),
      AddressIPv6: formatCidr(endpoint.ipv6),
      MacAddress: request.macAddress ?? '',
    }
    this.#undoWith('DeleteEndpoint', ids)
    const created = (await this.#call('CreateEndpoint', { ...ids, Interface, Options }, CREATED)).Interface
    this.#undoWith('Leave', ids)
    const joined = await this.#call('Join', { ...ids, SandboxKey: netnsPath, Options }, JOINED)
    // A plugin may only fill in the addresses that it was not given.
    const { address, prefixLength } = endpoint.address === '' ? (created.Address ?? endpoint) : endpoint
    const ipv6 = endpoint.ipv6 ?? created.AddressIPv6
    return {
      hostName: joined.InterfaceName.SrcName,
      prefix: joined.InterfaceName.DstPrefix ?? 'eth',
      macAddress: (request.macAddress || created.MacAddress)?.toLowerCase() ?? '',
      assigned: {
        address,
        prefixLength,
        gateway: joined.Gateway ?? '',
        ...(ipv6 && { ipv6: { ...ipv6, gateway: joined.GatewayIPv6 ?? '' } }),
      },
      routes: joined.StaticRoutes.map(({ Destination, NextHop }) => ({
        destination: Destination,
        gateway: NextHop ?? '',
      })),
    }
  }

  /** Asks for masquerading and published ports. Plugins need not implement this call. */
  async connectOutside({ endpoint, ports }: Joining): Promise<void> {
    this.#undoWith('RevokeExternalConnectivity', idsOf(endpoint))
    await this.#call('ProgramExternalConnectivity', { ...idsOf(endpoint), Options: portOptions(ports) }, nothing).catch(
      (error: unknown) => {
        if (!hasCode(error, 'plugin-method-unknown')) throw error
      },
    )
  }

  #undoWith(method: string, body: object): void {
    this.#defer({ plugin: this.#name, method: `NetworkDriver.${method}`, body })
  }

  #call<T>(method: string, body: object, reply: Shape<T>): Promise<T> {
    return this.#catalog.call('networkdriver', this.#name, { method: `NetworkDriver.${method}`, body, reply })
  }
}

function idsOf({ networkId, endpointId }: EndpointState): object {
  return { NetworkID: networkId, EndpointID: endpointId }
}

export function poolsOf(
  {
    subnets,
    ipam,
    ipv4 = true,
    ipv6,
    global,
  }: Pick<NetworkDefinition, 'subnets' | 'ipam' | 'ipv4' | 'ipv6' | 'global'>,
  family: Family,
): readonly object[] {
  if (!(family === 4 ? ipv4 : ipv6)) return []
  if (ipam?.driver === NO_IPAM) return [{ AddressSpace: NO_IPAM, Pool: everyAddress(family) }]
  const AddressSpace = ipam?.pools[0]?.addressSpace ?? (global === true ? 'GlobalDefault' : 'LocalDefault')
  return subnets
    .filter((each) => familyOf(each.subnet) === family)
    .map(({ subnet: Pool, gateway, reserved }) => {
      const cidr = (address: string): string => formatCidr({ address, prefixLength: prefixLengthPart(Pool, 0) })
      const AuxAddresses =
        reserved && Object.fromEntries(Object.entries(reserved).map(([name, address]) => [name, cidr(address)]))
      return { AddressSpace, Pool, Gateway: gateway && cidr(gateway), AuxAddresses }
    })
}

function portOptions(ports: readonly HostPortBinding[]): object {
  const map = ports.map(({ protocol, containerPort, hostAddress, hostPort, hostPortEnd = hostPort }) => ({
    Proto: PROTOCOL_NUMBERS[protocol],
    IP: '',
    Port: containerPort,
    HostIP: hostAddress,
    HostPort: hostPort,
    HostPortEnd: hostPortEnd,
  }))
  return {
    [`${OPTION}.portmap`]: map,
    [`${OPTION}.endpoint.exposedports`]: map.map(({ Proto, Port }) => ({ Proto, Port })),
  }
}
