/**
 * Gets the subnets and addresses of one network from its IPAM plugin, outside of all transactions.
 *
 * A transaction that needs an address leaves a request, and its task, service or node waits. When the plugin has
 * responded, the address is kept for that owner, and the transaction runs again. Only a committed change gives an
 * address back. So a transaction that fails, or whose outcome is unknown, needs no cleanup.
 */
import type { IpamConfig, Network } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, hasCode, messageOf } from '../../shared/base/errors.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { cidrTextsOverlap, type Cidr } from '../../shared/ipam/index.ts'
import type { Store, WriteView } from '../store/contract.ts'
import { nameOf, type AllocationOwner, type AddressOutcome } from './allocations.ts'
import { allocateNetwork, isAllocated } from './networks.ts'
import { PluginPools, type PluginPoolsComponents } from './plugin-pools.ts'

export interface PluginNetworkComponents extends PluginPoolsComponents {
  readonly store: Store
  readonly clock: Clock
  /** Returns the subnets of removed networks on which tasks still have addresses. */
  lingering(): readonly Cidr[]
  /** Called when `assign` has a new result for an owner. */
  onResponse(owner: AllocationOwner): void
  /** Called when a removed network has given everything back. */
  onReleased(): void
}

interface Request {
  readonly asked: string | undefined
  /** '' until a call has failed. */
  reason: string
}

/** Every change starts a round immediately. */
const PERIOD_MS = 60_000
/** The plugin's refusal of one address, or our own. It says nothing about other requests. */
const OWN_FAULTS = ['ipam-refused', 'ipam-bad-answer', 'address-unavailable']

export class PluginNetwork {
  readonly #components: PluginNetworkComponents
  readonly #network: Network
  readonly #pools: PluginPools
  readonly #loop: ReconcileLoop
  /** At most one per task, service and node. */
  readonly #requests = new Map<AllocationOwner, Request>()
  readonly #leases = new Map<AllocationOwner, { readonly address: string; isStored: boolean }>()
  /** True while the pools are complete, and the store has not refused them. */
  #hasPools: boolean
  #isRemoved = false

