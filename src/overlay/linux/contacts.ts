/** Reads the contacts that a container's namespace has recorded (rules/contacts.ts). */
import { isIpv6Text } from '../../shared/ipam/ipv6.ts'
import { CONTACTS } from '../model/names.ts'
import type { FlowsToEnd } from '../model/steps.ts'
import { addressText } from './addresses.ts'
import { IPPROTO_UDP } from './conntrack.ts'
import type { NetlinkSocket } from './netlink.ts'
import { FAMILY_NUMBERS, readSetKeys } from './nftables/index.ts'

/** A key begins with the protocol, padded to four bytes. */
const ADDRESS_OFFSET = 4

/** Returns false if the namespace has certainly none of these flows. */
export function mayHaveFlows(socket: NetlinkSocket, { dead, moved, silent = [] }: FlowsToEnd): boolean {
  const tcp = new Set([...dead, ...silent])
  const udp = new Set([...tcp, ...moved])
  const matches = (key: Buffer): boolean =>
    (key[0] === IPPROTO_UDP ? udp : tcp).has(addressText(key.subarray(ADDRESS_OFFSET)))
  const families = new Set([...udp].map((address) => FAMILY_NUMBERS[isIpv6Text(address) ? 'ip6' : 'ip']))
  return [...families].some(
    (family) => readSetKeys(socket, family, CONTACTS.table, CONTACTS.set)?.some(matches) ?? true,
  )
}
