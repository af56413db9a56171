/** Compares the kernel with the programmed state and repairs differences. Runs at start and every half minute. */
import type { Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { ClusterProgrammer } from './cluster-programmer.ts'
import type { ConnectionWatch } from './connection-watch.ts'
import type { Kernel } from './linux/kernel.ts'
import { hasLimitedPorts } from './plan/rules-input.ts'
import type { PlaneState } from './plane-state.ts'
import type { Programmer } from './programmer.ts'
import type { SandboxRepair } from './sandbox-repair.ts'

/**
 * Number of containers that are checked in one task of the plane's queue. Each takes about 0.3 ms, so that other
 * changes do not wait long.
 */
const CONTAINERS_PER_BATCH = 16

export interface AuditOptions {
  readonly state: PlaneState
  readonly kernel: Kernel
  readonly programmer: Programmer
  readonly cluster: ClusterProgrammer
  readonly repair: SandboxRepair
  readonly connections: ConnectionWatch
  readonly clock: Clock
  readonly logger: Logger
  /** Runs a task in the plane's queue, without other tasks at the same time. Throws when the plane has stopped. */
  readonly inQueue: <T>(task: () => Promise<T>) => Promise<T>
}

export class Audit {
  readonly #o: AuditOptions
  #running = false
  #watching = false

  constructor(options: AuditOptions) {
    this.#o = options
  }

  /** Runs one audit. Does nothing while another one runs. */
  async run(): Promise<void> {
    if (this.#running) return
    this.#running = true
    try {
      await this.#o.inQueue(() => this.#host())
      const ids = this.#o.state.sandboxes().map((record) => record.containerId)
      for (let start = 0; start < ids.length; start += CONTAINERS_PER_BATCH)
        await this.#o.inQueue(() => this.#containers(ids.slice(start, start + CONTAINERS_PER_BATCH)))
    } finally {
      this.#running = false
    }
  }

  /**
   * Checks whether another program has deleted the host's rules, and whether the connection table is nearly full. Both
   * break connections immediately, so this runs more often than `run`. Does nothing while another check runs.
   */
  async watchRules(): Promise<void> {
    if (this.#watching) return
    this.#watching = true
    try {
      await this.#o.inQueue(async () => {
        await this.#hostRules()
        await this.#o.connections.check()
      })
    } finally {
      this.#watching = false
    }
  }

  async #hostRules(): Promise<void> {
    if (await this.#o.programmer.repairHostRules())
      this.#o.logger.warn({}, "another program has changed the host's nftables rules: repaired")
  }

  async #host(): Promise<void> {
    const { state, programmer, cluster, repair, clock, logger } = this.#o
    const forgot = state.forgetEndedEndpoints(clock.monotonicMs())
    cluster.forgetUplink()
    await this.watchFirewall()
    if (await programmer.hasDrifted()) {
      logger.warn({}, 'the kernel differs from what was programmed: repairing')
      programmer.invalidate()
      await cluster.programNow(() => repair.restoreAll())
      return
    }
    await this.#hostRules()
    if (await programmer.repairRouting()) logger.warn({}, "the host's routes or routing rules have changed: repaired")
    // Another program may have released ports that the mesh needs, and the host's addresses may have changed.
    if (forgot || state.noticeKeys('mesh').length > 0 || hasLimitedPorts(state.cluster)) await cluster.programNow()
  }

  async #containers(ids: readonly string[]): Promise<void> {
    const { programmer, cluster, repair } = this.#o
    let remade = false
    for (const id of ids) if (await repair.check(id)) remade = true
    if (!remade) return
    programmer.invalidate()
    await cluster.programNow(() => repair.restoreAll())
  }

  /**
   * Opens the host's firewall for forwarded packets of containers, which a policy of `drop` would block. This is
   * repeated, because a firewall can be started or reloaded at any time.
   */
  async watchFirewall(): Promise<void> {
    const { state, programmer, logger } = this.#o
    const key = { topic: 'firewall', subject: '' } as const
    try {
      const tables = await programmer.openFirewall()
      if (tables.length === 0) state.clearNotice(key)
      else
        state.notice(key, {
          code: 'firewall-drops',
          message: `the host's firewall (table ${tables.join(', ')}) drops forwarded packets: containers may be unreachable`,
        })
    } catch (error) {
      logger.debug({ error }, 'cannot read the firewall')
    }
  }
}
