/**
 * Sends queries from the manager to this machine's essaimd. essaimd reads them from a stream, and responds to each with
 * a call.
 */
import type { Empty } from '../../../proto/gen/control.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { deadlineExceeded } from '../../shared/base/errors.ts'
import { untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import type { CallContext, MessageSink } from './contract.ts'

/** Longer than essaimd's own timeouts, so that the user gets essaimd's more precise error. */
const RESPONSE_TIMEOUT_MS = 40_000

interface Numbered {
  readonly id: number
}

/** Callers limit the number of open queries. */
export class Queries<Query extends Numbered, Reply extends Numbered> {
  readonly #clock: Clock
  readonly #open = new Map<number, { readonly query: Query; resolve(response: Reply): void }>()
  #sink: MessageSink<Query> | undefined
  #lastId: number

  constructor(clock: Clock) {
    this.#clock = clock
    // A late response to an earlier manager process must not match a query of this one.
    this.#lastId = Math.floor(clock.wallMs()) * 1_000
  }

  /** False while essaimd does not read the queries. */
  get isConnected(): boolean {
    return this.#sink !== undefined
  }

  /** The handler of the stream of queries. */
  readonly watch = async (_: Empty, sink: MessageSink<Query>, { signal }: CallContext): Promise<void> => {
    this.#sink = sink
    for (const { query } of this.#open.values()) this.#send(query)
    await whenSettled(untilAborted(new Promise(() => undefined), signal))
    if (this.#sink === sink) this.#sink = undefined
  }

  /** The handler of responses. */
  readonly respond = async (response: Reply): Promise<Empty> => {
    this.#open.get(response.id)?.resolve(response)
    return {}
  }

  /** @throws deadline-exceeded `no-answer`; the signal's reason */
  async ask(fields: Omit<Query, 'id'>, signal: AbortSignal): Promise<Reply> {
    signal.throwIfAborted()
    this.#lastId += 1
    const query = { ...fields, id: this.#lastId } as Query
    const { promise, resolve, reject } = Promise.withResolvers<Reply>()
    const timer = this.#clock.after(RESPONSE_TIMEOUT_MS, () =>
      reject(deadlineExceeded('no-answer', "the leader's essaimd does not respond")),
    )
    this.#open.set(query.id, { query, resolve })
    this.#send(query)
    try {
      return await untilAborted(promise, signal)
    } finally {
      timer.clear()
      this.#open.delete(query.id)
    }
  }

  /** If essaimd is not connected, it receives the query when it connects again. */
  #send(query: Query): void {
    void bestEffort('send a query', () => this.#sink?.write(query))
  }
}
