/** The addresses at which a node is closed to contained stacks. */
import type { Node } from '../../../proto/gen/objects.ts'
import { formatAddress, parseAddress } from '../../shared/ipam/cidr.ts'
import { formatAddress6, parseAddress6 } from '../../shared/ipam/ipv6.ts'

/** Limits the addresses that one node can put into the rules of all others. Its further addresses stay open. */
const MAX_ADDRESSES = 32
/** The length of the longest IPv6 address. */
const MAX_ADDRESS_LENGTH = 45

export function listAddressesOf({ description }: Node): readonly string[] {
  const { peerAddress = '', dataPathAddress = '', addresses } = description ?? {}
  // Behind NAT, no interface has the advertised addresses.
  const advertised = [peerAddress.replace(/^\[?(.*?)\]?:\d+$/, '$1'), dataPathAddress]
  const reported = addresses?.values.slice(0, MAX_ADDRESSES) ?? []
  return [...new Set([...advertised, ...reported].flatMap((text) => toCanonical(text) ?? []))]
}

/** One invalid or repeated address would make the rules of all nodes fail. */
function toCanonical(text: string): string | undefined {
  const ipv4 = parseAddress(text)
  if (ipv4 !== undefined) return formatAddress(ipv4)
  const ipv6 = text.length <= MAX_ADDRESS_LENGTH ? parseAddress6(text) : undefined
  return ipv6 === undefined ? undefined : formatAddress6(ipv6)
}
