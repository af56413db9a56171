/** The protocol of IPAM plugins. Source: moby, libnetwork/docs/ipam.md. */
import { hasCode, invalidArgument } from '../../../shared/base/errors.ts'
import { systemRandom } from '../../../shared/base/ids.ts'
import type {
  EndpointRequest,
  ExternalIpam,
  Ipv6State,
  NetworkDefinition,
  SubnetDefinition,
} from '../../../overlay/contract.ts'
import { familyOf, Prefix, type Family } from '../../../shared/ipam/index.ts'
import type { PluginCatalog } from '../catalog.ts'
import { flag, nothing, object, text, type Shape } from '../shape.ts'
import { addressIn, cidrIn, everyAddress, required, subnet, type HostAddress } from './addresses.ts'
import type { Defer, ClaimRelease } from './claims.ts'

export const GATEWAY = 'com.docker.network.gateway'
const MAC_ADDRESS = 'com.docker.network.endpoint.macaddress'
export const CAPABILITIES = object({ RequiresMACAddress: flag, RequiresRequestReplay: flag })

type Network = Pick<NetworkDefinition, 'subnets' | 'ipv4' | 'ipv6'>
type Pool = ExternalIpam['pools'][number]

export class IpamPlugin {
  readonly #catalog: PluginCatalog
  readonly #ipam: ExternalIpam
  readonly #defer: Defer

  constructor(catalog: PluginCatalog, ipam: ExternalIpam, defer: Defer) {
    this.#catalog = catalog
    this.#ipam = ipam
    this.#defer = defer
  }

  /**
   * Requests again the pools and addresses that are held from before essaimd's start. Does so only if the plugin
   * reports `RequiresRequestReplay`, which means that it does not store them.
   */
  async replay(held: readonly ClaimRelease[]): Promise<void> {
    const requests = held.flatMap(({ plugin, replay }) => (plugin === this.#ipam.driver && replay ? [replay] : []))
    if (requests.length === 0 || !(await this.#capabilities()).RequiresRequestReplay) return
    for (const { method, body } of requests) {
      await this.#call(method, body, nothing).catch((error: unknown) => {
        // A plugin that has kept running knows the address already.
        if (!hasCode(error, 'plugin-refused')) throw error
      })
    }
  }

  /** Requests the subnets of a new network, with their gateways and reserved addresses. */
  async requestPools(network: Network): Promise<{ subnets: SubnetDefinition[]; ipam: ExternalIpam }> {
    const spaces = await this.#call('GetDefaultAddressSpaces', {}, object({ LocalDefaultAddressSpace: text }))
    const subnets: SubnetDefinition[] = []
    const pools: Pool[] = []
    for (const family of familiesOf(network)) {
      const asked = network.subnets.filter((each) => familyOf(each.subnet) === family)
      for (const requested of asked.length > 0 ? asked : [{ subnet: '' }]) {
        const { pool, offered } = await this.#requestPool(spaces.LocalDefaultAddressSpace, family, requested)
        const gateway =
          (requested.gateway ? undefined : offered) ??
          (await this.#requestAddress(pool, requested.gateway, { RequestAddressType: GATEWAY })).address
        for (const address of Object.values(requested.reserved ?? {})) await this.#requestAddress(pool, address, {})
        pools.push(pool)
        subnets.push({ ...requested, subnet: pool.subnet, gateway })
      }
    }
    return { subnets, ipam: { ...this.#ipam, pools } }
  }

  /** Returns the request with the addresses that the plugin has assigned. */
  async assign(network: Network, request: EndpointRequest): Promise<EndpointRequest> {
    const { RequiresMACAddress } = await this.#capabilities()
    const macAddress = request.macAddress || (RequiresMACAddress ? randomMacAddress() : '')
    const options = RequiresMACAddress ? { [MAC_ADDRESS]: macAddress } : {}
    const ipv4 = network.ipv4 === false ? undefined : await this.#fromPools(network, 4, request.address, options)
    const ipv6 = network.ipv6 ? await this.#fromPools(network, 6, request.address6, options) : undefined
    return {
      ...request,
      macAddress,
      assigned: { address: '', prefixLength: 0, gateway: '', ...ipv4, ...(ipv6 && { ipv6 }) },
    }
  }

  /** Tries the network's pools in order, because the first may be full. */
  async #fromPools(
    network: Network,
    family: Family,
    requested: string | undefined,
    options: object,
  ): Promise<Ipv6State> {
    let refusal: Error = invalidArgument(
      'address-outside',
      `no configured subnet contains the IP address ${requested ?? ''}`,
    )
    for (const pool of this.#ipam.pools) {
      if (familyOf(pool.subnet) !== family || (requested && !Prefix.parse(pool.subnet)?.member(requested))) continue
      try {
        const gateway = network.subnets.find((each) => each.subnet === pool.subnet)?.gateway ?? ''
        return { ...(await this.#requestAddress(pool, requested, options)), gateway }
      } catch (error) {
        if (!hasCode(error, 'plugin-refused')) throw error
        refusal = error
      }
    }
    throw refusal
  }

  async #requestPool(
    addressSpace: string,
    family: Family,
    requested: SubnetDefinition,
  ): Promise<{ pool: Pool; offered: string | undefined }> {
    const body = {
      AddressSpace: addressSpace,
      Pool: requested.subnet,
      SubPool: requested.range ?? '',
      Options: this.#ipam.options,
      V6: family === 6,
    }
    const reply = object({
      PoolID: text,
      Pool: required(subnet),
      Data: object({ [GATEWAY]: addressIn(everyAddress(family)) }),
    })
    const { PoolID, Pool, Data } = await this.#call('RequestPool', body, reply)
    const replay = { method: 'RequestPool', body: { ...body, Pool } }
    this.#defer({ plugin: this.#ipam.driver, method: 'IpamDriver.ReleasePool', body: { PoolID }, replay })
    return { pool: { id: PoolID, subnet: Pool, addressSpace }, offered: Data[GATEWAY] }
  }

  async #requestAddress(pool: Pool, requested: string | undefined, Options: object): Promise<HostAddress> {
    const reply = object({ Address: required(cidrIn(pool.subnet)) })
    const { Address } = await this.#call(
      'RequestAddress',
      { PoolID: pool.id, Address: requested ?? '', Options },
      reply,
    )
    const body = { PoolID: pool.id, Address: Address.address }
    const replay = { method: 'RequestAddress', body: { ...body, Options } }
    this.#defer({ plugin: this.#ipam.driver, method: 'IpamDriver.ReleaseAddress', body, replay })
    return Address
  }

  #capabilities(): Promise<ReturnType<typeof CAPABILITIES>> {
    return this.#call('GetCapabilities', {}, CAPABILITIES).catch(noCapabilities)
  }

  #call<T>(method: string, body: object, reply: Shape<T>): Promise<T> {
    return this.#catalog.call('ipamdriver', this.#ipam.driver, { method: `IpamDriver.${method}`, body, reply })
  }
}

/** Handles an error of `GetCapabilities`, which plugins need not implement. */
export function noCapabilities(error: unknown): ReturnType<typeof CAPABILITIES> {
  if (!hasCode(error, 'plugin-method-unknown')) throw error
  return CAPABILITIES({}, '')
}

function familiesOf({ ipv4 = true, ipv6 }: Network): readonly Family[] {
  return ([4, 6] as const).filter((family) => (family === 4 ? ipv4 : ipv6))
}

/** 02 marks a locally administered unicast address. */
function randomMacAddress(): string {
  return `02${Buffer.from(systemRandom.bytes(5)).toString('hex').replaceAll(/../g, ':$&')}`
}
