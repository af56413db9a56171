/** Options for creating the data plane. */
import type { Clock } from '../shared/base/clock.ts'
import type { Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { BridgeSettings } from './plan/default-bridge.ts'
import type { LocalPool } from './plan/subnets.ts'

export interface NetworkPlaneOptions {
  /** Run directory. Namespaces are mounted in `<execRoot>/netns`. It may be lost at a reboot. */
  readonly execRoot: string
  /** Persistent directory that only the plane uses. */
  readonly stateDir: string
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** Entry file of the kernel thread. By default `thread.ts` in this directory; a bundled program must set it. */
  readonly threadUrl?: URL
  readonly bridge?: BridgeSettings
  /** `--default-address-pool`. */
  readonly defaultPools?: readonly LocalPool[]
  /** `--allow-direct-routing`: whether other machines reach published ports at the containers' own addresses, too. */
  readonly directRouting?: boolean
  /** `--filter-published-ports`: whether the host's firewall must allow connections to published ports. */
  readonly filtersPorts?: boolean
  /** `--anti-spoofing`; true by default. rules/unguarded.ts says what is lost without it. */
  readonly antiSpoofing?: boolean
  /** `--mtu` for local networks; 1500 by default. */
  readonly mtu?: number
  /** `--dns`, `--dns-search`, `--dns-opt`: defaults for containers that have no such settings. */
  readonly dnsServers?: readonly string[]
  readonly dnsSearch?: readonly string[]
  readonly dnsOptions?: readonly string[]
  /** Path of the host's resolver configuration; /etc/resolv.conf by default. */
  readonly resolvConfPath?: string
  /** Whether the plane owns the host's tables, so that other programs cannot change them. This needs Linux 6.9. */
  readonly ownsRules?: boolean
  /** Entries of the kernel's neighbour table that containers share; `NEIGHBOUR_TABLE_SIZE` by default. */
  readonly neighbourTableSize?: number
  /** Entries of the host's connection table that containers share; `nf_conntrack_max` by default. */
  readonly connectionTableSize?: number
  /** `--ip`: host address for published ports that specify none. */
  readonly defaultHostAddress?: string
}
