/**
 * Passes the committed changes to a listener one by one, so that an error for one object hides no other change.
 *
 * A change for which the listener throws is a fault. It is passed again with backoff, merged with the later changes of
 * its object. A removed object leaves nothing to retry, so the subscriber must then start again from the store.
 */
import { Bulkhead } from '../../shared/base/bulkhead.ts'
import type { Change, ObjectKind, ReadView, Store } from './contract.ts'
import { toFaultObject } from './kinds.ts'

export interface ChangeFeedOptions {
  /** See `FaultSite.part`. */
  readonly part: string
  /** Must not write. `view` shows the state after the commit, or a later one. */
  listener(change: Change, view: ReadView): void
  /** Requests that the subscriber rebuilds its state from the store. */
  rebuild(): void
}

export class ChangeFeed {
  readonly #store: Store
  readonly #options: ChangeFeedOptions
  readonly #bulkhead: Bulkhead
  /** The changes that the listener has not taken yet, by the id of their object. */
  readonly #failed = new Map<string, Change>()
  readonly #unsubscribe: () => void
  #isClosed = false

  /** Subscribes immediately. */
  constructor(store: Store, options: ChangeFeedOptions) {
    this.#store = store
    this.#options = options
    this.#bulkhead = new Bulkhead(store, { part: options.part, retry: ({ id }) => this.#retry(id) })
    this.#unsubscribe = store.onCommit(({ changes }) => {
      store.view((view) => {
        for (const change of changes) this.#take(change, view)
      })
    })
  }

  /** Passes all stored objects of these kinds to the listener, as if they had just been created. */
  replay(...kinds: readonly ObjectKind[]): void {
    this.#store.view((view) => {
      for (const kind of kinds) for (const object of view.list(kind)) this.#take({ kind, type: 'create', object }, view)
    })
  }

  close(): void {
    this.#isClosed = true
    this.#unsubscribe()
    this.#bulkhead.clear()
  }

  #take(change: Change, view: ReadView): void {
    if (this.#isClosed) return
    const earlier = this.#failed.get(change.object.id)
    const isRepeated = earlier?.kind === change.kind
    const merged = isRepeated && change.type === 'update' ? { ...earlier, object: change.object } : change
    try {
      this.#options.listener(merged, view)
      if (isRepeated) this.#forget(change.object.id)
    } catch (error) {
      this.#fail(merged, error)
    }
  }

  #fail(change: Change, error: unknown): void {
    const object = toFaultObject(change.kind, change.object.id)
    if (object !== undefined && change.type !== 'remove') {
      this.#failed.set(object.id, change)
      this.#bulkhead.fail(object, error)
      return
    }
    if (object !== undefined) this.#forget(object.id)
    this.#store.faults.note({ part: this.#options.part }, error)
    this.#options.rebuild()
  }

  #retry(id: string): void {
    const change = this.#failed.get(id)
    if (change !== undefined) this.#store.view((view) => this.#take(change, view))
  }

  #forget(id: string): void {
    this.#failed.delete(id)
    this.#bulkhead.forget(id)
  }
}
