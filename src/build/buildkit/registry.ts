/**
 * Objects that clients name with their own ids. A client's calls arrive in any order, so a call may name an object
 * before it exists.
 */
import type { Clock } from '../../base/clock.ts'
import { notFound } from '../../base/errors.ts'

/** Time limit for waiting until an object is added. */
const TIMEOUT_MS = 20_000

export class Registry<T> {
  readonly #clock: Clock
  /** Kind of object, for error messages: `session`. */
  readonly #what: string
  readonly #there = new Map<string, T>()
  readonly #waiting = new Map<string, Set<(value: T) => void>>()

  constructor(clock: Clock, what: string) {
    this.#clock = clock
    this.#what = what
  }

  /** Adds an object. It replaces an earlier one with the same id. */
  add(id: string, value: T): void {
    this.#there.set(id, value)
    for (const take of this.#waiting.get(id) ?? []) take(value)
    this.#waiting.delete(id)
  }

  /** Removes an object. Does nothing if another object has replaced it. */
  remove(id: string, value: T): void {
    if (this.#there.get(id) === value) this.#there.delete(id)
  }

  /**
   * Returns an object, and waits until it is added. @throws not-found `no-such-id` after the time limit; the signal's
   * reason
   */
  async get(id: string, signal: AbortSignal): Promise<T> {
    signal.throwIfAborted()
    const there = this.#there.get(id)
    if (there !== undefined) return there
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const waiting = this.#waiting.get(id) ?? new Set()
    const abort = (): void => reject(signal.reason as Error)
    const timer = this.#clock.after(TIMEOUT_MS, () => reject(notFound('no-such-id', `no such ${this.#what}: ${id}`)))
    this.#waiting.set(id, waiting.add(resolve))
    signal.addEventListener('abort', abort, { once: true })
    try {
      return await promise
    } finally {
      timer.clear()
      signal.removeEventListener('abort', abort)
      waiting.delete(resolve)
      if (waiting.size === 0 && this.#waiting.get(id) === waiting) this.#waiting.delete(id)
    }
  }
}
