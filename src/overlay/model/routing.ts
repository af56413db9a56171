/**
 * Plans the routing table of the overlays, and the routing rules that lead to it. Pure.
 *
 * The host's own tables know nothing of the overlays, so the host's networks may have the same addresses. See
 * docs/design/network.md. rules/steering.ts sets the marks.
 */
import { OVERLAY_SOURCE } from '../../shared/networks/overlay-source.ts'
import { addressPart } from '../../shared/ipam/cidr.ts'
import { Prefix } from '../../shared/ipam/prefix.ts'
import type { ObservedRoute, ObservedRule, RoutedBridge, RouteOptions, RuleOptions } from './links.ts'
import type { KernelStep, Observation } from './steps.ts'

/** Any unused number would do. This is the usual port of VXLAN. */
export const OVERLAY_TABLE = 4789
export const MAIN_TABLE = 254
export const LOCAL_TABLE = 255

/** Bit of a packet's mark that selects `OVERLAY_TABLE`. wg-quick, Tailscale and kube-proxy use other bits. */
export const OVERLAY_MARK = 0x1000_0000

/** Bits of a connection's mark. Addresses cannot tell this, because they may exist in an overlay and outside. */
export const CONNECTION = {
  /** The server is in an overlay. */
  toOverlay: 0x1000_0000,
  /** The client is in an overlay. */
  fromOverlay: 0x2000_0000,
  /** The client has called a published port on another interface than the one that the container's replies take. */
  asymmetric: 0x4000_0000,
} as const

/** Returns a key for an address that tells a container on an overlay from a machine with the same address. */
export const toAddressKey = (address: string, isInOverlay: boolean): string =>
  isInOverlay ? `${address}%overlay` : address

/** Tells the plane's own routes in the main table from those that the kernel makes for an address. */
const MAIN_METRIC = OVERLAY_TABLE

/** Returns the steps that give the host these bridges' routes and the rules. Returns none if it has them. */
export function planRouting(bridges: readonly RoutedBridge[], host: Observation): readonly KernelStep[] {
  const hasFamily = (ipv6: boolean): boolean =>
    bridges.some(({ gateways }) => gateways.some((gateway) => gateway.includes(':') === ipv6))
  const routes = bridges.map((bridge) => routeChanges(bridge, host))
  const tolerate = ['ENODEV', 'ENETDOWN', 'ESRCH']
  return [
    ...routes.flatMap(({ missing }) => missing.map((route) => ({ do: 'route.add', ns: '', route, tolerate }) as const)),
    ...[false, true].flatMap((ipv6) => ruleSteps(ipv6, hasFamily(ipv6), host.rules)),
    ...routes.flatMap(({ stray }) => stray.map((route) => ({ do: 'route.delete', ns: '', route, tolerate }) as const)),
  ]
}

function routeChanges(
  { name: link, gateways }: RoutedBridge,
  host: Observation,
): { readonly missing: readonly RouteOptions[]; readonly stray: readonly RouteOptions[] } {
  const index = host.links.find(({ name }) => name === link)?.index
  const subnets = gateways.flatMap((gateway) => Prefix.parse(gateway) ?? [])
  const route = { link, gateway: '', table: OVERLAY_TABLE }
  const desired: readonly RouteOptions[] = [
    ...subnets.map(({ text }) => ({ ...route, destination: text })),
    ...gateways.map((gateway) => ({ ...route, destination: toHostPrefix(gateway), type: 'local' as const })),
    ...subnets
      .filter((subnet) => isRefused(subnet, index, host))
      .map(({ text }) => ({ ...route, destination: text, table: MAIN_TABLE, metric: MAIN_METRIC })),
  ]
  const found = [...host.routes, ...host.specialRoutes].filter((each) => each.index === index)
  // The kernel adds local and broadcast routes for the bridge's address, again whenever the link comes up.
  const isOfPlane = ({ table, destination, type }: ObservedRoute): boolean =>
    table === OVERLAY_TABLE ||
    (table === MAIN_TABLE && subnets.some(({ text }) => text === destination)) ||
    (table === LOCAL_TABLE && type !== undefined && subnets.some((subnet) => subnet.member(destination)))
  return {
    missing: desired.filter((each) => !found.some((other) => isSame(each, other))),
    stray: found
      .filter((each) => isOfPlane(each) && !desired.some((other) => isSame(other, each)))
      .map(({ destination, table, metric, type }) => ({ ...route, destination, table, metric, ...(type && { type }) })),
  }
}

