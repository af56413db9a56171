/**
 * Chooses subnets for networks and addresses for endpoints.
 *
 * Pure: no clock, randomness or I/O. The results depend only on the options and calls. A new leader can therefore
 * rebuild a space from the used addresses, and a replay gives the same results. Address spaces are for IPv4; an IPv6
 * address is paired with the IPv4 address (ipv6.ts). For text that is not IPv4, the functions return `undefined` or
 * `'outside'` and never throw.
 *
 * Callers store the results, because nothing here is persistent. They create one `AddressSpace` per subnet, and pass
 * the gateway and reserved addresses in its `used` option.
 */
export {
  addressPart,
  containsAddress,
  containsCidr,
  formatAddress,
  formatCidr,
  lastAddress,
  overlaps,
  parseAddress,
  parseAddressWithPrefix,
  parseCidr,
  prefixLengthPart,
  toPrefix,
  prefixSize,
  type Cidr,
} from './cidr.ts'
export {
  cidrTextsOverlap,
  formatAddress6,
  formatCidr6,
  isIpv6Text,
  pairedAddress,
  pairedAddress4,
  pairOf,
  parseAddress6,
  parseCidr6,
  planSubnet6,
  uniqueLocalSubnet,
} from './ipv6.ts'
export { familyOf, Prefix, type Family } from './prefix.ts'
export { DEFAULT_OVERLAY_POOLS, firstFreeSubnet, type AddressPoolDefinition } from './subnets.ts'
export { AddressSpace, firstHostAddress, type TakeResult } from './addresses.ts'
