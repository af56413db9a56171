/** Creates the host's rules that keep other machines, and the host's own users, from posing as containers. */
import { isIpv4Text } from '../ipam/cidr.ts'
import type { RulesetBuilder } from '../model/ruleset.ts'
import { quoted, type FamilyWords } from './words.ts'

export interface GuardedBridge {
  readonly name: string
  readonly kind: 'local' | 'overlay' | 'ingress'
  /** Whether the network has no access to or from outside. */
  readonly internal: boolean
  /** Addresses of the bridge in the table's family. */
  readonly addresses: readonly string[]
  /** Subnets of an overlay in the table's family, in CIDR notation. */
  readonly subnets?: readonly string[]
}

/**
 * Priority of packets that a user sends into an overlay. Without CAP_NET_ADMIN or CAP_NET_RAW, programs can only set 0
 * to 6. A mark would do too, but the routing rules and firewalls of other programs react to marks.
 */
const SENT_INTO_OVERLAY = 'e5a1:0'

/** Stands for a node whose address cannot be the source of an IPv4 packet to a task (RFC 7600). */
const DUMMY_ADDRESS = '192.0.0.8'

const overlaySubnets = (bridges: readonly GuardedBridge[], isInternal: boolean): readonly string[] =>
  bridges
    .filter(({ kind, internal }) => kind === 'overlay' && internal === isInternal)
    .flatMap(({ subnets = [] }) => subnets)

/**
 * Drops packets from outside that claim to come from one of our bridges. The rule asks the routing table (`fib`)
 * instead of comparing subnets, so that a part of a bridge's subnet can still be routed to another machine.
 */
export function forgedSources(
  builder: RulesetBuilder,
  bridges: readonly GuardedBridge[],
  words: FamilyWords,
): readonly string[] {
  if (bridges.length === 0) return []
  const outside = 'iifname != @e_ours'
  // List the bridges instead of using `@e_ours`. nft cannot compare `fib saddr oifname` with a named set, so `nft -f`
  // would refuse a saved copy of the rules.
  const names = bridges.map(({ name }) => quoted(name))
  const leadsBack = `fib saddr oifname ${names.length === 1 ? names.join() : `{ ${names.join(', ')} }`}`
  if (words.family === 'ip') return [`${outside} ${leadsBack} drop`]
  // In IPv4, the kernel itself drops incoming packets whose source is an address of the host. IPv6 needs a rule for
  // that. Link-local addresses are exempt, because every link can use the same ones.
  const gateways = bridges.flatMap(({ addresses }) => addresses).filter((address) => !address.startsWith('fe80:'))
  builder.set('e_gateways', `type ${words.address}`, gateways)
  return [
    `${outside} ip6 saddr != fe80::/16 ${leadsBack} drop`,
    `${outside} iifname != "lo" ip6 saddr @e_gateways drop`,
  ]
}

/** Keeps addresses of internal overlays from published ports. `forgedSources` misses them: the host has no route there. */
export function forgedInternalSources(bridges: readonly GuardedBridge[], { family }: FamilyWords): readonly string[] {
  return overlaySubnets(bridges, true).map(
    (subnet) => `${family} saddr ${subnet} iifname != @e_ours oifname @e_ours ct status dnat drop`,
  )
}

/**
 * Gives tasks that call a port of the mesh the node's address, as when they call another node. So no real packet on the
 * ingress network has the address of another overlay, and the receiving task drops those that do (container.ts). The
 * node where such a packet enters cannot drop it, because it knows only the networks of its own containers.
 *
 * Masquerading would give tasks the address of the HTTP proxy, whose headers applications trust.
 */
export function hideTaskAddresses(
  bridges: readonly GuardedBridge[],
  ingress: readonly string[],
  nodeAddress = '',
): readonly string[] {
  const source = isIpv4Text(nodeAddress) && !nodeAddress.startsWith('127.') ? nodeAddress : DUMMY_ADDRESS
  return ingress.flatMap((name) =>
    overlaySubnets(bridges, false).map(
      (subnet) => `ip saddr ${subnet} oifname ${quoted(name)} ct status dnat snat to ${source}`,
    ),
  )
}

/**
 * Drops VXLAN packets that a user other than root has made. Other nodes would accept them, also through WireGuard
 * (CVE-2026-92542). When the kernel wraps a user's packet, the result still belongs to that user's socket. It also keeps
 * its priority, which tells the two apart.
 */
export function vxlanOfUsers(
  builder: RulesetBuilder,
  bridges: readonly GuardedBridge[],
  vxlanPort: number | undefined,
): readonly string[] {
  if (bridges.some(({ kind }) => kind !== 'local'))
    builder.chain(
      'e_sent',
      [`meta skuid != 0 oifname @e_overlays meta priority set ${SENT_INTO_OVERLAY}`],
      'type filter hook postrouting priority 0',
    )
  return vxlanPort === undefined
    ? []
    : [`udp dport ${vxlanPort} meta skuid != 0 meta priority != ${SENT_INTO_OVERLAY} drop`]
}
