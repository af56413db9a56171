/** Gives a load balancer the time to turn to other nodes before this machine shuts down. */
import { endsWithin, sleep, type Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'

/** A balancer that checks every 5 s and gives up after two failures has noticed by then. AWS allows no less. */
const NOTICE_MS = 15_000
/** Includes the time for open requests. WebSockets and downloads that last longer are cut. */
export const DEPARTURE_LIMIT_MS = 25_000
/** After this time without a health check, nobody is told. */
const WATCHED_MS = 60_000
const POLL_MS = 200

export interface DepartureComponents {
  readonly clock: Clock
  readonly logger: Logger
  /** Starts a new process of the proxy. The earlier ones close each connection after its next response. */
  replaceProxy(): Promise<void>
  hasEarlierConnections(): Promise<boolean>
}

export class Departure {
  readonly #components: DepartureComponents
  #checkedAtMs = -Infinity
  #hasBegun = false

  constructor(components: DepartureComponents) {
    this.#components = components
  }

  /** Whether the health address must fail. */
  get hasBegun(): boolean {
    return this.#hasBegun
  }

  recordHealthCheck(): void {
    this.#checkedAtMs = this.#components.clock.monotonicMs()
  }

  /**
   * Resolves when the visitors have left, or after `DEPARTURE_LIMIT_MS`. Without a balancer, it resolves immediately.
   */
  async announce(): Promise<void> {
    const { clock, logger } = this.#components
    if (clock.monotonicMs() - this.#checkedAtMs > WATCHED_MS) return
    logger.info(
      { limitMs: DEPARTURE_LIMIT_MS },
      'the health address fails, and the shutdown waits for the load balancer',
    )
    this.#hasBegun = true
    await endsWithin(clock, DEPARTURE_LIMIT_MS, this.#sendVisitorsAway())
  }

  async #sendVisitorsAway(): Promise<void> {
    const { clock } = this.#components
    await this.#components.replaceProxy()
    await sleep(clock, NOTICE_MS)
    // The balancer has opened further connections until it noticed, and would keep them.
    await this.#components.replaceProxy()
    while (await this.#components.hasEarlierConnections()) await sleep(clock, POLL_MS)
  }
}
