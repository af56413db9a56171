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

/**
 * An output rule for each namespace that translates addresses. NAT skips a segment that connection tracking finds
 * invalid, such as one outside the window. It then matches no socket, and the kernel's reset would end a healthy
 * connection. That reset belongs to no tracked connection either. See docs/design/network.md for the alternatives.
 */
export const DROP_STRAY_RESETS = 'ct state invalid tcp flags rst drop'
