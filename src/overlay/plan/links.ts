/** Plans the steps that change the links in the host's namespace from their current to their desired state. */
import { isIpv6Text } from '../../shared/ipam/ipv6.ts'
import { WIREGUARD_LINK } from '../model/names.ts'
import type { RoutedBridge } from '../model/links.ts'
import { LOCAL_TABLE } from '../model/routing.ts'
import type { KernelStep } from '../model/steps.ts'
import { parseVlanName } from './driver-options.ts'
import { type WireguardPlan } from './encryption.ts'
import { RecordSet } from './record-set.ts'
import { isSameData } from './same-data.ts'

export interface BridgePlan {
  readonly macAddress: string
  readonly mtu: number
  /** Address in CIDR notation; '' for none. */
  readonly address: string
  /** IPv6 address in CIDR notation; '' for none. Absent when the network has no IPv6. */
  readonly address6?: string
  readonly multicastSnooping: boolean
  readonly alias: string
  /** Whether loopback addresses may be routed to the bridge. Published ports need this to respond on 127.0.0.1. */
  readonly loopback: boolean
  /** Set for an overlay that is not internal. */
  readonly routing?: RoutedBridge
  /** Set for a bridge that was found in the kernel. Settings that are not read from there are written again. */
  readonly found?: true
  /** Set for the user's own bridge. */
  readonly external?: true
}

/** A VLAN or dummy interface that is the parent of macvlan or ipvlan networks. */
export interface ParentPlan {
  /** '' for an interface of another program. */
  readonly alias: string
}

export interface TunnelPlan {
  readonly bridge: string
  readonly vni: number
  readonly local: string
  readonly port: number
  readonly macAddress: string
  readonly mtu: number
  readonly alias: string
}

/** A bridge port that leads to a MAC address. */
export interface Forward {
  readonly link: string
  readonly macAddress: string
}

/** A MAC address on another node. */
export interface TunnelForward extends Forward {
  readonly vtep: string
  /** The only link through which the VTEP may be reached. */
  readonly via?: string
}

export interface Neighbour {
  readonly link: string
  readonly address: string
  readonly macAddress: string
}

/** Entries of the kernel's forwarding and neighbour tables. Of several entries with one key, the last counts. */
export interface Entries {
  readonly forwards: readonly Forward[]
  readonly tunnelForwards: readonly TunnelForward[]
  readonly neighbours: readonly Neighbour[]
}

interface EntryTables {
  readonly forwards: RecordSet<Forward>
  readonly tunnelForwards: RecordSet<TunnelForward, 'link' | 'macAddress'>
  readonly neighbours: RecordSet<Neighbour, 'link' | 'address'>
}

/** Indexes entries by their keys, except for those on the omitted links. */
export function toEntryTables(parts: Iterable<Entries>, omittedLinks: ReadonlySet<string> = new Set()): EntryTables {
  const tables: EntryTables = {
    forwards: new RecordSet(['link', 'macAddress']),
    tunnelForwards: new RecordSet(['link', 'macAddress']),
    neighbours: new RecordSet(['link', 'address']),
  }
  for (const { forwards, tunnelForwards, neighbours } of parts) {
    for (const entry of forwards) if (!omittedLinks.has(entry.link)) tables.forwards.add(entry)
    for (const entry of tunnelForwards) if (!omittedLinks.has(entry.link)) tables.tunnelForwards.add(entry)
    for (const entry of neighbours) if (!omittedLinks.has(entry.link)) tables.neighbours.add(entry)
  }
  return tables
}

export interface HostLinks {
  /** The entries, in parts that have no key in common. A part that two states share is not compared. */
  readonly entries: ReadonlySet<Entries>
  readonly bridges: ReadonlyMap<string, BridgePlan>
  readonly tunnels: ReadonlyMap<string, TunnelPlan>
  readonly parents: ReadonlyMap<string, ParentPlan>
  /**
   * Host ends of veth pairs, with their bridges. They are created with their sandbox. This list is only used to find
   * leftovers and wrongly attached ones.
   */
  readonly ports: ReadonlyMap<string, string>
  readonly wireguard: WireguardPlan | undefined
}