  constructor(components: PluginNetworkComponents, network: Network) {
    this.#components = components
    this.#network = network
    this.#pools = new PluginPools(components, network)
    this.#hasPools = isAllocated(network)
    const { store, clock, logger } = components
    this.#loop = new ReconcileLoop(
      { clock, logger, faults: store.faults },
      {
        part: 'calls of IPAM plugins',
        failed: 'a call of an IPAM plugin has failed; retrying',
        periodMs: PERIOD_MS,
        round: (signal) => this.#round(signal),
      },
    )
    this.#loop.kick()
  }

  get pools(): readonly IpamConfig[] {
    return this.#pools.configs
  }

  /** Returns the address that is kept for the owner. If there is none, requests one. */
  assign(owner: AllocationOwner, asked: string | undefined): AddressOutcome {
    const known = this.#leases.get(owner) ?? this.#requests.get(owner)
    if (known !== undefined) return 'address' in known ? { address: known.address } : { reason: known.reason }
    this.#requests.set(owner, { asked, reason: '' })
    this.#loop.kick()
    return { reason: '' }
  }

  /** Takes the address that the owner has in the store. An address that is only kept for the owner stays. */
  hold(owner: AllocationOwner, address: string | undefined): void {
    const lease = this.#leases.get(owner)
    if (lease !== undefined && lease.address === address) lease.isStored = true
    else if (address !== undefined) {
      this.#drop(owner)
      this.#leases.set(owner, { address, isStored: true })
      this.#pools.adopt(address)
      this.#loop.kick()
    } else if (lease?.isStored === true) this.#drop(owner)
  }

  /** Ends the owner's request, and frees an address that was kept for it but never stored. */
  cancel(owner: AllocationOwner): void {
    if (this.#leases.get(owner)?.isStored !== true) this.#drop(owner)
  }

  /** Requests everything again, if the network is allocated and overlaps with the subnet. */
  maybeAnnounce(subnet: string): void {
    const stored = this.#components.store.view((view) => view.get('network', this.#network.id))
    if (stored?.ipam?.configs.some((config) => cidrTextsOverlap(config.subnet, subnet)) !== true) return
    this.#pools.assumeForgotten()
    this.#loop.kick()
  }

  /** Releases the pools, once the last task on the network has stopped. */
  remove(): void {
    this.#isRemoved = true
    for (const owner of [...this.#requests.keys(), ...this.#leases.keys()]) this.cancel(owner)
    this.#loop.kick()
  }

  /** Releases nothing, because the next leader may find any of the addresses in the store. */
  stop(): void {
    void this.#loop.stop()
  }

  #drop(owner: AllocationOwner): void {
    this.#requests.delete(owner)
    const lease = this.#leases.get(owner)
    if (lease === undefined) return
    this.#leases.delete(owner)
    this.#pools.free(lease.address)
    this.#loop.kick()
  }

  async #round(signal: AbortSignal): Promise<void> {
    // The caller may be in the middle of a transaction, a commit, or the first reading of the store.
    await Promise.resolve()
    try {
      if (!this.#hasPools && !this.#isRemoved) {
        await this.#pools.acquire()
        this.#hasPools = true
      }
      await this.#pools.announce()
      await this.#storePools(signal)
      await this.#pools.releaseFreed()
      // A specific address may be available although the pools are full.
      for (const [owner, request] of this.#requests) if (request.asked !== undefined) await this.#serve(owner, request)
      for (const [owner, request] of this.#requests) if (request.asked === undefined) await this.#serve(owner, request)
      if (!this.#isRemoved || this.#leases.size > 0) return
      await this.#pools.releaseAll()
      this.#components.onReleased()
    } catch (error) {
      signal.throwIfAborted()
      for (const [owner, request] of this.#requests) this.#fail(owner, request, error)
      if (this.#hasPools) throw error
      await this.#components.store.update((view) => this.#writeError(view, messageOf(error)), signal)
      await this.#pools.releaseAll()
      throw error
    }
  }

  async #serve(owner: AllocationOwner, request: Request): Promise<void> {
    try {
      const address = await this.#pools.request(request.asked)
      if (this.#requests.get(owner) === request) {
        this.#requests.delete(owner)
        this.#leases.set(owner, { address, isStored: false })
        this.#components.onResponse(owner)
      } else this.#pools.free(address)
    } catch (error) {
      if (request.asked === undefined || !OWN_FAULTS.some((code) => hasCode(error, code))) throw error
      this.#fail(owner, request, error)
    }
    // The next request may need one of these addresses.
    await this.#pools.releaseFreed()
  }

  #fail(owner: AllocationOwner, request: Request, error: unknown): void {
    const reason = `no address in network ${nameOf(this.#network)}: ${messageOf(error)}`
    if (reason === request.reason) return
    request.reason = reason
    this.#components.onResponse(owner)
  }

  /** Allocates the network with its pools, or stores the ids that the plugin has given them since. */
  async #storePools(signal: AbortSignal): Promise<void> {
    const { store, lingering } = this.#components
    const pools = this.#pools.configs
    const isStored = (network: Network): boolean =>
      pools.every(({ poolId }, at) => network.ipam?.configs[at]?.poolId === poolId)
    const stored = store.view((view) => view.get('network', this.#network.id))
    if (stored === undefined || isStored(stored)) return
    const refusal = await store.update((view) => {
      const network = view.get('network', stored.id)
      if (network === undefined) return ''
      const next = network.ipam
        ? { ...network, ipam: { ...network.ipam, configs: [...pools, ...network.ipam.configs.slice(pools.length)] } }
        : allocateNetwork(view, network, lingering(), pools)
      if (!isAllocated(next)) return next.allocationError
      view.update('network', next)
      return ''
    }, signal)
    if (refusal === '') return
    this.#hasPools = false
    throw failedPrecondition('pool-refused', refusal)
  }

  #writeError(view: WriteView, allocationError: string): void {
    const network = view.get('network', this.#network.id)
    if (network !== undefined && network.allocationError !== allocationError)
      view.update('network', { ...network, allocationError })
  }
}
