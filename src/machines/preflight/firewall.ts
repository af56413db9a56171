/** Checks whether the host's firewalls drop traffic of nodes or containers. */
import { fit, limited, type Check, type CheckResult } from './contract.ts'

type Hook = 'input' | 'forward'

/** Ports that other nodes must be able to reach. */
const NODE_PORTS = ['2377', '2378', '7946', '4789', '4790']

/**
 * In these iptables tables, a policy that drops forwarded packets is harmless. essaimd adds a chain to them that
 * accepts the traffic of its containers (overlay/linux/host-firewall.ts).
 */
const OPENED = ['ip filter', 'ip6 filter']

/**
 * Returns the tables that drop or reject packets at a hook, by the chain's policy or by a rule without a condition.
 * Ignores Essaim's own tables.
 *
 * @param ruleset output of `nft list ruleset`
 */
export function droppingTables(ruleset: string, hook: Hook): readonly string[] {
  return ruleset.split(/^(?=table )/m).flatMap((text) => {
    const table = /^table (\w+ \S+) \{/.exec(text)?.[1]
    if (table === undefined || table.endsWith(' essaim')) return []
    const isOpened = hook === 'forward' && OPENED.includes(table)
    const drops = text
      .split(/^\tchain /m)
      .some(
        (chain) =>
          chain.includes(`hook ${hook} `) &&
          ((chain.includes('policy drop;') && !isOpened) || UNCONDITIONAL_DROP.test(chain)),
      )
    return drops && !(hook === 'input' && NODE_PORTS.every((port) => acceptsPort(text, port))) ? [table] : []
  })
}

const UNCONDITIONAL_DROP = /^\t\t(?:counter packets \d+ bytes \d+ )?(?:drop|reject\b.*)$/m

/** Returns whether a rule accepts packets to the port. Does not check from which addresses. */
const acceptsPort = (table: string, port: string): boolean =>
  new RegExp(`\\bdport\\b.*\\b${port}\\b.*\\baccept\\b`).test(table)

/**
 * Returns whether ufw is enabled, but does not decide about published ports. Their packets are forwarded, and so never
 * meet ufw's rules for incoming packets. With `filter-published-ports`, Essaim's chain accepts only known connections.
 */
function bypassesUfw(ruleset: string, legacy: string): boolean {
  const isEnabled = /jump ufw-user-input\b/.test(ruleset) || /-j ufw-user-input\b/.test(legacy)
  const isFiltered =
    /chain ESSAIM-FORWARD \{[^}]*(ct state|conntrack)/.test(ruleset) || /^-A ESSAIM-FORWARD .*--ctstate/m.test(legacy)
  return isEnabled && !isFiltered
}

/** @param legacy output of `iptables-legacy -S`, or '' when it has no table */
export function assessFirewall(ruleset: string, legacy: string): CheckResult {
  const droppersAt = (hook: Hook): readonly string[] => {
    const tables = droppingTables(ruleset, hook).map((table) => `nftables table ${table}`)
    const accepts =
      hook === 'forward' ||
      NODE_PORTS.every((port) => new RegExp(`^-A INPUT .*--dports? \\S*\\b${port}\\b.*-j ACCEPT`, 'm').test(legacy))
    return new RegExp(`^-P ${hook.toUpperCase()} DROP$`, 'm').test(legacy) && !accepts
      ? [...tables, 'the legacy iptables filter table']
      : tables
  }
  const forward = droppersAt('forward')
  const input = droppersAt('input')
  const isBypassed = bypassesUfw(ruleset, legacy)
  if (forward.length + input.length === 0 && !isBypassed)
    return fit('allows packets between nodes and forwarded packets')
  const details = [
    ...(forward.length > 0 ? [`${forward.join(' and ')} drops forwarded packets`] : []),
    ...(input.length > 0 ? [`${input.join(' and ')} drops incoming packets`] : []),
    ...(isBypassed ? ['published ports are open to everybody, also after `ufw deny PORT`'] : []),
  ]
  const remedies = [
    ...(forward.length > 0 ? ['allow forwarding from and to the bridges docker0 (or essaim0), br-* and ov*'] : []),
    ...(input.length > 0
      ? ['accept 2377/tcp, 2378/tcp, 7946/tcp, 4789/udp and, for encrypted networks, 4790/udp from the other nodes']
      : []),
    ...(isBypassed
      ? ['to let ufw decide, set "filter-published-ports": true in daemon.json, and use `ufw route allow`']
      : []),
  ]
  return limited(details.join('; '), remedies.join('; '))
}

export const FIREWALL: Check = {
  name: 'firewall',
  purpose: 'packets between containers, nodes and the outside',
  async run(machine) {
    // The iptables-legacy command would load kernel modules. So run it only if its table is already in use.
    const used = machine.read('/proc/net/ip_tables_names')?.split('\n').includes('filter') ?? false
    const legacy = used ? ((await machine.output('iptables-legacy', '-S')) ?? '') : ''
    return assessFirewall((await machine.output('nft', 'list', 'ruleset')) ?? '', legacy)
  },
}
