/** Derives names and MAC addresses from networks and addresses. */
import { parseAddress } from '../../shared/ipam/cidr.ts'
import { parseAddress6 } from '../../shared/ipam/ipv6.ts'

/**
 * Prefix of the alias of every link that the plane creates. The daemon's `owner` id follows it (see `aliasOf`). By the
 * alias, the plane tells its own leftover links from the links of other programs, which it must not delete.
 */
export const ALIAS_PREFIX = 'essaim'

/** Name of the default bridge, which users expect. `essaim0` is used if Docker already has a `docker0`. */
export const DEFAULT_BRIDGE = 'docker0'
export const SECOND_BRIDGE = 'essaim0'

export function bridgeNameOfLocal(networkId: string): string {
  return `br-${networkId.slice(0, 12)}`
}

/** The name fits into the 15 characters of an interface name, because a VNI has at most 8 digits. */
export function bridgeNameOfOverlay(vni: number): string {
  return `ov${vni}`
}

export const isOverlayBridge = (name: string): boolean => /^ov\d+$/.test(name)

export function tunnelName(vni: number): string {
  return `vx${vni}`
}

export function hostInterfaceName(random: Uint8Array): string {
  return `veth${[...random.subarray(0, 4)]
    .map((byte) => byte.toString(16).padStart(2, '0'))
    .join('')
    .slice(0, 7)}`
}

/**
 * The largest prime of 40 bits. Two IPv6 addresses get the same MAC address only if they are at least this far apart.
 */
const MAC_MODULUS = 2n ** 40n - 87n

/**
 * Returns a locally administered MAC address for an IP address. It is known before the container starts, and stays
 * the same after a restart.
 */
export function macOfAddress(address: string): string {
  const value6 = address.includes(':') ? parseAddress6(address) : undefined
  if (value6 !== undefined) return `06${(value6 % MAC_MODULUS).toString(16).padStart(10, '0').replaceAll(/../g, ':$&')}`
  const value = parseAddress(address) ?? 0
  const hex = value.toString(16).padStart(8, '0')
  return `02:42:${hex.slice(0, 2)}:${hex.slice(2, 4)}:${hex.slice(4, 6)}:${hex.slice(6)}`
}

/**
 * Returns the MAC address of a tunnel device, which sends no packets itself. No container has the same one, because no
 * container's address starts with 255.255.
 */
export function macOfTunnel(vni: number): string {
  const octets = [0x02, 0x42, 0xff, 0xff, (vni >>> 8) & 255, vni & 255]
  return octets.map((octet) => octet.toString(16).padStart(2, '0')).join(':')
}

/** Returns true for the MAC address of one of the plane's tunnel devices. */
export function isOfTunnel(macAddress: string): boolean {
  return macAddress.startsWith('02:42:ff:ff:')
}

/** Returns the alias of a link: `essaim <owner> <what>`, where `what` is usually the id of a network or endpoint. */
export function aliasOf(owner: string, what: string): string {
  return `${ALIAS_PREFIX} ${owner} ${what}`
}

/** Returns true for a link that this plane or another daemon's plane has created. */
export const isOfPlane = ({ alias }: { readonly alias: string }): boolean => alias.startsWith(`${ALIAS_PREFIX} `)

export const WIREGUARD_LINK = 'essaim-wg'

/** The table and set of rules/contacts.ts. */
export const CONTACTS = { table: 'essaim_contacts', set: 'e_contacts' } as const
