/**
 * Creates the rules that keep contained stacks from metadata services and from the nodes' unpublished ports.
 *
 * They are in the host's namespace, because a packet socket passes the rules in the container's own. They know a
 * container by its bridge and its MAC address, which `bridge.ts` keeps it from changing.
 */
import { METADATA_RANGES } from '../../shared/base/cloud-metadata.ts'
import type { BlockedDestinations } from '../contract.ts'
import type { RulesetBuilder } from '../model/ruleset.ts'
import { quoted, type FamilyWords } from './words.ts'

export interface ContainedInterface extends BlockedDestinations {
  readonly bridge: string
  readonly macAddress: string
}

export interface OpenPort {
  readonly protocol: string
  readonly port: number
  /** By default, the port is open at all addresses of all nodes. */
  readonly address?: string
}

/** All addresses are of the table's family. */
export interface ContainmentRulesInput {
  readonly interfaces: readonly ContainedInterface[]
  readonly nodeAddresses: readonly string[]
  readonly openPorts: readonly OpenPort[]
}

const SENDER = 'iifname . ether saddr'

/** The kernel records in these sets which senders it has refused, so that their failures can name the reason. */
export const REFUSAL_SETS = { 'node-ports': 'e_refused_nodes', metadata: 'e_refused_metadata' } as const
/** Longer than programs usually wait between two attempts. */
export const REFUSAL_KEPT_MS = 300_000

export function addContainment(builder: RulesetBuilder, input: ContainmentRulesInput, words: FamilyWords): void {
  const { family: ip } = words
  addSets(builder, input, words)
  addRefusal(builder, 'e_block_metadata', REFUSAL_SETS.metadata)
  addRefusal(builder, 'e_blocked', REFUSAL_SETS['node-ports'])
  builder.chain(
    'e_metadata',
    METADATA_RANGES[ip].map((range) => `${ip} daddr ${range} goto e_block_metadata`),
  )
  const icmp = `meta l4proto ${ip === 'ip' ? 'icmp' : 'ipv6-icmp'} accept`
  // Connections to the other published ports of this node are forwarded, and do not come here.
  builder.chain('e_this_node', [icmp, 'meta l4proto . th dport @e_relayed accept', 'goto e_blocked'])
  builder.chain('e_other_node', [
    icmp,
    'meta l4proto . th dport @e_open accept',
    `meta l4proto . ${ip} daddr . th dport @e_open_addr accept`,
    'goto e_blocked',
  ])
  const common = [
    'iifname != @e_ours accept',
    'ct direction reply accept',
    // The name server may be a node, or have the address of the metadata service.
    'udp dport 53 accept',
    'tcp dport 53 accept',
    `${SENDER} @e_no_metadata jump e_metadata`,
  ]
  // These chains follow `e_in` and `e_forward`, so they respond to no packet that is dropped there.
  builder.chain(
    'e_contain_in',
    [...common, `${SENDER} @e_no_nodes goto e_this_node`],
    'type filter hook input priority 2',
  )
  builder.chain(
    'e_contain_forward',
    ['oifname @e_ours accept', ...common, `${SENDER} @e_no_nodes ${ip} daddr @e_node_addresses goto e_other_node`],
    'type filter hook forward priority 2',
  )
}

function addRefusal(builder: RulesetBuilder, chain: string, set: string): void {
  builder.set(set, `type ifname . ether_addr; flags dynamic,timeout; timeout ${REFUSAL_KEPT_MS / 1_000}s`, [])
  builder.chain(chain, [
    // A reset for a late packet could end a connection that is allowed.
    'ct state invalid drop',
    // Broadcasts and multicasts also arrive at the node, but are no attempt to connect to it.
    `iifname . ether daddr @e_own_macs update @${set} { ${SENDER} }`,
    'goto e_reset',
  ])
}

function addSets(builder: RulesetBuilder, input: ContainmentRulesInput, words: FamilyWords): void {
  const { interfaces, nodeAddresses, openPorts } = input
  const addSenders = (name: string, destination: keyof BlockedDestinations): void => {
    const senders = interfaces.filter((each) => each[destination])
    const elements = senders.map(({ bridge, macAddress }) => `${quoted(bridge)} . ${macAddress}`)
    builder.set(name, 'type ifname . ether_addr', new Set(elements))
  }
  addSenders('e_no_metadata', 'blocksMetadata')
  addSenders('e_no_nodes', 'blocksNodePorts')
  builder.set('e_node_addresses', `type ${words.address}`, new Set(nodeAddresses))
  const everywhere = openPorts.flatMap(({ protocol, address, port }) => (address ? [] : `${protocol} . ${port}`))
  builder.set('e_open', 'type inet_proto . inet_service', new Set(everywhere))
  const bound = openPorts.flatMap(({ protocol, address, port }) =>
    address ? `${protocol} . ${address} . ${port}` : [],
  )
  builder.set('e_open_addr', `type inet_proto . ${words.address} . inet_service`, new Set(bound))
}
