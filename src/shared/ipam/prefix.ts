/** Handles prefixes of either family, for code that treats IPv4 and IPv6 alike. */
import { addressPart, formatAddress, parseAddress, parseCidr } from './cidr.ts'
import { formatAddress6, parseAddress6, parseCidr6 } from './ipv6.ts'

export type Family = 4 | 6

export const familyOf = (text: string): Family => (text.includes(':') ? 6 : 4)

const BITS = { 4: 32, 6: 128 } as const

export class Prefix {
  readonly family: Family
  readonly first: bigint
  readonly length: number

  private constructor(family: Family, first: bigint, length: number) {
    this.family = family
    this.first = first
    this.length = length
  }

  /** Parses CIDR notation and clears the host bits. Returns undefined for anything else. */
  static parse(text: string): Prefix | undefined {
    const cidr = parseCidr(text) ?? parseCidr6(text)
    return cidr && new Prefix(familyOf(text), BigInt(cidr.base), cidr.prefixLength)
  }

  /** Number of addresses. */
  get size(): bigint {
    return 1n << BigInt(BITS[this.family] - this.length)
  }

  /** The prefix in CIDR notation. */
  get text(): string {
    return `${this.at(0n)}/${this.length}`
  }

  /** The first address that a host can have. Prefixes of two addresses reserve none (RFC 3021, RFC 6164). */
  get firstHost(): string {
    return this.at(this.size > 2n ? 1n : 0n)
  }

  at(offset: bigint): string {
    const value = this.first + offset
    return this.family === 4 ? formatAddress(Number(value)) : formatAddress6(value)
  }

  /** Returns an address of this prefix in its canonical form, without a length. Returns undefined for other text. */
  member(text: string): string | undefined {
    const value = (this.family === 4 ? parseAddress : parseAddress6)(addressPart(text))
    const offset = value === undefined ? -1n : BigInt(value) - this.first
    return offset >= 0n && offset < this.size ? this.at(offset) : undefined
  }

  contains(inner: Prefix): boolean {
    return (
      inner.family === this.family && inner.first >= this.first && inner.first + inner.size <= this.first + this.size
    )
  }

  overlaps(other: Prefix): boolean {
    return this.contains(other) || other.contains(this)
  }

  /** Returns the first subnet of this prefix length that overlaps none of `avoid`. Each step skips one of them. */
  firstFree(length: number, avoid: readonly Prefix[]): Prefix | undefined {
    let part = new Prefix(this.family, this.first, length)
    while (this.contains(part)) {
      const blocker = avoid.find((each) => each.overlaps(part))
      if (blocker === undefined) return part
      const larger = blocker.contains(part) ? blocker : part
      part = new Prefix(this.family, larger.first + larger.size, length)
    }
    return undefined
  }
}
