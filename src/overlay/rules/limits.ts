/**
 * Creates the rules that keep one container from filling two tables of the kernel. With either table full, the whole
 * machine cannot open connections.
 *
 * - The neighbour table has an entry for each next hop, even for a hop that does not exist. All namespaces share it.
 * - The host's connection tracking has an entry for each connection that passes through the host.
 */
import type { RulesetBuilder } from '../model/ruleset.ts'
import type { FamilyWords } from './words.ts'

/** Size to which the plane enlarges the neighbour tables. The default of 1,024 is too small for 500 containers. */
export const NEIGHBOUR_TABLE_SIZE = 65_536

/** The kernel keeps closed connections for two minutes. At this rate, they use a quarter of a table of usual size. */
const THROTTLED_CONNECTIONS_PER_SECOND = 500

/**
 * Declares a set of recently seen addresses, which rules fill. The timeout is long enough for the kernel to reuse the
 * entry of an unused neighbour. The kernel limits the set to 65,535 elements. With an explicit size, it would allocate
 * the whole hash table in each namespace.
 */
const recentAddresses = ({ address }: FamilyWords): string => `type ${address}; flags dynamic,timeout; timeout 60s`

const rateOver = (perSecond: number, burst: number): string =>
  `limit rate over ${perSecond}/second burst ${burst} packets`

/**
 * Matches new next hops above the allowed rate. At `NEIGHBOUR_TABLE_SIZE`, it allows 4,096 in a burst and then 128 per
 * second. That is less than a fifth of the table in a minute.
 */
const tooManyHops = (tableSize: number): string => rateOver(Math.ceil(tableSize / 512), Math.ceil(tableSize / 16))

/** Matches only Ethernet links. Others create no neighbour entries, but each destination would count as a next hop. */
const onNewHop = ({ family }: FamilyWords): string =>
  `meta oiftype ether rt ${family} nexthop != @e_hops jump e_new_hop`

function addNewHop(builder: RulesetBuilder, words: FamilyWords, excess: string): void {
  builder.set('e_hops', recentAddresses(words), [])
  builder.chain('e_new_hop', [`${excess} drop`, `add @e_hops { rt ${words.family} nexthop }`])
}

/** Limits the neighbour entries that a container creates in its own namespace. */
export function limitOwnNeighbours(builder: RulesetBuilder, words: FamilyWords, tableSize: number): void {
  addNewHop(builder, words, tooManyHops(tableSize))
  builder.chain('e_hop', [onNewHop(words)], 'type filter hook postrouting priority 0')
}

/** Limits the neighbour entries that the host creates when it routes the packets of a container. */
export function limitRoutedNeighbours(builder: RulesetBuilder, words: FamilyWords, tableSize: number): void {
  builder.set('e_hop_rates', recentAddresses(words), [])
  addNewHop(builder, words, `update @e_hop_rates { ${words.family} saddr ${tooManyHops(tableSize)} }`)
  const routed = `ct state invalid,new iifname . ether daddr @e_own_macs ${onNewHop(words)}`
  // After `e_forward`, so that dropped packets do not count.
  builder.chain('e_hop', [routed], 'type filter hook forward priority 1')
}

/** Limits the new connections from these addresses. connection-watch.ts chooses them. */
export function throttleConnections(builder: RulesetBuilder, words: FamilyWords, addresses: readonly string[]): void {
  if (addresses.length === 0) return
  const source = `${words.family} saddr`
  const excess = rateOver(THROTTLED_CONNECTIONS_PER_SECOND, THROTTLED_CONNECTIONS_PER_SECOND)
  builder.set('e_throttled', `type ${words.address}`, addresses)
  builder.set('e_flow_rates', recentAddresses(words), [])
  builder.chain(
    'e_throttle',
    [`iifname @e_ours ${source} @e_throttled ct state new update @e_flow_rates { ${source} ${excess} } drop`],
    'type filter hook prerouting priority -150',
  )
}
