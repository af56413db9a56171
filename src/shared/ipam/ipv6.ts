/**
 * Handles IPv6 addresses and prefixes as numbers, and pairs IPv6 subnets with IPv4 subnets.
 *
 * An endpoint's IPv6 address has the same offset in its subnet as its IPv4 address: 172.18.0.2 and fd00:1::2. One
 * allocation therefore covers both addresses. Every node can compute the other one, and no address is assigned twice.
 */
import ipaddr from 'ipaddr.js'
import {
  containsAddress,
  formatAddress,
  lastAddress,
  overlaps,
  parseAddress,
  parseCidr,
  prefixSize,
  type Cidr,
} from './cidr.ts'

export interface Cidr6 {
  readonly base: bigint
  /** 0 … 128. */
  readonly prefixLength: number
}

const GROUPS = 8

/** Parses an IPv6 address without a zone (RFC 4291, 2.2). Returns undefined for anything else. */
export function parseAddress6(text: string): bigint | undefined {
  // ipaddr.js would accept octal numbers in an IPv4 ending, zones, and groups of more than four digits.
  const hex = text.replace(/(?<=:)[\d.]*\.\d+$/, (ending) => {
    const value = parseAddress(ending)
    return value === undefined ? ending : `${(value >>> 16).toString(16)}:${(value & 0xffff).toString(16)}`
  })
  if (/[^0-9a-f:]|[^:]{5}/i.test(hex) || !ipaddr.IPv6.isValid(hex)) return undefined
  return ipaddr.IPv6.parse(hex).parts.reduce((value, group) => (value << 16n) | BigInt(group), 0n)
}

/** Formats an address in the canonical form of RFC 5952. */
export function formatAddress6(address: bigint): string {
  const groups = Array.from({ length: GROUPS }, (_, index) =>
    Number((address >> BigInt(16 * (GROUPS - 1 - index))) & 0xffffn),
  )
  return new ipaddr.IPv6(groups).toRFC5952String()
}

/** Parses an IPv6 prefix and clears its host bits. Returns undefined for anything else. */
export function parseCidr6(text: string): Cidr6 | undefined {
  const slash = text.indexOf('/')
  const length = text.slice(slash + 1)
  const address = slash < 0 ? undefined : parseAddress6(text.slice(0, slash))
  if (address === undefined || !/^(0|[1-9]\d{0,2})$/.test(length) || Number(length) > 128) return undefined
  const prefixLength = Number(length)
  const hostBits = BigInt(128 - prefixLength)
  return { base: (address >> hostBits) << hostBits, prefixLength }
}

export const formatCidr6 = (cidr: Cidr6): string => `${formatAddress6(cidr.base)}/${cidr.prefixLength}`

function containsAddress6(cidr: Cidr6, address: bigint): boolean {
  const hostBits = BigInt(128 - cidr.prefixLength)
  return address >> hostBits === cidr.base >> hostBits
}

function overlaps6(left: Cidr6, right: Cidr6): boolean {
  return containsAddress6(left, right.base) || containsAddress6(right, left.base)
}

/** Returns true when two prefixes are of the same family and overlap. */
export function cidrTextsOverlap(left: string, right: string): boolean {
  const one = parseCidr(left)
  const other = parseCidr(right)
  if (one !== undefined && other !== undefined) return overlaps(one, other)
  const one6 = parseCidr6(left)
  const other6 = parseCidr6(right)
  return one6 !== undefined && other6 !== undefined && overlaps6(one6, other6)
}

export const isIpv6Text = (text: string): boolean => text.includes(':')

/** Returns true when the IPv6 subnet has at least as many addresses as the IPv4 subnet. */
function canPair(subnet: Cidr, subnet6: Cidr6): boolean {
  return 128 - subnet6.prefixLength >= 32 - subnet.prefixLength
}

/**
 * Returns the IPv6 address that is paired with an IPv4 address. Returns undefined for an address outside the subnet.
 */
export function pairedAddress(subnet: Cidr, subnet6: Cidr6, address: string): string | undefined {
  const value = parseAddress(address)
  return value === undefined || !containsAddress(subnet, value)
    ? undefined
    : formatAddress6(subnet6.base + BigInt(value - subnet.base))
}

