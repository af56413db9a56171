/**
 * Asks this machine's essaimd for the digest of a tag. essaimd has the registry client with its mirrors, proxies and
 * certificates, and a hostile registry should not talk to the process that holds the cluster's keys.
 */
import type { Empty, TagAnswer, TagQuery } from '../../../proto/gen/control.ts'
import type { Clock } from '../../base/clock.ts'
import { deadlineExceeded, unavailable } from '../../base/errors.ts'
import { untilAborted } from '../../base/lifecycle.ts'
import type { CallContext, MessageSink } from '../rpc/contract.ts'

/** Longer than essaimd's time limit for the registry, so that the user gets essaimd's more precise error. */
const ANSWER_MS = 40_000

export class TagQueries {
  readonly #clock: Clock
  readonly #open = new Map<number, { readonly query: TagQuery; resolve(answer: TagAnswer): void }>()
  #sink: MessageSink<TagQuery> | undefined
  #lastId = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The handlers of the control API that essaimd calls. */
  readonly handlers = {
    watchTagQueries: async (_: Empty, sink: MessageSink<TagQuery>, { signal }: CallContext): Promise<void> => {
      this.#sink = sink
      for (const { query } of this.#open.values()) this.#send(query)
      await untilAborted(new Promise(() => undefined), signal).catch(() => undefined)
      if (this.#sink === sink) this.#sink = undefined
    },
    answerTagQuery: async (answer: TagAnswer): Promise<Empty> => {
      const open = this.#open.get(answer.id)
      // The ids start again with each manager process, so a late answer may belong to another query.
      if (open?.query.tag === answer.tag) open.resolve(answer)
      return {}
    },
  }

  /** @throws unavailable `tag-query` with the registry's error, deadline-exceeded `tag-query` */
  async digestOf(tag: string, registryAuth: string, signal: AbortSignal): Promise<string> {
    this.#lastId += 1
    const query = { id: this.#lastId, tag, registryAuth }
    const { promise, resolve, reject } = Promise.withResolvers<TagAnswer>()
    const timer = this.#clock.after(ANSWER_MS, () =>
      reject(deadlineExceeded('tag-query', "the leader's essaimd does not answer")),
    )
    this.#open.set(query.id, { query, resolve })
    this.#send(query)
    try {
      const { digest, error } = await untilAborted(promise, signal)
      if (digest === '') throw unavailable('tag-query', error)
      return digest
    } finally {
      timer.clear()
      this.#open.delete(query.id)
    }
  }

  /** If essaimd is not connected, it receives the query when it connects again. */
  #send(query: TagQuery): void {
    this.#sink?.write(query).catch(() => undefined)
  }
}
