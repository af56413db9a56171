/** Holds the state of the manager process, and sends it to essaimd. */
import { ManagerState } from '../../../proto/gen/local.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { Waiters } from '../../shared/base/waiters.ts'
import type { MessageSink } from '../../manager/rpc/index.ts'

/** A slow reader skips states: only the newest one matters. */
export class StateBoard {
  #state: ManagerState
  readonly #waiters = new Waiters()

  constructor() {
    this.#state = ManagerState.fromPartial({ pid: process.pid })
  }

  get state(): ManagerState {
    return this.#state
  }

  update(change: Partial<ManagerState>): void {
    this.#state = { ...this.#state, ...change }
    this.#waiters.notify()
  }

  /** Sends the current state and then each newer one, until the signal aborts. */
  async follow(sink: MessageSink<ManagerState>, signal: AbortSignal): Promise<void> {
    let sent: ManagerState | undefined
    while (!signal.aborted) {
      if (sent === this.#state) {
        await whenSettled(this.#waiters.next(() => true, signal))
        continue
      }
      sent = this.#state
      await sink.write(sent)
    }
  }
}
