/**
 * Holds back the start of tasks while this node does not know that its assignments are up to date. The leader may have
 * replaced a task meanwhile, and a job would then run twice. Tasks that have started are not affected.
 */
import { untilAborted } from '../../shared/base/lifecycle.ts'

export class StartGate {
  #closed: PromiseWithResolvers<undefined> | undefined = Promise.withResolvers()

  open(): void {
    this.#closed?.resolve(undefined)
    this.#closed = undefined
  }

  close(): void {
    this.#closed ??= Promise.withResolvers()
  }

  /** Resolves when tasks may start. Rejects when the signal aborts. */
  async pass(signal: AbortSignal): Promise<void> {
    while (this.#closed !== undefined) await untilAborted(this.#closed.promise, signal)
    signal.throwIfAborted()
  }
}
