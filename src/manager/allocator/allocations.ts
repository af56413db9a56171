/**
 * The allocator's in-memory record of used addresses and numbers. Every new leader rebuilds it from the store.
 *
 * Pure. Addresses belong to an owner (`task:…`, `service:…`, `node:…`). An owner's addresses are always replaced
 * together, so that the record follows the store object by object. A slot's address has several owners: its service and
 * its tasks. It becomes free with the last of them.
 */
import type { Network, NetworkAttachment } from '../../../proto/gen/objects.ts'
import {
  AddressSpace,
  addressPart,
  firstHostAddress,
  formatCidr,
  parseAddressWithPrefix,
  parseCidr,
  prefixLengthPart,
  type Cidr,
  type TakeResult,
} from '../../shared/ipam/index.ts'

export type AllocationOwner = `task:${string}` | `service:${string}` | `node:${string}`

export interface Holding {
  readonly networkId: string
  /** CIDR. */
  readonly address: string
}

/**
 * An address (CIDR), or the reason why there is none, as a text for a task's status. The reason is '' while an IPAM
 * plugin has not responded.
 */
export type AddressOutcome = { readonly address: string } | { readonly reason: string }

/** The source of addresses for networks with an IPAM plugin. */
export interface ExternalAddresses {
  /** Returns undefined for other networks. */
  assign(networkId: string, owner: AllocationOwner, asked: string | undefined): AddressOutcome | undefined
  hold(owner: AllocationOwner, holdings: readonly Holding[]): void
}

/** The range of automatically chosen ports, as in swarm. */
const FIRST_DYNAMIC_PORT = 30_000
const LAST_DYNAMIC_PORT = 32_767
/** Lower VNIs are left for users to choose. */
export const FIRST_VNI = 4096
export const LAST_VNI = 2 ** 24 - 1

const NOTHING: readonly Holding[] = []

export class Allocations {
  readonly #external: ExternalAddresses
  /** The address spaces of a network, one per subnet. */
  readonly #spaces = new Map<string, readonly AddressSpace[]>()
  readonly #holdings = new Map<AllocationOwner, readonly Holding[]>()
  /** Number of owners of each address, by `holdingKey`. */
  readonly #ownerCounts = new Map<string, number>()
  /** Number of used addresses per network. */
  readonly #heldIn = new Map<string, number>()
  /** Subnets (CIDR) of removed networks on which tasks still have addresses, because they have not stopped yet. */
  readonly #lingering = new Map<string, Set<string>>()
  #nextPort = FIRST_DYNAMIC_PORT
  /** Set during `noteAssigned`. */
  #assigned: Map<string, Holding> | undefined

  constructor(external: ExternalAddresses) {
    this.#external = external
  }

  // Networks.

  hasNetwork(networkId: string): boolean {
    return this.#spaces.has(networkId)
  }

  /** Creates the address spaces of an allocated network. */
  openNetwork(network: Network): void {
    if (this.#spaces.has(network.id)) return
    const spaces = (network.ipam?.configs ?? []).flatMap((config) => {
      const subnet = parseCidr(config.subnet)
      if (subnet === undefined) return []
      const range = config.range === '' ? undefined : parseCidr(config.range)
      const gateway = config.gateway === '' ? firstHostAddress(subnet) : addressPart(config.gateway)
      const used = [gateway, ...Object.values(config.reserved).map(addressPart)]
      return [new AddressSpace({ subnet, used, ...(range === undefined ? {} : { range }) })]
    })
    this.#spaces.set(network.id, spaces)
    this.#lingering.delete(network.id)
  }

  closeNetwork(networkId: string): void {
    const spaces = this.#spaces.get(networkId) ?? []
    this.#spaces.delete(networkId)
    if (this.#heldIn.has(networkId))
      this.#lingering.set(networkId, new Set(spaces.map(({ subnet }) => formatCidr(subnet))))
  }

  lingeringSubnets(): readonly Cidr[] {
    return [...this.#lingering.values()].flatMap((subnets) =>
      [...subnets].map(parseCidr).filter((cidr) => cidr !== undefined),
    )
  }

  // Addresses.

  /**
   * Reserves a free address of an allocated network, or the one `asked` for. It belongs to an owner only after `hold`.
   */
  assign(network: Network, owner: AllocationOwner, asked?: string): AddressOutcome {
    const outcome = this.#reserve(network, owner, asked)
    if ('address' in outcome) {
      const holding = { networkId: network.id, address: outcome.address }
      this.#assigned?.set(holdingKey(holding), holding)
    }
    return outcome
  }

  /**
   * Runs `work`, and adds the addresses that it assigns and does not release to `assigned`, even if it throws. If they
   * are not stored, the caller must release them.
   */
  noteAssigned(assigned: Map<string, Holding>, work: () => void): void {
    this.#assigned = assigned
    try {
      work()
    } finally {
      this.#assigned = undefined
    }
  }

  #reserve(network: Network, owner: AllocationOwner, asked: string | undefined): AddressOutcome {
    const external = this.#external.assign(network.id, owner, asked)
    if (external !== undefined) return external
    if (asked === undefined) {
      const address = this.#allocate(network.id)
      return address === undefined ? { reason: `no free address in network ${nameOf(network)}` } : { address }
    }
    const { result, address } = this.#take(network.id, asked)
    if (result === 'taken') return { address }
    const why = result === 'in-use' ? 'is already in use' : 'is outside its subnets'
    return { reason: `address ${asked} ${why} in network ${nameOf(network)}` }
  }

  #allocate(networkId: string): string | undefined {
    for (const space of this.#spaces.get(networkId) ?? []) {
      const address = space.allocate()
      if (address !== undefined) return `${address}/${space.subnet.prefixLength}`
    }
    return undefined
  }

