/**
 * Checks whether this machine can be a node: kernel features, cgroups, programs, ports, limits, firewalls, clock.
 *
 * Checks leave no lasting changes: they try kernel features in temporary namespaces. Each finding says why Essaim needs
 * the feature and what to do. Run the checks as root; a daemon may be running. `essaim system check` shows the
 * findings. The quick start and the installer refuse a machine that is unfit.
 */
import { messageOf } from '../../shared/base/errors.ts'
import { BTRFS } from './btrfs.ts'
import type { Check, Finding, Machine } from './contract.ts'
import { CONTROL_GROUPS, KERNEL } from './kernel.ts'
import { FIREWALLS } from './firewall.ts'
import { LIMITS } from './limits.ts'
import { PORTS } from './ports.ts'
import { PROGRAMS } from './programs.ts'

export type { Finding, Verdict } from './contract.ts'
export { ANTI_SPOOFING } from './kernel.ts'
export { thisMachine } from './this-machine.ts'

export const CHECKS: readonly Check[] = [
  ...KERNEL,
  CONTROL_GROUPS,
  ...PROGRAMS,
  BTRFS,
  ...PORTS,
  ...FIREWALLS,
  ...LIMITS,
]

/** Returns the findings of all checks, in their order. A check that throws an error is reported as a finding. */
export function examine(machine: Machine, checks = CHECKS): Promise<readonly Finding[]> {
  return Promise.all(
    checks.map(async ({ name, purpose, run }) => {
      try {
        return { name, purpose, ...(await run(machine)) }
      } catch (error) {
        return {
          name,
          purpose,
          verdict: 'limited' as const,
          detail: `could not be checked: ${messageOf(error)}`,
          remedy: 'run the check again, as root',
        }
      }
    }),
  )
}
