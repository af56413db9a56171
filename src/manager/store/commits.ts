/** Notifies the subscribers of commits: synchronous listeners, watches, and callers that wait for an index. */
import { resourceExhausted } from '../../shared/base/errors.ts'
import type { Faults } from '../../shared/base/faults.ts'
import { Waiters } from '../../shared/base/waiters.ts'
import type { Change, Commit, ObjectKind, Watch, WatchOptions } from './contract.ts'
import { DEFAULT_WATCH_BOUND } from './limits.ts'

export class Commits {
  readonly #listeners = new Set<(commit: Commit) => void>()
  readonly #watches = new Set<CommitQueue>()
  readonly #waiters = new Waiters<number>()
  readonly #faults: Faults

  constructor(faults: Faults) {
    this.#faults = faults
  }

  get hasSubscribers(): boolean {
    return this.#listeners.size > 0 || this.#watches.size > 0
  }

  onCommit(listener: (commit: Commit) => void): () => void {
    const own = (commit: Commit): void => {
      try {
        listener(commit)
      } catch (error) {
        // This runs inside Raft's apply, where an error would end the process of one manager after the other.
        this.#faults.note({ part: 'commit listener' }, error)
      }
    }
    this.#listeners.add(own)
    return () => this.#listeners.delete(own)
  }

  watch(options: WatchOptions): Watch {
    const queue = new CommitQueue(options, () => this.#watches.delete(queue))
    this.#watches.add(queue)
    return { commits: queue, close: () => queue.close() }
  }

  /** Reports that the index is applied. `changes` may be empty. */
  publish(index: number, changes: readonly Change[]): void {
    if (changes.length > 0) {
      const commit: Commit = { index, changes }
      for (const listener of this.#listeners) listener(commit)
      for (const watch of this.#watches) watch.push(commit)
    }
    this.#waiters.notify(index)
  }

  waitFor(index: number, signal?: AbortSignal): Promise<unknown> {
    return this.#waiters.next((applied) => applied >= index, signal)
  }
}

/** The unread commits of a watch, up to its limit. */
class CommitQueue implements AsyncIterable<Commit>, AsyncIterator<Commit, undefined> {
  readonly #kinds: ReadonlySet<ObjectKind> | undefined
  readonly #bound: number
  readonly #onClose: () => void
  #waiting: Commit[] = []
  #wake: (() => void) | undefined
  #closed = false
  #overrun = false

  constructor(options: WatchOptions, onClose: () => void) {
    this.#kinds = options.kinds === undefined ? undefined : new Set(options.kinds)
    this.#bound = options.bound ?? DEFAULT_WATCH_BOUND
    this.#onClose = onClose
  }

  push(commit: Commit): void {
    const seen = this.#filtered(commit)
    if (seen === undefined) return
    if (this.#waiting.length >= this.#bound) {
      this.#waiting = []
      this.#overrun = true
      this.close()
      return
    }
    this.#waiting.push(seen)
    this.#wakeUp()
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#onClose()
    this.#wakeUp()
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async next(): Promise<IteratorResult<Commit, undefined>> {
    while (this.#waiting.length === 0 && !this.#closed) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    if (this.#overrun) {
      throw resourceExhausted('watch-overrun', 'the watch fell too far behind and must be restarted', {
        facts: { bound: this.#bound },
        retryable: true,
      })
    }
    const value = this.#closed ? undefined : this.#waiting.shift()
    return value === undefined ? { value: undefined, done: true } : { value, done: false }
  }

  return(): Promise<IteratorResult<Commit, undefined>> {
    this.close()
    return Promise.resolve({ value: undefined, done: true })
  }

  #filtered(commit: Commit): Commit | undefined {
    const kinds = this.#kinds
    if (kinds === undefined) return commit
    const changes = commit.changes.filter((change) => kinds.has(change.kind))
    return changes.length === 0 ? undefined : { index: commit.index, changes }
  }

  #wakeUp(): void {
    this.#wake?.()
    this.#wake = undefined
  }
}
