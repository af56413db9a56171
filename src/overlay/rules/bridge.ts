/**
 * Creates the table `bridge essaim`. It ensures that containers send only with their own addresses. On the ingress
 * network, and on networks that isolate containers, they can only send to gateways.
 *
 * A container with CAP_NET_ADMIN may be a router, a VPN or the owner of a virtual address. On local networks, it may
 * forward packets of other hosts. It still cannot use the address of the gateway or of another container on its
 * network.
 */
import { parseAddress6 } from '../../shared/ipam/ipv6.ts'
import { RulesetBuilder, type Ruleset } from '../model/ruleset.ts'
import { bridgePassageRules, type RulesPassage } from './passages.ts'
import { MARK } from './steering.ts'
import { quoted } from './words.ts'

/** The host end of a container's interface. */
export interface RulesPort {
  readonly name: string
  readonly networkId: string
  readonly macAddress: string
  /** Source addresses that the container may use. */
  readonly addresses: readonly string[]
  readonly addresses6: readonly string[]
  /** Whether the container may forward packets of other hosts. */
  readonly routes: boolean
  /** Whether the container may only send to gateways. */
  readonly apart: boolean
  readonly isOnOverlay?: boolean
}

export interface BridgeRulesInput {
  readonly ports: readonly RulesPort[]
  /** Addresses of the host on networks where a container may forward packets. */
  readonly gateways: readonly Pick<RulesPort, 'networkId' | 'macAddress' | 'addresses' | 'addresses6'>[]
  /** MAC addresses to which ports with `apart` may send. */
  readonly apartGatewayMacs: readonly string[]
  readonly passages?: readonly RulesPassage[]
}

const BROADCAST = 'ff:ff:ff:ff:ff:ff'

/**
 * Matches the addresses that bridges do not forward (IEEE 802.1D, 7.12.6). Such a frame skips the prerouting hook. The
 * bridge learns its source, and the host receives it on the port itself, where no rule about bridges applies.
 */
const LINK_LOCAL = 'ether daddr 01:80:c2:00:00:00/40'

/** Matches a VLAN tag with the id 0. The receiver removes it, so it would hide a packet from the rules for its type. */
const EMPTY_VLAN_TAG = 'ether type { 0x8100, 0x88a8 } @ll,116,12 0'

/** Name of the set of a network's ports that may forward packets. */
const routersOf = (networkId: string): string => `e_routers_${networkId.slice(0, 12)}`

const namesOf = (ports: readonly RulesPort[]): readonly string[] => ports.map((port) => quoted(port.name))

export function bridgeRuleset(input: BridgeRulesInput): Ruleset {
  const { ports } = input
  const builder = new RulesetBuilder('bridge')
  const routers = ports.filter((port) => port.routes)
  const with6 = ports.some((port) => port.addresses6.length > 0)
  builder.set('e_ports', 'type ifname', namesOf(ports.filter((port) => !port.routes)))
  builder.set('e_apart', 'type ifname', namesOf(ports.filter((port) => port.apart)))
  const legit = (kind: 'addresses' | 'addresses6'): readonly string[] =>
    ports.flatMap((port) => port[kind].map((address) => `${quoted(port.name)} . ${port.macAddress} . ${address}`))
  builder.set(
    'e_own_macs',
    'type ifname . ether_addr',
    ports.map((port) => `${quoted(port.name)} . ${port.macAddress}`),
  )
  builder.set('e_legit', 'type ifname . ether_addr . ipv4_addr', legit('addresses'))
  if (with6) builder.set('e_legit6', 'type ifname . ether_addr . ipv6_addr', legit('addresses6'))
  builder.set('e_gateways', 'type ether_addr', new Set([BROADCAST, ...input.apartGatewayMacs]))
  const rules = [
    // A frame that ends before its IP address matches none of the next rules, but the bridge would learn its source.
    'iifname @e_ports iifname . ether saddr != @e_own_macs drop',
    'iifname @e_ports ether type ip iifname . ether saddr . ip saddr != @e_legit drop',
    'iifname @e_ports ether type arp iifname . ether saddr . arp saddr ip != @e_legit drop',
    ...(with6
      ? [
          'iifname @e_ports ether type ip6 iifname . ether saddr . ip6 saddr != @e_legit6 drop',
          'iifname @e_ports icmpv6 type nd-router-advert drop',
        ]
      : []),
    `iifname @e_ports ether type != { ip, arp${with6 ? ', ip6' : ''} } drop`,
    ...(routers.length > 0 ? routerRules(builder, input, routers, with6) : []),
    // IPv6 uses neighbour discovery instead of ARP. Its packets have the announced address at another position.
    ...(with6 ? ['icmpv6 type nd-neighbor-advert jump e_adverts'] : []),
    ...bridgePassageRules(builder, input.passages ?? []),
    // Without this rule, the ingress network would connect the containers of all users.
    'iifname @e_apart ether daddr != @e_gateways drop',
    `iifname @e_apart ether daddr ${BROADCAST} ether type != arp drop`,
  ]
  if (with6) builder.chain('e_adverts', foreignAdverts(input, routers))
  builder.chain('e_guard', rules, 'type filter hook prerouting priority -300')
  builder.chain(
    'e_link_local',
    ['e_ports', ...(routers.length > 0 ? ['e_routers'] : [])].map((set) => `${LINK_LOCAL} iifname @${set} drop`),
    'type filter hook input priority -300',
  )
  const onOverlays = namesOf(ports.filter((port) => port.isOnOverlay))
  if (onOverlays.length > 0) {
    builder.set('e_overlay_ports', 'type ifname', onOverlays)
    // The kernel responds only for local addresses, and only the overlays' routing table has their gateways.
    builder.chain('e_arp', [`ether type arp iifname @e_overlay_ports ${MARK}`], 'type filter hook input priority 0')
  }
  return builder.build()
}

