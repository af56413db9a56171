/** Handles many deadlines with a single timer and a heap of keys. */
import TinyQueue from 'tinyqueue'
import type { Clock, Timer } from '../../shared/base/clock.ts'

interface Entry<K> {
  readonly key: K
  readonly dueMs: number
}

const earliestFirst = (left: Entry<unknown>, right: Entry<unknown>): number => left.dueMs - right.dueMs

/**
 * Deadlines are wall-clock times, like those in the store. A key has one deadline, and setting it again replaces it.
 * Replaced entries stay in the heap until they are due. The heap is rebuilt when they are the majority.
 */
export class TimerQueue<K> {
  readonly #clock: Clock
  readonly #onDue: (key: K) => void
  readonly #due = new Map<K, number>()
  #heap = new TinyQueue<Entry<K>>([], earliestFirst)
  #timer: Timer | undefined
  #timerDueMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, onDue: (key: K) => void) {
    this.#clock = clock
    this.#onDue = onDue
  }

  get size(): number {
    return this.#due.size
  }

  set(key: K, dueMs: number): void {
    if (this.#due.get(key) === dueMs) return
    this.#due.set(key, dueMs)
    this.#heap.push({ key, dueMs })
    if (this.#heap.length > 64 && this.#heap.length > 2 * this.#due.size) this.#rebuild()
    this.#arm()
  }

  delete(key: K): void {
    this.#due.delete(key)
  }

  clear(): void {
    this.#due.clear()
    this.#rebuild()
    this.#timer?.clear()
    this.#timer = undefined
    this.#timerDueMs = Number.POSITIVE_INFINITY
  }

  #fire(): void {
    this.#timer = undefined
    this.#timerDueMs = Number.POSITIVE_INFINITY
    const now = this.#clock.wallMs()
    for (let first = this.#heap.peek(); first !== undefined && first.dueMs <= now; first = this.#heap.peek()) {
      this.#heap.pop()
      if (this.#due.get(first.key) !== first.dueMs) continue
      this.#due.delete(first.key)
      this.#onDue(first.key)
    }
    this.#arm()
  }

  #arm(): void {
    const first = this.#heap.peek()
    if (first === undefined || first.dueMs >= this.#timerDueMs) return
    this.#timer?.clear()
    this.#timerDueMs = first.dueMs
    // Timers are limited to 2^31 ms. A longer one fires early and is set again.
    const delayMs = Math.min(Math.max(0, first.dueMs - this.#clock.wallMs()), 2 ** 31 - 1)
    this.#timer = this.#clock.after(delayMs, () => this.#fire())
  }

  #rebuild(): void {
    this.#heap = new TinyQueue(
      Array.from(this.#due, ([key, dueMs]) => ({ key, dueMs })),
      earliestFirst,
    )
  }
}
