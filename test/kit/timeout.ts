/** Tells a wait that ran out of time from a wrong result. Only the first may be caused by a busy machine. */
import { setTimeout as delay } from 'node:timers/promises'

const TIMED_OUT = 'test-timed-out'
/** Many test clusters share two CPUs in CI. */
const DEFAULT_TIMEOUT_MS = 90_000
/** Most polls start a program. So the pause grows to a tenth of the time waited, within these bounds. */
const POLL_MS = { least: 50, most: 250 }
/** The extra time after a wait's limit is twice that limit, within these bounds. */
const OVERTIME_MS = { least: 60_000, most: 180_000 }
/** If a sleeping process wakes up so late, nodes miss heartbeats too, and polls miss states that pass. */
const STALL_MS = 1_000

/** Returns the error of a wait that has reached its limit. */
export function timedOut(message: string, cause?: unknown): Error {
  return Object.assign(new Error(message, { cause }), { code: TIMED_OUT })
}

/** Returns true for the errors of `timedOut` and of Playwright's waits, even if another error adds details to them. */
export function isTimeout(error: unknown): boolean {
  if (typeof error !== 'object' || error === null) return false
  const { code, name, cause } = error as { code?: unknown; name?: unknown; cause?: unknown }
  return code === TIMED_OUT || name === 'TimeoutError' || isTimeout(cause)
}

const SYSTEM_TIME = { nowMs: () => performance.now(), sleep: (ms: number): Promise<void> => delay(ms) }

/**
 * Tells a slow cluster from one that never recovers, by waiting on after the limit. A slow one gets there late: that is
 * a timeout, and the runner may repeat the file. One that does not get there has a wrong result, unless the
 * machine has stalled, which is a fault that the test did not plan.
 */
export class Waiter {
  readonly #time: typeof SYSTEM_TIME
  #hasOvertime: boolean
  #hasStalled = false

  /** @param hasOvertime without it, every wait that reaches its limit is a timeout */
  constructor(hasOvertime: boolean, time = SYSTEM_TIME) {
    this.#hasOvertime = hasOvertime
    this.#time = time
  }

  /** Polls until the function returns a value. After the timeout, the error names what was awaited. */
  readonly eventually = async <T>(
    what: string,
    attempt: () => Promise<T | undefined | false>,
    timeoutMs = DEFAULT_TIMEOUT_MS,
  ): Promise<T> => {
    const inTime = await this.#poll(attempt, timeoutMs)
    if ('found' in inTime) return inTime.found
    const message = `timed out after ${timeoutMs} ms waiting for ${what}; last: ${inTime.last}`
    if (!this.#hasOvertime) throw timedOut(message)
    const overtimeMs = Math.min(Math.max(2 * timeoutMs, OVERTIME_MS.least), OVERTIME_MS.most)
    const late = await this.#poll(attempt, overtimeMs)
    if ('found' in late) throw timedOut(`${message}; it came later`)
    // The next tests of the file probably wait for the same cluster.
    this.#hasOvertime = false
    if (this.#hasStalled) throw timedOut(`${message}; it never came, but the machine has stalled`)
    throw new Error(`waited in vain for ${what}, for ${timeoutMs + overtimeMs} ms; last: ${late.last}`)
  }

  async #poll<T>(
    attempt: () => Promise<T | undefined | false>,
    forMs: number,
  ): Promise<{ found: T } | { last: string }> {
    const { nowMs, sleep } = this.#time
    const startedMs = nowMs()
    const deadline = startedMs + forMs
    for (;;) {
      let last: unknown
      try {
        const found = await attempt()
        if (found !== undefined && found !== false) return { found }
        last = found
      } catch (error) {
        last = error
      }
      const sleptAtMs = nowMs()
      if (sleptAtMs > deadline) return { last: last instanceof Error ? last.message : String(last) }
      const pauseMs = Math.min(Math.max((sleptAtMs - startedMs) / 10, POLL_MS.least), POLL_MS.most)
      await sleep(pauseMs)
      this.#hasStalled ||= nowMs() - sleptAtMs > pauseMs + STALL_MS
    }
  }
}
