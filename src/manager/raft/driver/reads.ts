/** Linearizable reads. One quorum round at a time serves all reads that were requested before it began. */
import type { Clock } from '../../../shared/base/clock.ts'
import type { ReadState } from '../core/index.ts'
import { noQuorum } from './errors.ts'
import { READ_TIMEOUT_MS } from './options.ts'

interface Reader {
  readonly deadlineMs: number
  readonly signal: AbortSignal | undefined
  resolve(index: number): void
  reject(error: Error): void
}

export class Reads {
  readonly #clock: Clock
  /** A round without a response is repeated after this time, because its messages may be lost. */
  readonly #retryMs: number
  #waiting: Reader[] = []
  #round: { readonly context: number; readonly readers: Reader[]; readonly startedMs: number } | undefined
  #context: number
  /** Reads confirmed by a quorum that wait until the index is applied. */
  #confirmed: { readonly index: number; readonly reader: Reader }[] = []

  /**
   * @param firstContext differs after each start, so that a response to a request from before the restart is ignored
   */
  constructor(clock: Clock, retryMs: number, firstContext: number) {
    this.#clock = clock
    this.#context = firstContext
    this.#retryMs = retryMs
  }

  get isWaiting(): boolean {
    return this.#round !== undefined || this.#waiting.length > 0 || this.#confirmed.length > 0
  }

  add(signal?: AbortSignal): Promise<number> {
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error)
    return new Promise((resolve, reject) => {
      const onAbort = (): void => reject(signal?.reason as Error)
      signal?.addEventListener('abort', onAbort, { once: true })
      const settled = (): void => signal?.removeEventListener('abort', onAbort)
      this.#waiting.push({
        deadlineMs: this.#clock.monotonicMs() + READ_TIMEOUT_MS,
        signal,
        resolve: (index) => {
          settled()
          resolve(index)
        },
        reject: (error) => {
          settled()
          reject(error)
        },
      })
    })
  }

  /** Starts a round if reads are waiting and none is in progress. Returns the context to pass to the core. */
  nextRound(): number | undefined {
    if (this.#round !== undefined || this.#waiting.length === 0) return undefined
    this.#context += 1
    this.#round = { context: this.#context, readers: this.#waiting, startedMs: this.#clock.monotonicMs() }
    this.#waiting = []
    return this.#context
  }

  /** Handles the result of a round. After a failed one (index 0), `tick` starts a new round. */
  onResponse(state: ReadState): void {
    if (state.context !== this.#round?.context || state.index === 0) return
    const { readers } = this.#round
    this.#round = undefined
    for (const reader of readers) this.#confirmed.push({ index: state.index, reader })
  }

  applied(index: number): void {
    if (this.#confirmed.length === 0) return
    const ready = this.#confirmed.filter((item) => item.index <= index)
    if (ready.length === 0) return
    this.#confirmed = this.#confirmed.filter((item) => item.index > index)
    for (const item of ready) item.reader.resolve(index)
  }

  /** Rejects reads past their deadline, and repeats failed or lost rounds. */
  tick(): void {
    if (!this.isWaiting) return
    const now = this.#clock.monotonicMs()
    if (this.#round !== undefined && now - this.#round.startedMs >= this.#retryMs) {
      this.#waiting.unshift(...this.#round.readers)
      this.#round = undefined
    }
    const isOpen = (reader: Reader): boolean => {
      if (reader.signal?.aborted === true) return false
      if (reader.deadlineMs > now) return true
      reader.reject(noQuorum('the read was not confirmed'))
      return false
    }
    this.#waiting = this.#waiting.filter(isOpen)
    this.#confirmed = this.#confirmed.filter((item) => isOpen(item.reader))
  }

  failAll(error: Error): void {
    const all = [...this.#waiting, ...(this.#round?.readers ?? []), ...this.#confirmed.map((item) => item.reader)]
    this.#waiting = []
    this.#round = undefined
    this.#confirmed = []
    for (const reader of all) reader.reject(error)
  }
}
