/** Creates the tables of the host's namespace. */
import { WIREGUARD_LINK } from '../model/names.ts'
import { CONNECTION, OVERLAY_MARK } from '../model/routing.ts'
import { addContainment, type ContainmentRulesInput } from './containment.ts'
import { forgedSources, hideSources, hostSources, vxlanOfUsers } from './forgery.ts'
import type { GuardedBridge, HiddenSources } from './forgery.ts'
import { limitRoutedNeighbours, throttleConnections } from './limits.ts'
import { passageRules, type RulesPassage } from './passages.ts'
import { RulesetBuilder, type Ruleset } from '../model/ruleset.ts'
import { addPublishing, type PublishedPorts } from './published.ts'
import { addSteering, hasOverlays, IS_MARKED, MARK, type SteeringInput } from './steering.ts'
import { DROP_STRAY_RESETS, has, hex, IPV4, quoted, type FamilyWords } from './words.ts'

export interface RulesBridge extends GuardedBridge {
  /** Whether outgoing packets get the host's address as source. */
  readonly masquerade: boolean
  /** Whether containers on the bridge can reach each other. */
  readonly interContainer: boolean
  /** MAC address of the bridge. Only frames to this address are for the host. */
  readonly macAddress: string
  readonly mtu: number
  /** Address for masquerading. By default the address of the outgoing interface. */
  readonly sourceAddress?: string | undefined
  /** Who may connect to the containers' own addresses from outside the network. By default, only the host. */
  readonly direct?: DirectAccess | undefined
}

export interface DirectAccess {
  /**
   * `routed` opens published ports and ICMP, also to other networks of this host. `nat-unprotected` opens all ports.
   */
  readonly mode: GatewayMode
  /** In the mode `nat`, published ports are open on these interfaces of the host. */
  readonly interfaces: 'all' | readonly string[]
}

export interface HostRulesInput extends PublishedPorts, HiddenSources, SteeringInput {
  readonly bridges: readonly RulesBridge[]
  /**
   * Pairs of source and destination addresses of one container. They occur when it connects to its own published port
   * on this host.
   */
  readonly selfPairs: readonly (readonly [string, string])[]
  /** Addresses of containers that can only reach each other through published ports. */
  readonly apart: readonly string[]
  readonly passages?: readonly RulesPassage[]
  /** Ingress addresses of tasks that are on no other network. Their outgoing connections use the ingress network. */
  readonly outgoing: readonly string[]
  /** Addresses of ended backends. Flows to them are reset. */
  readonly dead: readonly string[]
  /** Source addresses of other nodes' VXLAN packets. */
  readonly vteps: readonly string[]
  /** The nodes' addresses on the ingress network. */
  readonly gateways?: readonly string[]
  /** Addresses from which the HTTP proxy accepts the PROXY protocol. */
  readonly balancers?: readonly string[]
  /** VNIs of encrypted networks. Their packets must pass through WireGuard. */
  readonly encryptedVnis: readonly number[]
  readonly neighbourTableSize: number
  /** Addresses of containers whose new connections are limited. */
  readonly throttled: readonly string[]
  /** Links of the host between which no packets are forwarded. See `UnroutedLinks`. */
  readonly unrouted: readonly string[]
  readonly containment?: ContainmentRulesInput | undefined
}

/**
 * Excludes frames that only pass through an overlay's bridge from connection tracking. With br_netfilter, this table
 * sees them, but the namespaces at both ends track them already. A client can use one port for two connections to the
 * same task, through two nodes. Here, these connections look the same, and tracking would drop the second one.
 */
const PASSING_RULE = 'iifname @e_overlays iifname . ether daddr != @e_own_macs notrack'

/**
 * Mark of packets that probe clients of ended backends. They look like a new connection, and tracking would change
 * their port.
 */
export const PROBE_MARK = 0x65_73_61_69

/** Bytes of the IPv4 and TCP headers. */
const TCP_HEADERS = 40

/**
 * Returns the table `ip essaim`: published ports, isolation, masquerading and the mesh. With `IPV6` as `words`, returns
 * `ip6 essaim`, which has no mesh.
 */