/** Returns the IPv4 address that is paired with an IPv6 address, or undefined when there is none. */
export function pairedAddress4(subnet: Cidr, subnet6: Cidr6, address6: string): string | undefined {
  const value = parseAddress6(address6)
  if (value === undefined || value < subnet6.base || value - subnet6.base >= BigInt(prefixSize(subnet.prefixLength)))
    return undefined
  const address = subnet.base + Number(value - subnet6.base)
  return address <= lastAddress(subnet) ? formatAddress(address) : undefined
}

/** Returns a /64 prefix for local use (RFC 4193). The same name always gives the same prefix. */
export function uniqueLocalSubnet(name: string): Cidr6 {
  // FNV-1a: the hash only has to be different for different names, not secret.
  let hash = 0xcbf29ce484222325n
  for (const character of name)
    hash = ((hash ^ BigInt(character.codePointAt(0) ?? 0)) * 0x100000001b3n) & 0xffffffffffffffffn
  return { base: ((0xfdn << 56n) | (hash >> 8n)) << 64n, prefixLength: 64 }
}

/** The IPv4 and the IPv6 subnet of a network. */
export interface SubnetPair {
  readonly subnet: Cidr
  readonly subnet6: Cidr6
}

/** Returns the two subnets of a network with IPv6. Returns undefined for other networks. */
export function pairOf(subnets: readonly { readonly subnet: string }[]): SubnetPair | undefined {
  const subnet = subnets.map((each) => parseCidr(each.subnet)).find((cidr) => cidr !== undefined)
  const subnet6 = subnets.map((each) => parseCidr6(each.subnet)).find((cidr) => cidr !== undefined)
  return subnet === undefined || subnet6 === undefined ? undefined : { subnet, subnet6 }
}

export interface AskedSubnet6 {
  readonly subnet: string
  readonly range?: string
  readonly gateway?: string
  readonly reserved?: Readonly<Record<string, string>>
}

/**
 * Returns the IPv6 subnet and gateway for an overlay. Uses the requested subnet, or one derived from the network's
 * name. Returns an error message as text when the request is invalid.
 *
 * Reserved addresses that are paired with an IPv4 address are refused, except the gateway's. The cluster does not keep
 * a list of them, so a task could get the same address.
 */
export function planSubnet6(
  name: string,
  subnet: Cidr,
  gateway: string,
  asked: AskedSubnet6 | undefined,
): { readonly subnet: string; readonly gateway: string } | string {
  const subnet6 = asked === undefined || asked.subnet === '' ? uniqueLocalSubnet(name) : parseCidr6(asked.subnet)
  if (subnet6 === undefined) return `invalid subnet ${asked?.subnet ?? ''}: invalid CIDR block notation`
  if (!canPair(subnet, subnet6))
    return `subnet ${formatCidr6(subnet6)} must have at least as many addresses as the network's IPv4 subnet`
  if ((asked?.range ?? '') !== '')
    return `IPv6 range ${asked?.range ?? ''} is not supported: IPv6 addresses are paired with IPv4 addresses, so set an IPv4 range`
  const usual = pairedAddress(subnet, subnet6, gateway) ?? formatAddress6(subnet6.base + 1n)
  const isPaired = (address: string): boolean =>
    address !== usual && pairedAddress4(subnet, subnet6, address) !== undefined
  for (const text of [asked?.gateway ?? '', ...Object.values(asked?.reserved ?? {})]) {
    const value = text === '' ? subnet6.base : parseAddress6(text.split('/')[0] ?? '')
    if (value === undefined || !containsAddress6(subnet6, value)) return `no matching subnet for address ${text}`
    if (text !== '' && isPaired(formatAddress6(value)))
      return `address ${text} is paired with the IPv4 address ${pairedAddress4(subnet, subnet6, text) ?? ''}, which may be assigned to a task`
  }
  const own = parseAddress6((asked?.gateway ?? '').split('/')[0] ?? '')
  return {
    subnet: formatCidr6(subnet6),
    gateway: (asked?.gateway ?? '') === '' || own === undefined ? usual : formatAddress6(own),
  }
}
