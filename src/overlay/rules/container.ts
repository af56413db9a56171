/**
 * Creates the tables of a container's namespace: DNS, the VIPs of its networks, and the return path through the mesh.
 */
import { untranslatedVerdict } from './balance.ts'
import { limitOwnNeighbours } from './limits.ts'
import { RulesetBuilder, type RuleChain, type Ruleset } from '../model/ruleset.ts'
import { DROP_STRAY_RESETS, IPV4, IPV6, type FamilyWords } from './words.ts'

export interface RulesVip {
  readonly address: string
  /**
   * Chain with the rules of `balanceRules`, shared by all containers of the network. Without rules, connections to the
   * VIP are rejected.
   */
  readonly chain: RuleChain
  /** Set for the address of a slot. A container may have it too, so only new connections are diverted or rejected. */
  readonly isSlotAddress?: boolean
}

export interface RulesIngress {
  readonly interfaceName: string
  /** Address of the task on the ingress network. */
  readonly address: string
  readonly gateways: readonly { readonly macAddress: string; readonly ordinal: number }[]
  /** Subnets of the task's other overlays. Packets with such a source never come through the mesh, unless forged. */
  readonly overlaySubnets: readonly string[]
  /** Address on the interface with the default route. Undefined when that is the ingress interface itself. */
  readonly serverAddress: string | undefined
}

/** The part of the input that is the same for all containers on the same networks. */
export interface Balancing {
  readonly vips: readonly RulesVip[]
  /** Addresses of ended backends. */
  readonly dead: readonly string[]
}

export interface ContainerRulesInput extends Balancing {
  /** Ports of the DNS server at 127.0.0.11. */
  readonly dns: { readonly udpPort: number; readonly tcpPort: number } | undefined
  readonly ingress: RulesIngress | undefined
  /** Size of the kernel's neighbour table. Undefined when the container may use any number of its entries. */
  readonly neighbourTableSize?: number | undefined
}

export const DNS_ADDRESS = '127.0.0.11'

function vipChainName(address: string): string {
  return `e_v_${address.replaceAll(/[.:]/g, '_')}`
}

/**
 * Returns whether a container's table contains `balancingRuleset`. Its other rules then do not depend on `Balancing`.
 */
export function hasBalancing({ dns, ingress }: Partial<ContainerRulesInput>, { vips, dead }: Balancing): boolean {
  return dns !== undefined || ingress !== undefined || vips.length > 0 || dead.length > 0
}

/** Returns undefined when the namespace needs no table. */
export function containerRuleset(input: ContainerRulesInput): Ruleset | undefined {
  const builder = builderWithLimits(input, IPV4)
  if (!hasBalancing(input, input)) return unlessEmpty(builder.build())
  addBalancing(builder, input, IPV4)
  const dns =
    input.dns === undefined
      ? []
      : [
          `ip daddr ${DNS_ADDRESS} udp dport 53 dnat to ${DNS_ADDRESS}:${input.dns.udpPort}`,
          `ip daddr ${DNS_ADDRESS} tcp dport 53 dnat to ${DNS_ADDRESS}:${input.dns.tcpPort}`,
        ]
  // nft does not accept the name `dstnat` as a priority of the output hook.
  builder.chain('e_out', [...dns, 'ip daddr vmap @e_vips'], 'type nat hook output priority -100')
  const inbound =
    input.ingress?.serverAddress === undefined
      ? []
      : // Otherwise a UDP server that is bound to 0.0.0.0 would respond with the wrong source address.
        [
          `iifname "${input.ingress.interfaceName}" ip daddr ${input.ingress.address} dnat to ${input.ingress.serverAddress}`,
        ]
  // Packets of containers inside this container arrive at the prerouting hook.
  builder.chain('e_pre', [...inbound, 'ip daddr vmap @e_vips'], 'type nat hook prerouting priority -100')
  addIngress(builder, input.ingress)
  return builder.build()
}

/** Returns a builder with the limits of a container. Unlike the other rules, they need no connection tracking. */
function builderWithLimits(
  { neighbourTableSize }: Pick<ContainerRulesInput, 'neighbourTableSize'>,
  words: FamilyWords,
): RulesetBuilder {
  const builder = new RulesetBuilder(words.family)
  if (neighbourTableSize !== undefined) limitOwnNeighbours(builder, words, neighbourTableSize)
  return builder
}

const unlessEmpty = (ruleset: Ruleset): Ruleset | undefined => (ruleset.chains.size === 0 ? undefined : ruleset)

/** Returns the IPv6 table. It has only limits and VIPs, because DNS uses IPv4 and the mesh has no IPv6. */
export function containerRuleset6(input: Omit<ContainerRulesInput, 'dns' | 'ingress'>): Ruleset | undefined {
  const builder = builderWithLimits(input, IPV6)
  if (!hasBalancing({}, input)) return unlessEmpty(builder.build())
  addBalancing(builder, input, IPV6)
  builder.chain('e_out', ['ip6 daddr vmap @e_vips'], 'type nat hook output priority -100')
  builder.chain('e_pre', ['ip6 daddr vmap @e_vips'], 'type nat hook prerouting priority -100')
  return builder.build()
}

