/** Handles IPv4 addresses and prefixes as numbers. Callers use strings. ipv6.ts does the same for IPv6. */

/** A prefix. The host bits of `base` are zero. */
export interface Cidr {
  /** First address, 0 … 2^32 - 1. */
  readonly base: number
  /** 0 … 32. */
  readonly prefixLength: number
}

const ADDRESS = /^(0|[1-9]\d{0,2})\.(0|[1-9]\d{0,2})\.(0|[1-9]\d{0,2})\.(0|[1-9]\d{0,2})$/

/** Parses four decimal numbers without leading zeros. Returns undefined for anything else. */
export function parseAddress(text: string): number | undefined {
  const parts = ADDRESS.exec(text)
  if (parts === null) return undefined
  let value = 0
  for (let at = 1; at < parts.length; at += 1) {
    const octet = Number(parts[at])
    if (octet > 255) return undefined
    value = value * 256 + octet
  }
  return value
}

export const isIpv4Text = (text: string): boolean => parseAddress(text) !== undefined

export function formatAddress(address: number): string {
  return `${address >>> 24}.${(address >>> 16) & 255}.${(address >>> 8) & 255}.${address & 255}`
}

/** Returns the number of addresses in a prefix. */
export function prefixSize(prefixLength: number): number {
  return 2 ** (32 - prefixLength)
}

/** Returns the prefix of this length that contains the address. */
export function toPrefix(address: number, prefixLength: number): Cidr {
  const size = prefixSize(prefixLength)
  return { base: address - (address % size), prefixLength }
}

/** Parses text such as `10.0.1.7/24` into the address and the prefix that contains it. */
export function parseAddressWithPrefix(text: string): { readonly address: number; readonly network: Cidr } | undefined {
  const slash = text.indexOf('/')
  if (slash < 0) return undefined
  const address = parseAddress(text.slice(0, slash))
  const length = text.slice(slash + 1)
  if (address === undefined || !/^(0|[1-9]\d?)$/.test(length)) return undefined
  const prefixLength = Number(length)
  if (prefixLength > 32) return undefined
  return { address, network: toPrefix(address, prefixLength) }
}

/** Parses an IPv4 prefix and clears its host bits, as Docker does. Returns undefined for anything else. */
export function parseCidr(text: string): Cidr | undefined {
  return parseAddressWithPrefix(text)?.network
}

export function formatCidr(cidr: Cidr): string {
  return `${formatAddress(cidr.base)}/${cidr.prefixLength}`
}

/** Returns the last address of a prefix, which is usually the broadcast address. */
export function lastAddress(cidr: Cidr): number {
  return cidr.base + prefixSize(cidr.prefixLength) - 1
}

export function containsAddress(cidr: Cidr, address: number): boolean {
  return address >= cidr.base && address <= lastAddress(cidr)
}

export function containsCidr(outer: Cidr, inner: Cidr): boolean {
  return outer.prefixLength <= inner.prefixLength && containsAddress(outer, inner.base)
}

export function overlaps(left: Cidr, right: Cidr): boolean {
  return containsCidr(left, right) || containsCidr(right, left)
}

/** Returns the address without its prefix length. */
export function addressPart(text: string): string {
  const slash = text.indexOf('/')
  return slash < 0 ? text : text.slice(0, slash)
}

/** Returns the prefix length of text such as `10.0.1.7/24`, or `fallback` when it has none. */
export function prefixLengthPart(text: string, fallback: number): number {
  const slash = text.indexOf('/')
  return slash < 0 ? fallback : Number(text.slice(slash + 1))
}
