/**
 * Limits how often one task's status goes to the managers, with a token bucket. Each report is an entry in the Raft
 * log, and a container decides how often it crashes or changes its health.
 */
import type { Clock, Timer } from '../../shared/base/clock.ts'

/** Enough for a start, and for a crash loop with Docker's backoff. */
const BURST = 30
const INTERVAL_MS = 2_000

export class ReportLimit {
  readonly #clock: Clock
  readonly #send: () => void
  /** When the bucket is full again, by the monotonic clock. */
  #fullAtMs = -Infinity
  #timer: Timer | undefined

  /** @param send reports the newest status */
  constructor(clock: Clock, send: () => void) {
    this.#clock = clock
    this.#send = send
  }

  /** Sends now, or when the limit allows it. Requests that wait are combined. */
  request(): void {
    if (this.#timer !== undefined) return
    const nowMs = this.#clock.monotonicMs()
    this.#fullAtMs = Math.max(this.#fullAtMs, nowMs) + INTERVAL_MS
    const waitMs = this.#fullAtMs - nowMs - BURST * INTERVAL_MS
    if (waitMs > 0) this.#timer = this.#clock.after(waitMs, () => this.flush())
    else this.#send()
  }

  /** Sends a report that waits. */
  flush(): void {
    if (this.#timer === undefined) return
    this.#timer.clear()
    this.#timer = undefined
    this.#send()
  }
}