export function hostRuleset(input: HostRulesInput, words = IPV4): Ruleset {
  const { family: ip } = words
  const builder = new RulesetBuilder(ip)
  addBridgeSets(builder, input, words)
  addAddressSets(builder, input, words)
  // The ingress network has no IPv6.
  const ingress = input.bridges
    .filter((bridge) => bridge.kind === 'ingress' && ip === 'ip')
    .map((bridge) => bridge.name)
  addPublishing(builder, input, words)
  addSteering(builder, input, words)
  // VXLAN packets need no connection tracking.
  const vxlan = input.vxlanPort === undefined ? [] : [`udp dport ${input.vxlanPort} notrack`]
  const vxlanIn = vxlan.map((rule) => `iifname != @e_ours ${rule} accept`)
  builder.chain(
    'e_raw',
    [
      // Packets from the network never have loopback addresses. Published ports would translate the destination before
      // the kernel checks it.
      `iifname != "lo" ${ip} daddr ${words.loopback} drop`,
      `iifname != "lo" ${ip} saddr ${words.loopback} drop`,
      ...forgedSources(builder, input.bridges, words),
      PASSING_RULE,
      ...encryptedOnly(input, 'iifname'),
      ...vxlanIn,
      // With this mark, a firewall that checks the way back to the source finds the overlay. `e_steer` removes it.
      ...(hasOverlays(input) ? [`iifname @e_overlays ${MARK}`] : []),
      ...(ip === 'ip' ? [hostSources(builder, input.bridges)] : []),
    ],
    'type filter hook prerouting priority -300',
  )
  builder.chain(
    'e_raw_out',
    [
      ...encryptedOnly(input, 'oifname'),
      ...vxlanOfUsers(builder, input.bridges, input.vxlanPort),
      ...vxlan,
      `meta mark and ${hex(~OVERLAY_MARK)} == ${hex(PROBE_MARK)} notrack`,
    ],
    'type filter hook output priority -300',
  )
  builder.chain('e_reset', ['meta l4proto tcp reject with tcp reset', words.refusal])
  if (ingress.length > 0) builder.set('e_nodes', 'type ipv4_addr', new Set(input.gateways))
  builder.chain('e_in', inputRules(input, ingress, words), 'type filter hook input priority 0')
  const passages = passageRules(builder, input.passages ?? [])
  builder.chain(
    'e_forward',
    [...passages, ...forwardRules(input, ingress, words)],
    'type filter hook forward priority 0',
  )
  builder.chain(
    'e_local_out',
    [
      DROP_STRAY_RESETS,
      ...['oifname @e_overlays', IS_MARKED].map((isInto) => `${isInto} ${ip} daddr @e_dead goto e_reset`),
    ],
    'type filter hook output priority 0',
  )
  builder.chain(
    'e_post',
    [...hideSources(builder, input, ingress, words), ...postroutingRules(input, ingress, words)],
    'type nat hook postrouting priority 100',
  )
  limitRoutedNeighbours(builder, words, input.neighbourTableSize)
  throttleConnections(builder, words, input.throttled)
  if (input.containment !== undefined) addContainment(builder, input.containment, words)
  return builder.build()
}

/**
 * Drops unencrypted packets of encrypted networks in both directions. Through the WireGuard tunnel, other nodes may
 * only send VXLAN packets.
 */
function encryptedOnly({ vxlanPort, encryptedVnis }: HostRulesInput, by: 'iifname' | 'oifname'): readonly string[] {
  if (vxlanPort === undefined || encryptedVnis.length === 0) return []
  const link = quoted(WIREGUARD_LINK)
  const plain = encryptedVnis.map((vni) => `${by} != ${link} udp dport ${vxlanPort} @th,96,24 ${vni} drop`)
  return by === 'oifname'
    ? plain
    : [`${by} ${link} meta l4proto != udp drop`, `${by} ${link} udp dport != ${vxlanPort} drop`, ...plain]
}