export const NO_LINKS: HostLinks = {
  bridges: new Map(),
  tunnels: new Map(),
  parents: new Map(),
  ports: new Map(),
  entries: new Set(),
  wireguard: undefined,
}

const GONE = ['ENODEV', 'ENOENT', 'ESRCH']
const NS = ''

function parseAddress(cidr: string): { address: string; prefixLength: number } {
  const slash = cidr.indexOf('/')
  return { address: cidr.slice(0, slash), prefixLength: Number(cidr.slice(slash + 1)) }
}

/**
 * Returns the steps for the user's own bridge. They only add what is missing. They tolerate a missing bridge, because
 * it may not exist yet after a boot, and the other networks must still work then.
 */
function externalBridgeSteps(name: string, before: BridgePlan | undefined, after: BridgePlan): KernelStep[] {
  const steps: KernelStep[] = []
  if (before === undefined) {
    const tolerate = ['ENODEV', 'EEXIST']
    steps.push({ do: 'link.change', ns: NS, change: { name, up: true }, tolerate })
    if (after.address6) steps.push({ do: 'forwarding.ipv6' })
    for (const cidr of [after.address, after.address6])
      if (cidr) steps.push({ do: 'address.add', ns: NS, link: name, ...parseAddress(cidr), exclusive: true, tolerate })
  }
  if ((before?.loopback ?? false) !== after.loopback)
    steps.push({
      do: 'sysctl',
      ns: NS,
      key: `net/ipv4/conf/${name}/route_localnet`,
      value: after.loopback ? '1' : '0',
      optional: true,
    })
  return steps
}

/** Returns the steps that create and delete parent interfaces. The audit tries again if a VLAN's link is missing. */
function parentSteps({ parents: before }: HostLinks, { parents: after }: HostLinks): KernelStep[] {
  const unused = [...before].filter(([name, { alias }]) => alias !== '' && !after.has(name))
  const fresh = [...after].filter(([name]) => !before.has(name))
  const tolerate = ['ENODEV', 'ENETDOWN', 'EEXIST']
  return [
    ...unused.map(([name]): KernelStep => ({ do: 'link.delete', ns: NS, name, tolerate: GONE })),
    ...fresh.map(([name, { alias }]): KernelStep => ({
      do: 'link.parent',
      name,
      alias,
      vlan: parseVlanName(name),
      tolerate,
    })),
  ]
}

function bridgeSteps(name: string, before: BridgePlan | undefined, after: BridgePlan): KernelStep[] {
  if (before === after) return []
  if (after.external) return externalBridgeSteps(name, before, after)
  const steps: KernelStep[] = []
  const { macAddress, mtu, alias } = after
  if (before === undefined) steps.push({ do: 'link.bridge', ns: NS, name, ...after })
  // By default, frames for LLDP's address reach the host without passing any rule. See LINK_LOCAL in rules/bridge.ts.
  if (before === undefined || before.found) steps.push({ do: 'bridge.filter-lldp', ns: NS, name })
  // A bridge without the plane's alias is incomplete, or was left by another engine.
  const disabled = after.address6 === undefined ? '1' : '0'
  if (before?.alias !== alias) {
    steps.push({
      do: 'sysctl',
      ns: NS,
      key: `net/ipv6/conf/${name}/disable_ipv6`,
      value: disabled,
      optional: disabled === '1',
    })
    steps.push({
      do: 'link.change',
      ns: NS,
      change: {
        name,
        up: true,
        ...(before === undefined ? {} : { macAddress, mtu }),
        alias,
        noAddressGeneration: true,
      },
    })
  } else if (before.macAddress !== macAddress || before.mtu !== mtu) {
    steps.push({ do: 'link.change', ns: NS, change: { name, up: true, macAddress, mtu, alias } })
  }
  if ((before?.address ?? '') !== after.address) {
    const tolerate = ['EADDRNOTAVAIL']
    if (before !== undefined && before.address !== '')
      steps.push({ do: 'address.delete', ns: NS, link: name, ...parseAddress(before.address), tolerate })
    if (after.address !== '') steps.push(...addressSteps(name, after))
  }
  steps.push(...ipv6Steps(name, before?.address6 ?? '', after.address6 ?? ''))
  // With `accept_local`, replies may have the host's address before they are routed (rules/steering.ts).
  for (const key of (before?.loopback ?? false) === after.loopback ? [] : ['route_localnet', 'accept_local'])
    steps.push(sysctl(`net/ipv4/conf/${name}/${key}`, after.loopback ? '1' : '0'))
  return after.routing === undefined || before?.routing !== undefined
    ? steps
    : [...steps, ...gatewaySteps(after.routing)]
}

