/**
 * Shares the CPU time of this thread between users. A user that has had more than its share waits; nobody is refused.
 */
import { sleep, type Clock } from './clock.ts'

/** Three busy users still leave a quarter of the time to admins and heartbeats. */
const SHARE = 0.25
/** A user that was idle may use this much in a burst. The largest release takes less. */
const BURST_MS = 5_000
/** A user can be charged for other work that ran at the same time. This limits its wait to 20 s. */
const MAX_DEBT_MS = 5_000

export class CpuShare {
  readonly #clock: Clock
  /** When each user will have its whole burst again, by the monotonic clock. */
  readonly #restedAtMs = new Map<string, number>()
  #isMeasuring = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns how long the user must wait before more work is done for it; 0 or less if it need not. */
  delayMs(userId: string): number {
    return (this.#restedAtMs.get(userId) ?? -Infinity) - BURST_MS / SHARE - this.#clock.monotonicMs()
  }

  /** Rejects if the signal aborts first. */
  async wait(userId: string, signal: AbortSignal): Promise<void> {
    while (this.delayMs(userId) > 0) await sleep(this.#clock, Math.ceil(this.delayMs(userId)), signal)
  }

  /** Runs the work, and charges the user for its synchronous part. Calls may be nested. */
  measure<T>(userId: string, work: () => T): T {
    if (this.#isMeasuring) return work()
    const charge = this.meter(userId)
    this.#isMeasuring = true
    try {
      return work()
    } finally {
      this.#isMeasuring = false
      charge()
    }
  }

  /** Returns a function that charges the user for the CPU time since this call, or since its own last call. */
  meter(userId: string): () => void {
    let lastMs = this.#clock.cpuTimeMs?.() ?? 0
    return () => {
      const nowMs = this.#clock.monotonicMs()
      const usedMs = (this.#clock.cpuTimeMs?.() ?? 0) - lastMs
      lastMs += usedMs
      for (const [id, atMs] of this.#restedAtMs) if (atMs <= nowMs) this.#restedAtMs.delete(id)
      const restedAtMs = (this.#restedAtMs.get(userId) ?? nowMs) + usedMs / SHARE
      this.#restedAtMs.set(userId, Math.min(restedAtMs, nowMs + (BURST_MS + MAX_DEBT_MS) / SHARE))
    }
  }
}