/**
 * Returns the rules for containers that may forward packets. They must not impersonate other containers or the gateway.
 */
function routerRules(
  builder: RulesetBuilder,
  { ports, gateways }: BridgeRulesInput,
  routers: readonly RulesPort[],
  with6: boolean,
): readonly string[] {
  builder.set('e_routers', 'type ifname', namesOf(routers))
  builder.set('e_macs', 'type ether_addr', new Set([...ports, ...gateways].map((each) => each.macAddress)))
  const networks = [...new Set(routers.map((port) => port.networkId))].sort()
  return [
    `iifname @e_routers ${EMPTY_VLAN_TAG} drop`,
    'iifname @e_routers ether saddr @e_macs iifname . ether saddr != @e_own_macs drop',
    ...(with6 ? ['iifname @e_routers icmpv6 type nd-router-advert drop'] : []),
    ...networks.flatMap((id) => {
      const name = id.slice(0, 12)
      const holders = [...ports, ...gateways].filter((each) => each.networkId === id)
      const addresses = (kind: 'addresses' | 'addresses6'): ReadonlySet<string> =>
        new Set(holders.flatMap((each) => each[kind]))
      builder.set(routersOf(id), 'type ifname', namesOf(routers.filter((port) => port.networkId === id)))
      builder.set(`e_held_${name}`, 'type ipv4_addr', addresses('addresses'))
      if (with6) builder.set(`e_held6_${name}`, 'type ipv6_addr', addresses('addresses6'))
      const from = `iifname @${routersOf(id)}`
      return [
        `${from} ether type ip ip saddr @e_held_${name} iifname . ether saddr . ip saddr != @e_legit drop`,
        `${from} ether type arp arp saddr ip @e_held_${name} iifname . ether saddr . arp saddr ip != @e_legit drop`,
        ...(with6
          ? [`${from} ether type ip6 ip6 saddr @e_held6_${name} iifname . ether saddr . ip6 saddr != @e_legit6 drop`]
          : []),
      ]
    }),
  ]
}

/** Announced address in a neighbour advertisement. It follows 8 bytes of ICMP. */
const ANNOUNCED = '@th,64,128'

const asNumber = (address: string): string => `0x${(parseAddress6(address) ?? 0n).toString(16)}`

/**
 * Returns rules that drop neighbour advertisements for other addresses than the port's own. Containers that may forward
 * packets can also announce addresses that nobody else on their network has.
 */
function foreignAdverts({ ports, gateways }: BridgeRulesInput, routers: readonly RulesPort[]): readonly string[] {
  const strict = ports
    .filter((port) => !port.routes)
    .map(({ name, addresses6 }) => {
      const others = addresses6.map((address) => `${ANNOUNCED} != ${asNumber(address)} `)
      return `iifname ${quoted(name)} ${others.join('')}drop`
    })
  const networks = new Set(routers.map((port) => port.networkId))
  const held = [...ports, ...gateways.map((gateway) => ({ ...gateway, name: '' }))]
    .filter((holder) => networks.has(holder.networkId))
    .flatMap(({ networkId, name, addresses6 }) => {
      const others = `iifname @${routersOf(networkId)}${name === '' ? '' : ` iifname != ${quoted(name)}`}`
      return addresses6.map((address) => `${others} ${ANNOUNCED} ${asNumber(address)} drop`)
    })
  return [...strict, ...held]
}
