/** Lets callers wait until a condition holds, or until their signal aborts. */

/** The owner of the state calls `notify` after each change, with a value that describes the change if it has one. */
export class Waiters<T = void> {
  readonly #checks = new Set<(value: T) => void>()

  /** Resolves the callers that are satisfied now, in the order in which they began to wait. */
  notify(value: T): void {
    for (const check of this.#checks) check(value)
  }

  /** Resolves with the next notified value that matches. Rejects with the signal's reason. */
  next(matches: (value: T) => boolean, signal: AbortSignal | undefined): Promise<T> {
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error)
    return new Promise((resolve, reject) => {
      const check = (value: T): void => {
        if (!matches(value)) return
        this.#checks.delete(check)
        signal?.removeEventListener('abort', onAbort)
        resolve(value)
      }
      const onAbort = (): void => {
        this.#checks.delete(check)
        reject(signal?.reason as Error)
      }
      this.#checks.add(check)
      signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /** Like `next`, but resolves immediately if the condition already holds, even if the signal has aborted. */
  until(this: Waiters, holds: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    return holds() ? Promise.resolve() : this.next(holds, signal)
  }
}
