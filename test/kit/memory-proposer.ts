/** Replaces Raft. Each proposal is committed in the next turn of the event loop, and applied to all attached stores. */
import type { Proposer, Store } from '../../src/manager/store/index.ts'

export class MemoryProposer implements Proposer {
  readonly log: { readonly index: number; readonly data: Uint8Array }[] = []
  readonly #stores: Store[] = []
  readonly #keepLog: boolean
  /** Makes the next proposals fail. With `commit` they are still applied, as can happen when the leadership is lost. */
  failure: { readonly error: Error; readonly commit: boolean } | undefined
  #index: number

  constructor(options: { readonly firstIndex?: number; readonly keepLog?: boolean } = {}) {
    this.#index = options.firstIndex ?? 0
    this.#keepLog = options.keepLog ?? true
  }

  attach(store: Store): void {
    this.#stores.push(store)
  }

  /** Commits an entry directly, without a proposal. Returns its index. */
  commit(data: Uint8Array): number {
    this.#index += 1
    if (this.#keepLog) this.log.push({ index: this.#index, data })
    for (const store of this.#stores) store.apply(this.#index, data)
    return this.#index
  }

  async propose(data: Uint8Array): Promise<{ readonly index: number }> {
    await Promise.resolve()
    const failure = this.failure
    if (failure === undefined) return { index: this.commit(data) }
    if (failure.commit) this.commit(data)
    throw failure.error
  }
}
