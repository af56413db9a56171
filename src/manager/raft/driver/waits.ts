/** Waits for a condition of the node. The condition is checked after each round, until a deadline or an abort. */
import type { Clock } from '../../../shared/base/clock.ts'

interface Wait {
  readonly holds: () => boolean
  readonly deadlineMs: number
  readonly settle: (held: boolean) => void
  readonly fail: (error: Error) => void
}

export class Waits {
  readonly #clock: Clock
  #waits: Wait[] = []

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Resolves with true once `holds` returns true, or with false after `timeoutMs`. Rejects with the signal's reason.
   */
  until(holds: () => boolean, timeoutMs: number, signal?: AbortSignal): Promise<boolean> {
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error)
    if (holds()) return Promise.resolve(true)
    return new Promise((resolve, reject) => {
      const onAbort = (): void => {
        this.#waits = this.#waits.filter((item) => item !== wait)
        reject(signal?.reason as Error)
      }
      const settled = (): void => signal?.removeEventListener('abort', onAbort)
      const wait: Wait = {
        holds,
        deadlineMs: this.#clock.monotonicMs() + timeoutMs,
        settle: (held) => {
          settled()
          resolve(held)
        },
        fail: (error) => {
          settled()
          reject(error)
        },
      }
      signal?.addEventListener('abort', onAbort, { once: true })
      this.#waits.push(wait)
    })
  }

  check(): void {
    if (this.#waits.length === 0) return
    const now = this.#clock.monotonicMs()
    const open: Wait[] = []
    for (const wait of this.#waits.splice(0)) {
      if (wait.holds()) wait.settle(true)
      else if (now >= wait.deadlineMs) wait.settle(false)
      else open.push(wait)
    }
    this.#waits.push(...open)
  }

  failAll(error: Error): void {
    for (const wait of this.#waits.splice(0)) wait.fail(error)
  }
}
