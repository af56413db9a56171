/** Lets a call wait for a job or a session that another call adds. */
import type { Clock } from '../../../shared/base/clock.ts'
import { notFound } from '../../../shared/base/errors.ts'

/** Timeout for waiting until an object is added. */
const ARRIVAL_TIMEOUT_MS = 20_000

/**
 * Holds jobs or sessions by the ids that clients give them. A client's calls arrive in any order, so a call may name an
 * object before it exists.
 */
export class ClientObjects<T> {
  readonly #clock: Clock
  /** Kind of object, for error messages: `session`. */
  readonly #kind: string
  readonly #objects = new Map<string, T>()
  readonly #waiting = new Map<string, Set<(value: T) => void>>()

  constructor(clock: Clock, kind: string) {
    this.#clock = clock
    this.#kind = kind
  }

  has(id: string): boolean {
    return this.#objects.has(id)
  }

  /** Adds an object. It replaces an earlier one with the same id. */
  add(id: string, value: T): void {
    this.#objects.set(id, value)
    for (const take of this.#waiting.get(id) ?? []) take(value)
    this.#waiting.delete(id)
  }

  /** Removes an object. Does nothing if another object has replaced it. */
  remove(id: string, value: T): void {
    if (this.#objects.get(id) === value) this.#objects.delete(id)
  }

  /**
   * Waits until the object is added, and returns it.
   * @throws not-found `no-such-id` after the timeout; the signal's reason
   */
  async get(id: string, signal: AbortSignal): Promise<T> {
    signal.throwIfAborted()
    const found = this.#objects.get(id)
    if (found !== undefined) return found
    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const waiting = this.#waiting.get(id) ?? new Set()
    const abort = (): void => reject(signal.reason as Error)
    const timer = this.#clock.after(ARRIVAL_TIMEOUT_MS, () =>
      reject(notFound('no-such-id', `no such ${this.#kind}: ${id}`)),
    )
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
