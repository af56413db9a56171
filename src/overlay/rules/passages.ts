/**
 * Lets linked containers (`--link`) through the isolation of a bridge. A passage is one such pair of client and server.
 *
 * As in Docker, the rules have no state: they accept IPv4 packets to an exposed port, and packets from it. The tables
 * `bridge` and `ip` both need them, because with br_netfilter a packet passes both.
 */
import type { RulesetBuilder } from '../model/ruleset.ts'

export interface PassageEnd {
  /** Name of the interface on which the table sees the container's packets arrive. */
  readonly link: string
  readonly address: string
  readonly macAddress: string
}

export interface RulesPassage {
  readonly client: PassageEnd
  readonly server: PassageEnd
  readonly ports: readonly { readonly protocol: string; readonly containerPort: number }[]
}

/** Adds the sets, and returns the rules that accept the packets of the passages. */
export function passageRules(builder: RulesetBuilder, passages: readonly RulesPassage[]): readonly string[] {
  if (passages.length === 0) return []
  const direction = (name: string, from: 'client' | 'server', to: 'client' | 'server', port: string): string => {
    const elements = passages.flatMap(({ ports, [from]: sender, [to]: receiver }) =>
      ports.map(
        ({ protocol, containerPort }) =>
          `"${sender.link}" . ${sender.address} . ${receiver.address} . ${protocol} . ${containerPort}`,
      ),
    )
    builder.set(name, 'type ifname . ipv4_addr . ipv4_addr . inet_proto . inet_service', new Set(elements))
    return `iifname . ip saddr . ip daddr . meta l4proto . th ${port} @${name} accept`
  }
  return [direction('e_link_to', 'client', 'server', 'dport'), direction('e_link_from', 'server', 'client', 'sport')]
}

/** Adds a chain for frames between linked containers, and returns the rule that leads to it. */
export function bridgePassageRules(builder: RulesetBuilder, passages: readonly RulesPassage[]): readonly string[] {
  if (passages.length === 0) return []
  const pairs = passages.flatMap(({ client, server }) => [
    `"${client.link}" . ${server.macAddress}`,
    `"${server.link}" . ${client.macAddress}`,
  ])
  builder.set('e_linked', 'type ifname . ether_addr', new Set(pairs))
  const packets = passageRules(builder, passages).map((rule) => `ether type ip ${rule}`)
  builder.chain('e_links', ['ether type arp accept', ...packets])
  return ['iifname . ether daddr @e_linked jump e_links']
}