/** Returns the rules for packets to the host's own addresses. */
function inputRules(
  { vxlanPort, mesh, balancers = [] }: HostRulesInput,
  ingress: readonly string[],
  { family: ip }: FamilyWords,
): readonly string[] {
  return [
    // Other nodes measure the MTU of their path with echo requests (`path-mtu.ts`).
    ...ingress.map((name) => `iifname ${quoted(name)} ip saddr @e_nodes meta l4proto icmp accept`),
    ...ingress.map(onlyReplies),
    // Other senders of VXLAN packets could reach every overlay that is not encrypted.
    ...(vxlanPort === undefined
      ? []
      : [`iifname @e_ours udp dport ${vxlanPort} drop`, `udp dport ${vxlanPort} ip saddr != @e_vteps drop`]),
    // Containers on an internal network can reach their gateway on the host, but not its published ports.
    `iifname @e_internal fib daddr type local iifname . ${ip} daddr != @e_internal_gateways drop`,
    // Broadcast and multicast addresses are not local, but UDP servers of the host receive such datagrams.
    `iifname @e_internal meta l4proto udp iifname . ${ip} daddr != @e_internal_gateways drop`,
    'iifname @e_internal meta l4proto . th dport @e_relayed drop',
    // A container may have the address of a load balancer, and could then claim any visitor's address.
    ...balancers.map((address) => `iifname @e_ours ${ip} saddr ${address} meta l4proto . th dport @e_relayed drop`),
    // Otherwise a connection to a port of the mesh would wait in the queue of the socket that holds the port.
    'meta l4proto . th dport vmap @e_mesh_ports',
    ...(mesh.some((port) => port.hostAddress) ? ['meta l4proto . ip daddr . th dport vmap @e_mesh_ports_addr'] : []),
  ]
}

function addBridgeSets(builder: RulesetBuilder, input: HostRulesInput, { address }: FamilyWords): void {
  const bridgeSet = (name: string, keep: (bridge: RulesBridge) => boolean): void => {
    builder.set(
      name,
      'type ifname',
      input.bridges.filter(keep).map((bridge) => quoted(bridge.name)),
    )
  }
  bridgeSet('e_ours', () => true)
  bridgeSet('e_internal', (bridge) => bridge.internal)
  builder.set(
    'e_internal_gateways',
    `type ifname . ${address}`,
    input.bridges
      .filter((bridge) => bridge.internal)
      .flatMap((bridge) => bridge.addresses.map((own) => `${quoted(bridge.name)} . ${own}`)),
  )
  bridgeSet('e_masq', (bridge) => bridge.masquerade)
  bridgeSet('e_overlays', (bridge) => bridge.kind !== 'local')
  builder.set(
    'e_own_macs',
    'type ifname . ether_addr',
    input.bridges.map((bridge) => `${quoted(bridge.name)} . ${bridge.macAddress}`),
  )
  const pair = (bridge: RulesBridge): string => `${quoted(bridge.name)} . ${quoted(bridge.name)}`
  builder.set(
    'e_same',
    'type ifname . ifname',
    input.bridges.filter((bridge) => bridge.interContainer && bridge.kind !== 'ingress').map(pair),
  )
  // Connections to a published port that come from the server's own bridge are masqueraded. Otherwise the server would
  // reply directly to the client, and the reply would not be translated back. The mesh is excluded, because it keeps
  // the client's address.
  builder.set(
    'e_hairpin',
    'type ifname . ifname',
    input.bridges.filter((bridge) => bridge.kind !== 'ingress').map(pair),
  )
}

function addAddressSets(builder: RulesetBuilder, input: HostRulesInput, { address }: FamilyWords): void {
  if (input.vxlanPort !== undefined) builder.set('e_vteps', `type ${address}`, new Set(input.vteps))
  builder.set(
    'e_selfpair',
    `type ${address} . ${address}`,
    input.selfPairs.map(([near, far]) => `${near} . ${far}`),
  )
  builder.set('e_unrouted', 'type ifname', input.unrouted.map(quoted))
  builder.set('e_dead', `type ${address}`, input.dead)
  builder.set('e_apart', `type ${address}`, input.apart)
  builder.set('e_outgoing', `type ${address}`, input.outgoing)
}

/**
 * Drops new connections from tasks on the ingress network. Tasks may only reply there. Otherwise they could leave an
 * internal network, or reach tasks of other users. Only tasks that are on no other network may open connections here.
 */
const onlyReplies = (ingress: string): string => `iifname ${quoted(ingress)} ct state new ip saddr != @e_outgoing drop`

/**
 * Returns the rules for forwarded packets. `accept` only ends the plane's own table. A host firewall can still drop the
 * packet.
 */