/** Returns the verdict for a packet to the address that NAT has not translated. */
function toVerdict({ chain, isSlotAddress }: RulesVip): string {
  const hasBackends = chain.rules.length > 0
  if (isSlotAddress !== true) return untranslatedVerdict(hasBackends)
  return hasBackends ? 'accept' : 'goto e_reset_new'
}

/** Cached rules by list of VIPs. Hundreds of containers can share a list. */
const balancingOf = new WeakMap<readonly RulesVip[], RulesetBuilder>()

function balancing(vips: readonly RulesVip[], { family, address }: FamilyWords): RulesetBuilder {
  const known = balancingOf.get(vips)
  if (known !== undefined) return known
  const builder = new RulesetBuilder(family)
  const served = vips.filter((vip) => vip.chain.rules.length > 0)
  builder.map(
    'e_vips',
    `type ${address} : verdict`,
    served.map((vip) => [vip.address, `goto ${vipChainName(vip.address)}`]),
  )
  builder.map(
    'e_vip_addresses',
    `type ${address} : verdict`,
    vips.map((vip) => [vip.address, toVerdict(vip)]),
  )
  if (vips.some(({ isSlotAddress }) => isSlotAddress)) builder.chain('e_reset_new', ['ct state new goto e_reset'])
  for (const vip of served) builder.sharedChain(vipChainName(vip.address), vip.chain)
  balancingOf.set(vips, builder)
  return builder
}

/** Returns the sets and chains of a container's table that change with the backends. */
export function balancingRuleset({ vips, dead }: Balancing, words: FamilyWords): Ruleset {
  const builder = new RulesetBuilder(words.family)
  builder.include(balancing(vips, words).build())
  builder.set('e_dead', `type ${words.address}`, dead)
  return builder.build()
}

function addBalancing(builder: RulesetBuilder, input: Balancing, words: FamilyWords): void {
  const { family: ip, refusal } = words
  builder.include(balancingRuleset(input, words))
  // A packet that still has a VIP as its destination here has not been translated.
  const reject = [`${ip} daddr @e_dead goto e_reset`, `${ip} daddr vmap @e_vip_addresses`]
  builder.chain('e_reset', ['meta l4proto tcp reject with tcp reset', refusal])
  builder.chain('e_reject', [DROP_STRAY_RESETS, ...reject], 'type filter hook output priority 0')
  builder.chain('e_reject_forward', reject, 'type filter hook forward priority 0')
}

/**
 * Sends each reply back through the node that the connection came from. The mark selects the routing table for this
 * node. Each node has its own conntrack zone, because a client can connect through two nodes from the same source port.
 * In one zone, these connections would look the same.
 */
function addIngress(builder: RulesetBuilder, ingress: RulesIngress | undefined): void {
  if (ingress === undefined) return
  const from = `iifname "${ingress.interfaceName}"`
  const ordinals = ingress.gateways.map((gateway) => [gateway.macAddress, String(gateway.ordinal)] as const)
  builder.map('e_zones', 'typeof ether saddr : ct zone', ordinals)
  builder.map('e_marks', 'typeof ether saddr : ct mark', ordinals)
  builder.chain(
    'e_zone',
    [`${from} ct original zone set ether saddr map @e_zones`],
    'type filter hook prerouting priority -300',
  )
  builder.chain(
    'e_mark',
    [
      // Open connections stay: a task may have opened them with its own address before its node was upgraded.
      ...ingress.overlaySubnets.map((subnet) => `${from} ip saddr ${subnet} ct state invalid,new drop`),
      `${from} ct state new ct mark set ether saddr map @e_marks`,
      `${from} meta mark set ct mark`,
    ],
    'type filter hook prerouting priority -150',
  )
  // While the table is replaced, a packet can miss its zone or mark (see `planWhole`). It would start a second entry
  // for its connection, and get it reset. A chain of its own runs after the change, so these rules cannot be missed as
  // well.
  builder.chain(
    'e_unmarked',
    ['ct zone 0', 'ct mark 0'].map((isMissing) => `${from} ct state new ${isMissing} drop`),
    'type filter hook prerouting priority -140',
  )
  // This chain is empty, but without it, incoming connections of different zones collide.
  builder.chain('e_zone_nat', [], 'type nat hook input priority 100')
  builder.chain(
    'e_return',
    [
      // It would leave untranslated by the default route, and the visitor's reset would reach the task's socket.
      'ct state invalid meta l4proto tcp drop',
      'ct mark != 0 meta mark set ct mark',
    ],
    'type route hook output priority -150',
  )
}
