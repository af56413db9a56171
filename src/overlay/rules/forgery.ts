/** Creates the host's rules that keep other machines, and the host's own users, from posing as containers. */
import { isIpv4Text } from '../../shared/ipam/cidr.ts'
import { CONNECTION } from '../model/routing.ts'
import type { RulesetBuilder } from '../model/ruleset.ts'
import { has, lacks, quoted, type FamilyWords } from './words.ts'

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

/**
 * Drops packets from outside that claim to come from one of our bridges. The rule asks the routing table (`fib`)
 * instead of comparing subnets, so that a part of a bridge's subnet can still be routed to another machine. Addresses
 * of overlays pass if the host has a route to them outside.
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
  const gateways = bridges
    .flatMap(({ kind, addresses }) => (kind === 'local' ? addresses : []))
    .filter((address) => !address.startsWith('fe80:'))
  builder.set('e_gateways', `type ${words.address}`, gateways)
  return [
    `${outside} ip6 saddr != fe80::/16 ${leadsBack} drop`,
    `${outside} iifname != "lo" ip6 saddr @e_gateways drop`,
  ]
}

/**
 * Drops packets of containers that have an address of the host as their source, unless it is part of their overlay. The
 * kernel's own check is off on these bridges (`accept_local`). The rule must be the last of its chain.
 */
export function hostSources(builder: RulesetBuilder, bridges: readonly GuardedBridge[]): string {
  const own = bridges.flatMap(({ name, subnets = [] }) =>
    subnets.map((subnet) => `iifname ${quoted(name)} ip saddr ${subnet} accept`),
  )
  builder.chain('e_host_source', [...own, 'drop'])
  return 'iifname . ether daddr @e_own_macs fib saddr type local goto e_host_source'
}

export interface HiddenSources {
  /** For each subnet of an overlay: the targets of published ports whose container is also in that subnet. */
  readonly neighbours?: ReadonlyMap<string, readonly string[]>
  /** Addresses of the nodes and tasks on the ingress network. */
  readonly ingressAddresses?: readonly string[]
  /** This node's address in the cluster, unless a task could take it for an address of an overlay. */
  readonly nodeAddress?: string | undefined
}

/**
 * Returns the NAT rules that replace the source of a connection to a published port, if the container would take it for
 * a neighbour on one of its overlays. It would trust such a client, and reply to the neighbour.
 *
 * Tasks that call a port of the mesh get the node's address, as when they call another node. So no real packet on the
 * ingress network has the address of the task's other overlays, and the task drops those that do (container.ts).
 * Masquerading would give clients the address of the HTTP proxy, whose headers applications trust.
 */
export function hideSources(
  builder: RulesetBuilder,
  { neighbours = new Map(), ingressAddresses = [], nodeAddress = '' }: HiddenSources,
  ingress: readonly string[],
  { family: ip, address, dummy }: FamilyWords,
): readonly string[] {
  const hide = `ct status dnat ${lacks(CONNECTION.fromOverlay)} snat to ${dummy}`
  const ofNeighbours = [...neighbours.keys()].sort().map((subnet) => {
    const set = `e_in_${subnet.replaceAll(/[.:/]/g, '_')}`
    builder.set(set, `type ${address}`, neighbours.get(subnet) ?? [])
    return `${ip} saddr ${subnet} ${ip} daddr @${set} ${hide}`
  })
  if (ingress.length > 0) builder.set('e_ingress', 'type ipv4_addr', ingressAddresses)
  const node = isIpv4Text(nodeAddress) && !nodeAddress.startsWith('127.') ? nodeAddress : dummy
  return [
    ...ingress.flatMap((name) => [
      `oifname ${quoted(name)} ip saddr @e_ingress ${hide}`,
      `oifname ${quoted(name)} ip saddr != @e_outgoing ct status dnat ${has(CONNECTION.fromOverlay)} snat to ${node}`,
    ]),
    ...ofNeighbours,
  ]
}

/**
 * Drops VXLAN packets that a user other than root has made. Other nodes would accept them, also through WireGuard
 * (CVE-2026-92542). When the kernel wraps a user's packet, the result still belongs to that user's socket. It also
 * keeps its priority, which tells the two apart.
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