function forwardRules(
  { vxlanPort, bridges }: HostRulesInput,
  ingress: readonly string[],
  { family: ip }: FamilyWords,
): readonly string[] {
  return [
    // Drops VXLAN packets that containers send to other machines. They would leave with this node's address, and other
    // nodes would accept them. They are allowed between containers on one bridge.
    ...(vxlanPort === undefined ? [] : [`iifname @e_ours oifname != @e_ours udp dport ${vxlanPort} drop`]),
    'oifname @e_overlays tcp flags syn tcp option maxseg size set rt mtu',
    'iifname @e_overlays tcp flags syn tcp option maxseg size set rt mtu',
    // The rule above asks the host's own tables for the way back, which do not know the MTU of the ingress network.
    ...bridges
      .filter(({ name }) => ingress.includes(name))
      .map(({ name, mtu }) => `iifname ${quoted(name)} tcp flags syn tcp option maxseg size set ${mtu - TCP_HEADERS}`),
    `oifname @e_overlays ${ip} daddr @e_dead goto e_reset`,
    ...ingress.flatMap((name) => [
      `iifname ${quoted(name)} ct state invalid drop`,
      onlyReplies(name),
      // Frames that only pass through the bridge, see PASSING_RULE.
      `iifname ${quoted(name)} oifname ${quoted(name)} ct state untracked accept`,
    ]),
    'iifname . oifname @e_same accept',
    'oifname @e_internal drop',
    'iifname @e_internal drop',
    'ct status dnat accept',
    // NAT has nothing to translate if the container has the host's address and port.
    `oifname @e_overlays ct direction original ${has(CONNECTION.toOverlay)} accept`,
    ...ingress.flatMap((name) => [
      `iifname != ${quoted(name)} oifname ${quoted(name)} ct state established,related accept`,
      `oifname ${quoted(name)} drop`,
    ]),
    ...bridges.flatMap((bridge) => directRules(bridge, ip)),
    'iifname @e_ours oifname @e_ours drop',
    'oifname @e_ours ct state established,related accept',
    'oifname @e_ours drop',
    'iifname @e_unrouted oifname @e_unrouted drop',
  ]
}

/** Returns the rules that let clients reach the containers of a bridge without address translation. */
function directRules({ name, direct }: RulesBridge, ip: FamilyWords['family']): readonly string[] {
  if (direct === undefined) return []
  const to = `oifname ${quoted(name)}`
  if (direct.mode === 'nat-unprotected') return [`iifname != @e_ours ${to} accept`]
  const published = `${to} meta l4proto . ${ip} daddr . th dport @e_direct accept`
  if (direct.mode === 'routed') {
    const ping = `${to} meta l4proto ${ip === 'ip' ? 'icmp' : 'ipv6-icmp'} accept`
    return [published, ping, `iifname ${quoted(name)} ct state established,related accept`]
  }
  const sources = direct.interfaces === 'all' ? ['!= @e_ours'] : direct.interfaces.map(quoted)
  return sources.map((source) => `iifname ${source} ${published}`)
}

function postroutingRules(
  { bridges }: HostRulesInput,
  ingress: readonly string[],
  { family: ip, loopback }: FamilyWords,
): readonly string[] {
  return [
    // The bridge of an overlay does not have its IPv6 gateway address, so masquerading would choose another one.
    ...(ip === 'ip6' ? bridges : []).flatMap(({ name, subnets = [], addresses: [gateway = ''] }) =>
      gateway.startsWith('fe80:')
        ? []
        : subnets.map((subnet) => `oifname ${quoted(name)} ip6 saddr ${subnet} ct status dnat snat to ${gateway}`),
    ),
    `oifname @e_ours ${ip} saddr . ${ip} daddr @e_selfpair masquerade`,
    // The server could not reply directly to an isolated container.
    `oifname @e_ours ${ip} saddr @e_apart ct status dnat masquerade`,
    // A client on the host's loopback has a source address that the container cannot reply to.
    `oifname @e_ours ${ip} saddr ${loopback} masquerade`,
    'iifname . oifname @e_hairpin ct status dnat masquerade',
    ...bridges.flatMap(({ name, masquerade, sourceAddress }) =>
      masquerade && sourceAddress ? `iifname ${quoted(name)} oifname != @e_ours snat to ${sourceAddress}` : [],
    ),
    'iifname @e_masq oifname != @e_ours masquerade',
    ...ingress.map((name) => `iifname ${quoted(name)} oifname != @e_ours ip saddr @e_outgoing masquerade`),
  ]
}

/** How other machines reach the containers of a bridge network. See docs/reference/network-options.md. */
export type GatewayMode = 'nat' | 'nat-unprotected' | 'routed' | 'isolated'