function addressSteps(link: string, { address: cidr, routing }: BridgePlan): KernelStep[] {
  const address = { do: 'address.add', ns: NS, link, ...parseAddress(cidr) } as const
  if (routing === undefined) return [address]
  // Until the kernel's local route is gone, the host responds for a machine that has the gateway's address.
  const route = { link, destination: `${address.address}/32`, gateway: '', table: LOCAL_TABLE, type: 'local' } as const
  return [
    { ...address, withoutRoute: true },
    { do: 'route.delete', ns: NS, route, tolerate: GONE },
  ]
}

const sysctl = (key: string, value: string): KernelStep => ({ do: 'sysctl', ns: NS, key, value })

/** Returns the settings that a bridge needs because its addresses may also exist in the host's networks. */
function gatewaySteps({ name, gateways }: RoutedBridge): KernelStep[] {
  return [
    // The way back to a container seems to be another interface. The kernel uses the higher of this value and `all`.
    sysctl(`net/ipv4/conf/${name}/rp_filter`, '2'),
    // Otherwise the host would respond for its address on another interface.
    sysctl(`net/ipv4/conf/${name}/arp_ignore`, '1'),
    // If the bridge had the IPv6 address, the host could not use a router that has it too.
    ...gateways
      .filter(isIpv6Text)
      .flatMap((gateway): KernelStep[] => [
        sysctl(`net/ipv6/conf/${name}/proxy_ndp`, '1'),
        sysctl(`net/ipv6/neigh/${name}/proxy_delay`, '0'),
        { do: 'neighbour.proxy', link: name, address: parseAddress(gateway).address },
      ]),
  ]
}

export const routedBridges = ({ bridges }: HostLinks): readonly RoutedBridge[] =>
  [...bridges.values()].flatMap(({ routing }) => routing ?? [])

/** Link-local address of each bridge. Without one, it could not send neighbour solicitations. */
export const ROUTER_ADDRESS = 'fe80::1'

function ipv6Steps(name: string, before: string, after: string): KernelStep[] {
  if (before === after) return []
  const steps: KernelStep[] =
    before === ''
      ? []
      : [{ do: 'address.delete', ns: NS, link: name, ...parseAddress(before), tolerate: ['EADDRNOTAVAIL'] }]
  if (after === '') return steps
  return [
    ...steps,
    { do: 'forwarding.ipv6' },
    // IPv6 may have been disabled on the default bridge before.
    { do: 'sysctl', ns: NS, key: `net/ipv6/conf/${name}/disable_ipv6`, value: '0' },
    { do: 'address.add', ns: NS, link: name, address: ROUTER_ADDRESS, prefixLength: 64 },
    { do: 'address.add', ns: NS, link: name, ...parseAddress(after) },
  ]
}

/** Neither learning nor flooding is needed, because the cluster's state has the location of every endpoint. */
const TUNNEL_PORT = {
  learning: false,
  neighbourSuppression: true,
  flood: false,
  multicastFlood: false,
  broadcastFlood: false,
} as const

function tunnelSteps(name: string, after: TunnelPlan): KernelStep[] {
  return [
    {
      do: 'link.vxlan',
      ns: NS,
      name,
      vni: after.vni,
      local: after.local,
      port: after.port,
      macAddress: after.macAddress,
      mtu: after.mtu,
    },
    { do: 'link.change', ns: NS, change: { name, noAddressGeneration: true } },
    { do: 'link.change', ns: NS, change: { name, master: after.bridge } },
    { do: 'port.flags', ns: NS, name, flags: TUNNEL_PORT },
  ]
}

