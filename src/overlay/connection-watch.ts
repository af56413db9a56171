/** Finds a container that fills the host's connection table, deletes some of its entries, and throttles it. */
import type { Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { ClusterProgrammer } from './cluster-programmer.ts'
import type { Kernel } from './linux/kernel.ts'
import { connectionTableSize, isConnectionTableCrowded } from './linux/shared-tables.ts'
import { toAddressKey } from './model/routing.ts'
import { endpointAddresses } from './plan/model.ts'
import type { NoticeKey, PlaneState } from './plane-state.ts'

/** How long a container stays throttled. After that, it can fill the table again, for a few seconds. */
const THROTTLE_MS = 10 * 60_000
/**
 * Pause after a check has found that no container caused the full table. Reading the table occupies the kernel thread
 * for about a second.
 */
const PAUSE_MS = 15_000

export interface ConnectionWatchOptions {
  readonly state: PlaneState
  readonly cluster: ClusterProgrammer
  readonly clock: Clock
  readonly logger: Logger
  readonly kernel: Kernel
  /** Number of entries in the connection table. `nf_conntrack_max` by default. */
  readonly tableSize: number | undefined
}

const parseNoticeKey = (containerId: string): NoticeKey => ({ topic: 'connections', subject: containerId })

export class ConnectionWatch {
  readonly #o: ConnectionWatchOptions
  #pausedUntilMs = 0

  constructor(options: ConnectionWatchOptions) {
    this.#o = options
  }

  /** Checks the table. Call it every second, in the plane's queue. */
  async check(): Promise<void> {
    const { state, kernel, clock, tableSize: size = connectionTableSize() } = this.#o
    await this.#release()
    if (clock.monotonicMs() < this.#pausedUntilMs || !isConnectionTableCrowded(size)) return
    const owners = new Map<string, string>()
    for (const { containerId, endpoints } of state.sandboxes())
      for (const endpoint of endpoints)
        for (const address of endpointAddresses(endpoint))
          owners.set(toAddressKey(address, endpoint.driver === 'overlay'), containerId)
    const [containerId] = await kernel.run([{ do: 'flows.trim', size, owners }])
    if (typeof containerId === 'string') await this.#throttle(containerId, size)
    else this.#pausedUntilMs = clock.monotonicMs() + PAUSE_MS
  }

  async #throttle(containerId: string, size: number): Promise<void> {
    const { state, cluster, clock, logger } = this.#o
    const isNew = !state.throttled.has(containerId)
    state.throttled.set(containerId, clock.monotonicMs())
    if (!isNew) return
    logger.warn({ container: containerId, size }, 'a container fills the connection table: throttling it')
    await cluster.programNow()
    const name = state.sandbox(containerId)?.containerName ?? containerId
    state.notice(parseNoticeKey(containerId), {
      code: 'connections-throttled',
      message:
        `container ${name} has filled the table of ${size} connections, so its new connections are limited; ` +
        'if it needs more, raise net.netfilter.nf_conntrack_max',
    })
  }

  async #release(): Promise<void> {
    const { state, cluster, clock } = this.#o
    for (const [containerId, sinceMs] of state.throttled) {
      if (clock.monotonicMs() - sinceMs < THROTTLE_MS && state.sandbox(containerId) !== undefined) continue
      state.throttled.delete(containerId)
      state.clearNotice(parseNoticeKey(containerId))
      await cluster.programNow()
    }
  }
}