  #take(networkId: string, address: string): { readonly result: TakeResult; readonly address: string } {
    for (const space of this.#spaces.get(networkId) ?? []) {
      const result = space.take(addressPart(address))
      if (result !== 'outside') return { result, address: `${addressPart(address)}/${space.subnet.prefixLength}` }
    }
    return { result: 'outside', address }
  }

  /** Frees an assigned address, unless an owner holds it. An address from a plugin is kept for its owner. */
  release({ networkId, address }: Holding): void {
    const key = holdingKey({ networkId, address })
    this.#assigned?.delete(key)
    if (this.#ownerCounts.has(key)) return
    for (const space of this.#spaces.get(networkId) ?? []) {
      if (prefixLengthPart(address, space.subnet.prefixLength) === space.subnet.prefixLength)
        space.release(addressPart(address))
    }
  }

  held(owner: AllocationOwner): readonly Holding[] {
    return this.#holdings.get(owner) ?? NOTHING
  }

  /** Sets the addresses of an owner and frees its others. Returns the networks in which an address became free. */
  hold(owner: AllocationOwner, holdings: readonly Holding[]): readonly string[] {
    this.#external.hold(owner, holdings)
    for (const { networkId, address } of holdings) this.#take(networkId, address)
    for (const holding of holdings) this.#count(holding, 1)
    for (const holding of this.held(owner)) this.#count(holding, -1)
    const freed = this.held(owner).filter((old) => !this.#ownerCounts.has(holdingKey(old)))
    for (const holding of freed) this.release(holding)
    if (holdings.length > 0) this.#holdings.set(owner, holdings)
    else this.#holdings.delete(owner)
    return freed.map(({ networkId }) => networkId)
  }

  #count({ networkId, address }: Holding, change: number): void {
    const key = holdingKey({ networkId, address })
    const owners = (this.#ownerCounts.get(key) ?? 0) + change
    if (owners > 0) this.#ownerCounts.set(key, owners)
    else this.#ownerCounts.delete(key)
    const count = (this.#heldIn.get(networkId) ?? 0) + change
    if (count > 0) this.#heldIn.set(networkId, count)
    else {
      this.#heldIn.delete(networkId)
      this.#lingering.delete(networkId)
    }
    // After a change of leader, tasks may have addresses on a network that was removed before.
    const subnet = count > 0 && !this.#spaces.has(networkId) ? parseAddressWithPrefix(address)?.network : undefined
    if (subnet !== undefined)
      this.#lingering.set(networkId, (this.#lingering.get(networkId) ?? new Set()).add(formatCidr(subnet)))
  }

  /**
   * Call when all used addresses are known. New addresses are then chosen after the highest address that is used or was
   * freed. Those in `freed` (oldest first) are reused last.
   */
  resume(freed: readonly Holding[]): void {
    for (const [networkId, spaces] of this.#spaces) {
      const addresses = freed
        .filter((holding) => holding.networkId === networkId)
        .map(({ address }) => addressPart(address))
      for (const space of spaces) space.resume(addresses)
    }
  }

  // Ports.

  /** Returns a free port, or undefined if all are in use. The search continues after the last chosen port. */
  choosePort(isFree: (port: number) => boolean): number | undefined {
    const count = LAST_DYNAMIC_PORT - FIRST_DYNAMIC_PORT + 1
    for (let tried = 0; tried < count; tried += 1) {
      const port = FIRST_DYNAMIC_PORT + ((this.#nextPort - FIRST_DYNAMIC_PORT + tried) % count)
      if (!isFree(port)) continue
      this.#nextPort = port === LAST_DYNAMIC_PORT ? FIRST_DYNAMIC_PORT : port + 1
      return port
    }
    return undefined
  }
}

export const nameOf = ({ id, spec }: Network): string => spec?.annotations?.name ?? id

const holdingKey = ({ networkId, address }: Holding): string => `${networkId} ${address}`

export function includesHolding(holdings: readonly Holding[], { networkId, address }: Holding): boolean {
  return holdings.some((each) => each.networkId === networkId && each.address === address)
}

export function holdingsOf(attachments: readonly NetworkAttachment[]): readonly Holding[] {
  return attachments.flatMap(({ networkId, addresses }) => addresses.map((address) => ({ networkId, address })))
}