const sameTunnel = (left: TunnelPlan, right: TunnelPlan): boolean =>
  left.bridge === right.bridge &&
  left.vni === right.vni &&
  left.local === right.local &&
  left.port === right.port &&
  left.mtu === right.mtu &&
  left.alias === right.alias

/** Returns the steps for the WireGuard device. It must be up before any entry refers to it. */
function wireguardSteps(before: WireguardPlan | undefined, after: WireguardPlan | undefined): KernelStep[] {
  const name = WIREGUARD_LINK
  if (after === undefined) return []
  const { mtu, alias, privateKey, port } = after
  const steps: KernelStep[] = []
  if (before === undefined) steps.push({ do: 'link.wireguard', name, mtu })
  if (before?.publicKey !== after.publicKey || before.port !== port)
    steps.push({ do: 'wireguard.keys', name, privateKey, port })
  if ((before?.address ?? '') !== after.address) {
    const tolerate = ['EADDRNOTAVAIL']
    if (before !== undefined && before.address !== '')
      steps.push({ do: 'address.delete', ns: NS, link: name, address: before.address, prefixLength: 32, tolerate })
    steps.push({ do: 'address.add', ns: NS, link: name, address: after.address, prefixLength: 32 })
  }
  if (before !== undefined && before.alias === alias && before.mtu === mtu) return steps
  return [
    ...steps,
    // Replies arrive on this device although the routes lead to another one.
    { do: 'sysctl', ns: NS, key: `net/ipv4/conf/${name}/rp_filter`, value: '2' },
    { do: 'link.change', ns: NS, change: { name, up: true, mtu, alias, noAddressGeneration: true } },
  ]
}

/** Returns the peers of `from` that `to` does not have, or has with another address. */
function peersMissing(
  from: WireguardPlan | undefined,
  to: WireguardPlan | undefined,
): readonly (readonly [publicKey: string, address: string])[] {
  return [...(from?.peers ?? [])].filter(([publicKey, address]) => to?.peers.get(publicKey) !== address)
}

export interface LinkProgramme {
  /** Deletions of links. */
  readonly removals: readonly KernelStep[]
  /** New and changed bridges and tunnels. */
  readonly links: readonly KernelStep[]
  /** New entries. Some belong to ports of sandboxes, which must be created first. */
  readonly entries: readonly KernelStep[]
  /**
   * Sets new tunnels up. Other nodes may already send to them, and without the routes and rules, the host would forward
   * those packets to its own network.
   */
  readonly openings: readonly KernelStep[]
  /** Deletions of entries. They run when no rule leads to these addresses any more. */
  readonly retractions: readonly KernelStep[]
}

/**
 * Returns the steps from `before` to `after`. Deleting a link also deletes its entries, so entries are only deleted one
 * by one on links that remain.
 *
 * @param vanishing ports that disappear with their namespace. Deleting one explicitly would take the kernel 15 ms.
 */
export function planLinks(
  before: HostLinks,
  after: HostLinks,
  vanishing: ReadonlySet<string> = new Set(),
): LinkProgramme {
  const removedTunnels = [...before.tunnels].filter(([name, tunnel]) => {
    const next = after.tunnels.get(name)
    return next === undefined || !sameTunnel(tunnel, next)
  })
  const removedLinks = new Set<string>(removedTunnels.map(([name]) => name))
  for (const name of before.bridges.keys()) if (!after.bridges.has(name)) removedLinks.add(name)
  for (const name of before.ports.keys()) if (!after.ports.has(name)) removedLinks.add(name)
  const removals: KernelStep[] = []
  const remove = (name: string): void => {
    removals.push({ do: 'link.delete', ns: NS, name, tolerate: GONE })
  }
  for (const name of before.ports.keys()) if (!after.ports.has(name) && !vanishing.has(name)) remove(name)
  for (const [name] of removedTunnels) remove(name)
  for (const [name, { external }] of before.bridges) if (!after.bridges.has(name) && !external) remove(name)
  if (before.wireguard !== undefined && after.wireguard === undefined) remove(WIREGUARD_LINK)
  const links: KernelStep[] = [...wireguardSteps(before.wireguard, after.wireguard), ...parentSteps(before, after)]
  for (const [name, bridge] of after.bridges) links.push(...bridgeSteps(name, before.bridges.get(name), bridge))
  const newTunnels = [...after.tunnels].filter(([name]) => !before.tunnels.has(name) || removedLinks.has(name))
  for (const [name, tunnel] of newTunnels) links.push(...tunnelSteps(name, tunnel))
  for (const [name, bridge] of after.ports) {
    const old = before.ports.get(name)
    if (old !== undefined && old !== bridge)
      links.push({ do: 'link.change', ns: NS, change: { name, master: bridge, up: true } })
  }
  const bridges = routedBridges(after)
  const isFound = [...before.bridges.values()].some(({ found }) => found)
  if (isFound || !isSameData(bridges, routedBridges(before))) links.push({ do: 'routing.set', bridges })
  const { entries, retractions } = planEntries(before, after, removedLinks)
  return {
    removals,
    links,
    entries: [...entries, ...peerAdditions(before.wireguard, after.wireguard)],
    // The alias is set last, so that a tunnel without it counts as incomplete.
    openings: newTunnels.map(([name, { alias }]) => ({ do: 'link.change', ns: NS, change: { name, up: true, alias } })),
    retractions: [...retractions, ...peerRemovals(before.wireguard, after.wireguard)],
  }
}

