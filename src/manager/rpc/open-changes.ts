/**
 * Follows the calls that change something, until their responses have left the process.
 *
 * A client can repeat a read, but not a change: without the response, it does not know whether the change was made. And
 * a change can itself stop the manager, as a demotion does. So a server waits for these calls before it closes its
 * connections.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import { LAST_RESPONSE_MS } from './limits.ts'

/**
 * Turns of the event loop until a response is in the socket: Node submits the trailers in the next one, and writes them
 * in the one after. grpc-js does not report that. Its `tryShutdown` would also wait for the agents' endless streams.
 */
const TURNS_UNTIL_WRITTEN = 3

export class OpenChanges {
  readonly #ends = new Set<Promise<void>>()

  /** @param signal of the call. It aborts when the call ends, also after a success */
  add(signal: AbortSignal): void {
    if (signal.aborted) return
    const end = new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve()))
    this.#ends.add(end)
    void end.then(() => this.#ends.delete(end))
  }

  /** Resolves when the calls that are open now have ended, or after `LAST_RESPONSE_MS`. */
  async ended(): Promise<void> {
    await whenSettled(untilAborted(Promise.all(this.#ends), AbortSignal.timeout(LAST_RESPONSE_MS)))
    for (let turn = 0; turn < TURNS_UNTIL_WRITTEN; turn++) await nextTurn()
  }
}
