/** Assigns the addresses of one subnet. */
import { containsAddress, formatAddress, lastAddress, parseAddress, prefixSize, type Cidr } from './cidr.ts'

export interface AddressSpaceOptions {
  readonly subnet: Cidr
  /**
   * Part of the subnet from which `allocate` assigns. The whole subnet by default. `take` also accepts addresses
   * outside it.
   */
  readonly range?: Cidr
  /** Addresses that are in use from the start: gateways, auxiliary addresses and assigned ones. */
  readonly used?: Iterable<string>
}

export type TakeResult = 'taken' | 'in-use' | 'outside'

/**
 * Assigns addresses in ascending order: first those that were never used, then the least recently released. A stale
 * cache entry therefore rarely leads to a new owner. The same options and calls always give the same results.
 *
 * Memory grows with the number of used and released addresses. At most FREED_LIMIT released addresses are remembered.
 * Beyond that, the oldest count as never used.
 */
export class AddressSpace {
  readonly #subnet: Cidr
  readonly #first: number
  readonly #last: number
  readonly #used = new Set<number>()
  /** Released addresses, least recently released first. */
  readonly #freed = new Set<number>()
  #cursor: number

  constructor(options: AddressSpaceOptions) {
    const range = options.range ?? options.subnet
    this.#subnet = options.subnet
    // The network and broadcast addresses are not usable, except in /31 (RFC 3021) and /32 subnets.
    const trim = options.subnet.prefixLength < 31 ? 1 : 0
    this.#first = Math.max(range.base, options.subnet.base + trim)
    this.#last = Math.min(lastAddress(range), lastAddress(options.subnet) - trim)
    this.#cursor = this.#first
    for (const text of options.used ?? []) this.take(text)
    this.#cursor = this.#afterHighest(this.#used)
  }

  get subnet(): Cidr {
    return this.#subnet
  }

  /** Returns the next address, or undefined when the range is full. */
  allocate(): string | undefined {
    const address = this.#nextFresh() ?? this.#leastRecentlyFreed()
    if (address === undefined) return undefined
    this.#freed.delete(address)
    this.#used.add(address)
    return formatAddress(address)
  }

  /**
   * Restores the order of released addresses after `take` has restored the used ones. New addresses then start after
   * all used and released ones.
   *
   * @param freed released addresses, least recently released first
   */
  resume(freed: Iterable<string>): void {
    for (const text of freed) {
      const address = parseAddress(text)
      if (address === undefined || !containsAddress(this.#subnet, address) || this.#used.has(address)) continue
      this.#freed.delete(address)
      this.#freed.add(address)
    }
    this.#cursor = this.#afterHighest(this.#used, this.#freed)
  }

  /** Takes a specific address. */
  take(text: string): TakeResult {
    const address = parseAddress(text)
    if (address === undefined || !containsAddress(this.#subnet, address)) return 'outside'
    if (this.#used.has(address)) return 'in-use'
    this.#freed.delete(address)
    this.#used.add(address)
    return 'taken'
  }

  /** Releases an address. Does nothing when it is not in use. */
  release(text: string): void {
    const address = parseAddress(text)
    if (address === undefined || !this.#used.delete(address)) return
    this.#freed.add(address)
    if (this.#freed.size > FREED_LIMIT) {
      for (const oldest of this.#freed) {
        this.#freed.delete(oldest)
        break
      }
    }
  }

  /** Returns true for an unused address of the subnet. */
  isFree(text: string): boolean {
    const address = parseAddress(text)
    return address !== undefined && containsAddress(this.#subnet, address) && !this.#used.has(address)
  }

  /** Returns the used addresses in ascending order. */
  used(): readonly string[] {
    return [...this.#used].sort((left, right) => left - right).map(formatAddress)
  }

  #inRange(address: number): boolean {
    return address >= this.#first && address <= this.#last
  }

  #afterHighest(...groups: readonly ReadonlySet<number>[]): number {
    let highest = this.#first - 1
    for (const group of groups)
      for (const address of group) if (this.#inRange(address) && address > highest) highest = address
    // A gateway at the end of the range must not hide the addresses before it, so the search starts again at the first
    // one.
    return highest >= this.#last ? this.#first : highest + 1
  }

  /**
   * Returns the first address from the cursor on that is neither used nor released. Continues at the start of the
   * range.
   */
  #nextFresh(): number | undefined {
    const count = this.#last - this.#first + 1
    if (count <= 0 || this.#used.size + this.#freed.size >= count + this.#outsideRange()) return undefined
    let address = this.#cursor
    for (let tried = 0; tried < count; tried += 1) {
      if (address > this.#last) address = this.#first
      if (!this.#used.has(address) && !this.#freed.has(address)) {
        this.#cursor = address + 1
        return address
      }
      address += 1
    }
    return undefined
  }

  #outsideRange(): number {
    if (
      this.#first <= this.#subnet.base + 1 &&
      this.#last >= this.#subnet.base + prefixSize(this.#subnet.prefixLength) - 2
    ) {
      // Only the network and broadcast addresses are outside the range.
      const edges = [this.#subnet.base, lastAddress(this.#subnet)].filter((address) => !this.#inRange(address))
      return edges.filter((address) => this.#used.has(address) || this.#freed.has(address)).length
    }
    let outside = 0
    for (const address of this.#used) if (!this.#inRange(address)) outside += 1
    for (const address of this.#freed) if (!this.#inRange(address)) outside += 1
    return outside
  }

  #leastRecentlyFreed(): number | undefined {
    for (const address of this.#freed) if (this.#inRange(address)) return address
    return undefined
  }
}

/** Maximum number of released addresses to remember per subnet, the size of a /16. */
const FREED_LIMIT = 65_536

/** Returns the first host address of a subnet, which Docker uses for the gateway. */
export function firstHostAddress(subnet: Cidr): string {
  return formatAddress(subnet.prefixLength < 31 ? subnet.base + 1 : subnet.base)
}