function planEntries(
  before: HostLinks,
  after: HostLinks,
  removedLinks: ReadonlySet<string>,
): Pick<LinkProgramme, 'entries' | 'retractions'> {
  // A tunnel that is created again has lost all its entries, also those of unchanged parts.
  const replacesTunnel = !removedLinks.isDisjointFrom(after.tunnels)
  const unchanged = replacesTunnel ? new Set() : before.entries.intersection(after.entries)
  const existing = toEntryTables(before.entries.difference(unchanged), removedLinks)
  const desired = toEntryTables(after.entries.difference(unchanged))
  return { entries: entryAdditions(existing, desired), retractions: entryRemovals(existing, desired) }
}

function entryRemovals(before: EntryTables, after: EntryTables): KernelStep[] {
  const steps: KernelStep[] = []
  for (const forward of before.forwards.difference(after.forwards))
    steps.push({ do: 'forward.bridge.delete', ns: NS, ...forward, tolerate: GONE })
  for (const forward of before.tunnelForwards.difference(after.tunnelForwards))
    steps.push({ do: 'forward.tunnel.delete', ns: NS, ...forward, tolerate: GONE })
  for (const { link, address } of before.neighbours.difference(after.neighbours)) {
    // When only the MAC address has changed, the entry was already replaced.
    if (!after.neighbours.has({ link, address }))
      steps.push({ do: 'neighbour.delete', ns: NS, link, address, tolerate: GONE })
  }
  return steps
}

function entryAdditions(before: EntryTables, after: EntryTables): KernelStep[] {
  const steps: KernelStep[] = []
  for (const forward of after.forwards.difference(before.forwards)) {
    // The port's namespace may have been removed in the meantime. The next audit handles that, and the other entries
    // must still be written.
    steps.push({ do: 'forward.bridge', ns: NS, ...forward, tolerate: ['ENODEV'] })
  }
  for (const forward of after.tunnelForwards.difference(before.tunnelForwards))
    steps.push({ do: 'forward.tunnel', ns: NS, ...forward })
  for (const neighbour of after.neighbours.difference(before.neighbours))
    steps.push({ do: 'neighbour.set', ns: NS, ...neighbour })
  return steps
}

function peerAdditions(before: WireguardPlan | undefined, after: WireguardPlan | undefined): KernelStep[] {
  if (after === undefined) return []
  return peersMissing(after, before).map(([publicKey, address]) => ({
    do: 'wireguard.peer',
    name: WIREGUARD_LINK,
    publicKey,
    address,
    port: after.port,
  }))
}

function peerRemovals(before: WireguardPlan | undefined, after: WireguardPlan | undefined): KernelStep[] {
  if (before === undefined || after === undefined) return []
  const removed = [...before.peers.keys()].filter((publicKey) => !after.peers.has(publicKey))
  return removed.map((publicKey) => ({ do: 'wireguard.peer.delete', name: WIREGUARD_LINK, publicKey }))
}
