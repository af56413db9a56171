/**
 * Derives the host's tables for `--anti-spoofing=false`. They work on kernels whose nftables has neither the expression
 * `fib` nor the family `bridge`, such as those of Docker Desktop and WSL 2.
 *
 * Networks, published ports and load balancing work as usual. What is lost is the protection that needs these features:
 * a container or another machine can send with a container's address, and containers that share a bridge always reach
 * each other. Replies of published ports also ignore the host's rules for source addresses.
 */
import { RulesetBuilder, type Ruleset } from '../model/ruleset.ts'
import { MARK } from './steering.ts'

/** iptables' `addrtype` can tell local addresses too. Docker needs it, so these kernels have it. */
const IS_LOCAL = /fib (saddr|daddr) type local/g

/** Returns a table of the family `ip` or `ip6` without the rules that ask for the route back to a sender. */
export function withoutFib(ruleset: Ruleset): Ruleset {
  const chains = [...ruleset.chains].map(([name, chain]) => {
    const rules = chain.rules.map((rule) => rule.replaceAll(IS_LOCAL, 'xt addrtype $1 local'))
    return [name, { ...chain, rules: rules.filter((rule) => !/\bfib /.test(rule)) }] as const
  })
  return { ...ruleset, chains: new Map(chains) }
}

/**
 * Returns the table that replaces the chain `e_arp` of bridge.ts, without which no container finds the gateway of an
 * overlay. Returns undefined if the host has no overlay.
 */
export function arpRuleset(host: Ruleset): Ruleset | undefined {
  const overlays = [...(host.sets.get('e_overlays')?.elements.keys() ?? [])]
  if (overlays.length === 0) return undefined
  return new RulesetBuilder('arp')
    .set('e_overlays', 'type ifname', overlays)
    .chain('e_arp', [`iifname @e_overlays ${MARK}`], 'type filter hook input priority 0')
    .build()
}
