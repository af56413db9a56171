/** Words and values that differ between the tables for IPv4 and IPv6. */
export interface FamilyWords {
  readonly family: 'ip' | 'ip6'
  /** Type name of an address. */
  readonly address: 'ipv4_addr' | 'ipv6_addr'
  readonly loopback: string
  /** Source address for clients whose own one a container must not see (RFC 7600, RFC 9780). */
  readonly dummy: string
  /** Statement that refuses packets of protocols other than TCP. */
  readonly refusal: string
}

export const IPV4: FamilyWords = {
  family: 'ip',
  address: 'ipv4_addr',
  loopback: '127.0.0.0/8',
  dummy: '192.0.0.8',
  refusal: 'reject with icmp type port-unreachable',
}
export const IPV6: FamilyWords = {
  family: 'ip6',
  address: 'ipv6_addr',
  loopback: '::1',
  dummy: '100:0:0:1::8',
  refusal: 'reject with icmpv6 type port-unreachable',
}

export const hex = (bits: number): string => `0x${(bits >>> 0).toString(16)}`

/** Returns the condition that a connection's mark has a bit. */
export const has = (bit: number): string => `ct mark and ${hex(bit)} != 0`
export const lacks = (bit: number): string => `ct mark and ${hex(bit)} == 0`

export const quoted = (name: string): string => `"${name}"`
