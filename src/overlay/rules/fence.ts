/**
 * The table that enforces the lease of a replicated volume in a container's namespace.
 *
 * A timer is a set whose elements match every packet and expire. The rules drop the packets that their timer
 * does not match. The table is not the plane's main one, so that repairs of that table leave it alone.
 */
import type { FenceChange } from '../contract.ts'
import { planRemoval, RulesetBuilder, type RuleCommand, type TableChange } from '../model/ruleset.ts'

const FENCE_TABLE = 'essaim_fence'

/** They run before connection tracking, which therefore sees no dropped packet. */
const HOOKS = [
  { chain: 'e_in', hook: 'type filter hook prerouting priority -400', local: 'iifname "lo" accept' },
  { chain: 'e_out', hook: 'type filter hook output priority -400', local: 'oifname "lo" accept' },
]

export function planFenceChange(change: FenceChange): TableChange {
  if (change.do === 'remove') return planRemoval('inet', FENCE_TABLE)
  const commands = change.do === 'start' ? startTimer(change.timer, change.timeoutMs) : useTimer(change)
  return { family: 'inet', table: FENCE_TABLE, commands }
}

function startTimer(timer: string, timeoutMs: number): readonly RuleCommand[] {
  const builder = new RulesetBuilder('inet')
  builder.set(`e_${timer}`, `type nf_proto; flags dynamic,timeout; timeout ${timeoutMs}ms`, ['ipv4', 'ipv6'])
  return [{ do: 'fill', ruleset: { ...builder.build(), table: FENCE_TABLE } }]
}

/** Adding a chain that exists changes nothing, so the same commands create the fence and renew it. */
function useTimer({ timer, unusedTimers }: Extract<FenceChange, { do: 'use' }>): readonly RuleCommand[] {
  return [
    ...HOOKS.flatMap(({ chain, hook, local }): RuleCommand[] => [
      { do: 'add chain', chain, hook },
      { do: 'flush chain', chain },
      { do: 'add rules', chain, rules: [local, `meta nfproto != @e_${timer} drop`] },
    ]),
    ...unusedTimers.map((unused): RuleCommand => ({ do: 'delete set', set: `e_${unused}`, kind: 'set' })),
  ]
}
