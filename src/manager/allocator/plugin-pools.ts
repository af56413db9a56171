/**
 * The pools and addresses that one network has from an IPAM plugin. It checks the plugin's responses against its own
 * record, so no address is used twice, whatever the plugin says. Source of the calls: moby, libnetwork/cnmallocator.
 *
 * Callers run one asynchronous method at a time. After an error they can call it again, and it continues.
 */
import { IpamQuery, IpamQuery_Method as Method, type IpamAnswer } from '../../../proto/gen/control.ts'
import { IpamConfig, type Network } from '../../../proto/gen/objects.ts'
import { failedPrecondition, hasCode, unavailable } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { addressPart, cidrTextsOverlap, isIpv6Text, parseCidr, Prefix } from '../../shared/ipam/index.ts'

export interface PluginPoolsComponents {
  readonly logger: Logger
  ask(query: IpamQuery): Promise<IpamAnswer>
  /**
   * Returns the pools that all networks have from this plugin. Removed networks count until they have released them.
   */
  allPools(): readonly IpamConfig[]
  /** Called when the plugin has offered a subnet that a network has already. The plugin may have forgotten that. */
  onOfferedTwice(subnet: string): void
}

interface Pool extends IpamConfig {
  poolId: string
  gateway: string
  isAnnounced: boolean
  /** True if the plugin stores nothing, or has refused the announcement. */
  mayBeUnknown: boolean
}

/** Asks the plugin to reuse freed addresses last, as dockerd does. */
const SERIAL = { 'com.docker.network.ipam.serial': 'true' }
const AS_GATEWAY = { RequestAddressType: 'com.docker.network.gateway' }
/** "This network", loopback and multicast (RFC 6890). */
const SPECIAL_SUBNETS = ['0.0.0.0/8', '127.0.0.0/8', '224.0.0.0/4']

export class PluginPools {
  readonly #components: PluginPoolsComponents
  readonly #network: Network
  readonly #plugin: string
  readonly #pools: Pool[]
  /** Includes gateways and reserved addresses. These three sets have no prefix lengths. */
  readonly #used = new Set<string>()
  /** Used addresses that the plugin may not know. */
  readonly #unannounced = new Set<string>()
  /** Addresses that the plugin still has to get back. */
  readonly #freed = new Set<string>()