const isSame = (desired: RouteOptions, found: ObservedRoute): boolean =>
  desired.table === found.table &&
  desired.destination === found.destination &&
  (desired.metric ?? found.metric) === found.metric

const toHostPrefix = (cidr: string): string => `${addressPart(cidr)}/${cidr.includes(':') ? 128 : 32}`

/**
 * Returns whether the host refuses to send to a subnet, as with `ip route add blackhole 10.0.0.0/8`. The kernel would
 * then drop packets from the overlay, and replies to it, before any mark counts. The host has no use for these
 * addresses, so the overlay gets a route in the main table.
 */
function isRefused(subnet: Prefix, bridgeIndex: number | undefined, host: Observation): boolean {
  const covering = [...host.routes, ...host.specialRoutes].flatMap((route) => {
    if (route.table !== MAIN_TABLE || route.index === bridgeIndex) return []
    const prefix = Prefix.parse(route.destination || (route.ipv6 ? '::/0' : '0.0.0.0/0'))
    return prefix?.contains(subnet) === true ? { ...route, length: prefix.length } : []
  })
  const [best] = covering.sort((left, right) => right.length - left.length || left.metric - right.metric)
  return best?.type === 'refusal'
}

/**
 * The last rule serves hosts without a default route. The kernel looks up a route for the host's replies, and for the
 * sources of received packets, without a mark.
 */
function rulesOf(ipv6: boolean): readonly RuleOptions[] {
  const rule = { ipv6, table: OVERLAY_TABLE, priority: 0, mark: 0 }
  return [
    { ...rule, mark: OVERLAY_MARK, mask: OVERLAY_MARK },
    ...(ipv6 ? [] : [{ ...rule, source: OVERLAY_SOURCE }]),
    { ...rule, priority: 32_768 },
  ]
}

function ruleSteps(ipv6: boolean, isNeeded: boolean, all: readonly ObservedRule[]): readonly KernelStep[] {
  const found = all.filter((rule) => rule.ipv6 === ipv6)
  const exists = ({ table, priority, mark, source = '' }: RuleOptions): boolean =>
    found.some(
      (each) => each.table === table && each.priority === priority && each.mark === mark && each.source === source,
    )
  const rules = rulesOf(ipv6)
  if (!isNeeded) return rules.filter(exists).map((rule) => ({ do: 'rule.delete', ns: '', ...rule }))
  const missing = rules.filter((rule) => !exists(rule))
  const tables = [...found, ...missing].filter(({ priority }) => priority === 0).map(({ table }) => table)
  return [...missing.map((rule) => ({ do: 'rule.add', ns: '', ...rule }) as const), ...localRuleSteps(ipv6, tables)]
}

/**
 * Moves the kernel's rule for the host's own addresses behind the plane's rules, because a container may have such an
 * address. Its priority stays 0: rules of one priority apply in the order of their creation. The copy is added first,
 * and a deletion removes the first match.
 *
 * @param tables the tables of the rules with priority 0, in order
 */
function localRuleSteps(ipv6: boolean, tables: readonly number[]): readonly KernelStep[] {
  const last = tables.lastIndexOf(OVERLAY_TABLE)
  const early = tables.slice(0, last).filter((table) => table === LOCAL_TABLE)
  const rule = { ns: '', ipv6, table: LOCAL_TABLE, priority: 0, mark: 0 }
  const needsCopy = early.length > 0 && !tables.includes(LOCAL_TABLE, last)
  return [
    ...(needsCopy ? [{ do: 'rule.add', ...rule, isCopy: true } as const] : []),
    ...early.map(() => ({ do: 'rule.delete', ...rule }) as const),
  ]
}