  constructor(components: PluginPoolsComponents, network: Network) {
    this.#components = components
    this.#network = network
    this.#plugin = network.spec?.ipam?.driver?.name ?? ''
    this.#pools = (network.ipam?.configs ?? [])
      .filter(({ subnet }) => !isIpv6Text(subnet))
      .map((config) => ({ ...config, poolId: config.poolId ?? '', isAnnounced: false, mayBeUnknown: true }))
    for (const { gateway, reserved } of this.#pools)
      for (const address of [gateway, ...Object.values(reserved)]) this.adopt(address)
  }

  get configs(): readonly IpamConfig[] {
    return this.#pools.map((pool) => IpamConfig.fromPartial(pool))
  }

  /** Records an address that an earlier leader has assigned. `announce` tells the plugin. */
  adopt(address: string): void {
    this.#use(addressPart(address))
    this.#unannounced.add(addressPart(address))
  }

  /** Records that an address is no longer used. `releaseFreed` tells the plugin. */
  free(address: string): void {
    this.#used.delete(addressPart(address))
    this.#unannounced.delete(addressPart(address))
    this.#freed.add(addressPart(address))
  }

  /** Makes `announce` request everything again. */
  assumeForgotten(): void {
    for (const pool of this.#pools) pool.isAnnounced = false
    for (const address of this.#used) this.#unannounced.add(address)
  }

  /**
   * Requests the pools of a new network, with their gateways and reserved addresses.
   *
   * @throws unavailable `ipam-unreachable`, `pool-in-use`
   * @throws failed-precondition `ipam-refused`, `ipam-bad-answer`, `ipam-duplicate` if the plugin returns no usable
   * pool or address
   */
  async acquire(): Promise<void> {
    await this.releaseAll()
    const configs = (this.#network.spec?.ipam?.configs ?? []).filter(({ subnet }) => !isIpv6Text(subnet))
    for (const requested of configs.length > 0 ? configs : [IpamConfig.fromPartial({})]) {
      if (this.#isTaken(requested.subnet))
        throw unavailable('pool-in-use', `subnet ${requested.subnet} is not yet released by another network`)
      const { poolId, subnet, address: offered, needsReplay } = await this.#requestPool(requested)
      const pool = { ...requested, poolId, subnet, gateway: '', isAnnounced: true, mayBeUnknown: needsReplay }
      // Checked without a pause before the pool is recorded, because other networks get their responses meanwhile.
      if (this.#isTaken(subnet))
        await this.#refusePool(pool, 'which another network has').finally(() => this.#components.onOfferedTwice(subnet))
      this.#pools.push(pool)
      pool.gateway =
        requested.gateway === '' && offered !== ''
          ? this.#accept(pool, offered, '')
          : await this.#requestAddress(pool, addressPart(requested.gateway), AS_GATEWAY)
      for (const address of Object.values(requested.reserved).map(addressPart))
        if (!this.#used.has(address)) await this.#requestAddress(pool, address)
    }
  }

  /**
   * Requests again the allocations that the plugin may not know. It may refuse allocations that it already has.
   *
   * @throws unavailable `ipam-unreachable` if the plugin cannot be reached
   */
  async announce(): Promise<void> {
    for (const pool of this.#pools.filter(({ isAnnounced }) => !isAnnounced)) {
      const response = await this.#requestPool(pool).catch((error: unknown) =>
        hasCode(error, 'ipam-bad-answer') ? undefined : unlessRefused(error),
      )
      pool.poolId = response?.poolId ?? pool.poolId
      pool.mayBeUnknown = response?.needsReplay ?? true
      pool.isAnnounced = true
      if (response === undefined) continue
      for (const address of this.#used) if (this.#poolOf(address) === pool) this.#unannounced.add(address)
    }
    for (const address of this.#unannounced) {
      const pool = this.#poolOf(address)
      const options = address === pool?.gateway ? AS_GATEWAY : {}
      const response = pool && (await this.#callForAddress(pool, address, options).catch(unlessRefused))
      // The plugin has ignored the request and chosen another address.
      if (pool && response && response !== address && isHostIn(pool, response) && !this.#used.has(response))
        this.free(response)
      this.#unannounced.delete(address)
    }
  }

  /**
   * Returns a new address (CIDR), or the one `asked` for.
   *
   * @throws failed-precondition `ipam-refused`, `ipam-duplicate`, `ipam-bad-answer`, `address-unavailable`;
   * unavailable `ipam-unreachable`; the errors of `ask`
   */
  async request(asked = ''): Promise<string> {
    const requested = addressPart(asked)
    if (requested !== '' && (this.#used.has(requested) || this.#poolOf(requested) === undefined)) {
      const why = this.#used.has(requested) ? 'is already in use' : "is outside the network's subnets"
      throw failedPrecondition('address-unavailable', `address ${asked} ${why}`)
    }
    try {
      return await this.#fromPools(requested)
    } catch (error) {
      // The plugin may have started again and forgotten everything. It gets one more chance.
      const hasResponded = hasCode(error, 'ipam-refused') || hasCode(error, 'ipam-bad-answer')
      if (hasCode(error, 'ipam-duplicate')) this.assumeForgotten()
      else if (hasResponded && this.#pools.some(({ mayBeUnknown }) => mayBeUnknown))
        // A full pool is refused too. So the addresses follow only if the plugin accepts the pool again.
        for (const pool of this.#pools) pool.isAnnounced = false
      else throw error
      await this.announce()
      return await this.#fromPools(requested)
    }
  }

  /** @throws unavailable `ipam-unreachable` if the plugin cannot be reached */
  async releaseFreed(): Promise<void> {
    for (const address of this.#freed) {
      const pool = this.#poolOf(address)
      if (pool) await this.#release({ method: Method.RELEASE_ADDRESS, poolId: pool.poolId, address })
      this.#freed.delete(address)
    }
  }

  /** @throws unavailable `ipam-unreachable` if the plugin cannot be reached */
  async releaseAll(): Promise<void> {
    for (const address of this.#used) this.free(address)
    await this.releaseFreed()
    for (const { poolId } of this.#pools.toReversed()) {
      await this.#release({ method: Method.RELEASE_POOL, poolId })
      this.#pools.pop()
    }
  }

  /** Tries the pools in order, because the first may be full. */
  async #fromPools(requested: string): Promise<string> {
    let refusal: unknown
    for (const pool of this.#pools) {
      if (requested !== '' && this.#poolOf(requested) !== pool) continue
      try {
        return `${await this.#requestAddress(pool, requested)}/${parseCidr(pool.subnet)?.prefixLength ?? 32}`
      } catch (error) {
        unlessRefused(error)
        refusal = error
      }
    }
    throw refusal
  }

  async #requestPool({ subnet, range }: IpamConfig): Promise<IpamAnswer> {
    const options = this.#network.spec?.ipam?.driver?.options ?? {}
    const response = await this.#call({ method: Method.REQUEST_POOL, subnet, range, options })
    const prefix = Prefix.parse(response.subnet)
    if (subnet !== '' && prefix?.text !== Prefix.parse(subnet)?.text)
      await this.#refusePool(response, `instead of ${subnet}`)
    const isUsable = prefix?.family === 4 && prefix.length >= 8 && prefix.length <= 29
    if (subnet === '' && (!isUsable || SPECIAL_SUBNETS.some((each) => cidrTextsOverlap(each, response.subnet))))
      await this.#refusePool(response, 'which is not a unicast IPv4 subnet from /8 to /29')
    return response
  }

  /** Gives a pool back, unless that would release a pool that is in use. Then throws. */
  async #refusePool({ poolId, subnet }: Pick<Pool, 'poolId' | 'subnet'>, why: string): Promise<never> {
    if (!this.#components.allPools().some((other) => other.poolId === poolId))
      await this.#release({ method: Method.RELEASE_POOL, poolId })
    throw failedPrecondition('ipam-bad-answer', `IPAM plugin ${this.#plugin} has returned the pool ${subnet}, ${why}`)
  }

  async #requestAddress(pool: Pool, requested: string, options = {}): Promise<string> {
    return this.#accept(pool, await this.#callForAddress(pool, requested, options), requested)
  }

  /**
   * Records an address from the plugin. A duplicate or a foreign address is not given back: somebody else may have it.
   */
  #accept(pool: Pool, address: string, requested: string): string {
    const returned = `IPAM plugin ${this.#plugin} has returned the address ${address}`
    if (!isHostIn(pool, address))
      throw failedPrecondition('ipam-bad-answer', `${returned}, which no host of ${pool.subnet} can have`)
    if (this.#used.has(address)) throw failedPrecondition('ipam-duplicate', `${returned}, which is in use`)
    if (requested === '' || address === requested) return this.#use(address)
    this.free(address)
    throw failedPrecondition('ipam-bad-answer', `${returned} instead of ${requested}`)
  }

  #use(address: string): string {
    this.#used.add(address)
    this.#freed.delete(address)
    return address
  }

  async #callForAddress({ poolId }: Pool, address: string, more: object): Promise<string> {
    const options = { ...SERIAL, ...this.#network.spec?.ipam?.driver?.options, ...more }
    return (await this.#call({ method: Method.REQUEST_ADDRESS, poolId, address, options })).address
  }

  /** A refusal is final: the plugin may no longer have the object, and the protocol has no special error for that. */
  async #release(fields: Partial<IpamQuery>): Promise<void> {
    await this.#call(fields).catch((error: unknown) => {
      unlessRefused(error)
      this.#components.logger.warn({ error }, 'an IPAM plugin refuses a release')
    })
  }

  async #call(fields: Partial<IpamQuery>): Promise<IpamAnswer> {
    const response = await this.#components.ask(IpamQuery.fromPartial({ ...fields, plugin: this.#plugin }))
    if (response.error === '') return response
    const message = `IPAM plugin ${this.#plugin}: ${response.error}`
    throw response.refused ? failedPrecondition('ipam-refused', message) : unavailable('ipam-unreachable', message)
  }

  #isTaken(subnet: string): boolean {
    return this.#components.allPools().some((other) => cidrTextsOverlap(other.subnet, subnet))
  }

  #poolOf(address: string): Pool | undefined {
    return this.#pools.find(({ subnet }) => Prefix.parse(subnet)?.member(address) !== undefined)
  }
}

/** Returns false for the network address, the broadcast address, and any other spelling than the usual one. */
function isHostIn({ subnet }: Pool, address: string): boolean {
  const prefix = Prefix.parse(subnet)
  return prefix?.member(address) === address && address !== prefix.at(0n) && address !== prefix.at(prefix.size - 1n)
}

function unlessRefused(error: unknown): undefined {
  if (!hasCode(error, 'ipam-refused')) throw error
}
