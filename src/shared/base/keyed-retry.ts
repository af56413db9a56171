/** Retries each of many items on a backoff of its own, until its key is deleted. Without items, it has no timers. */
import { computeBackoffMs, type BackoffSchedule } from './backoff.ts'
import type { Clock, Timer } from './clock.ts'

interface Entry<Item> {
  readonly item: Item
  timer?: Timer
}

export class KeyedRetry<Item> {
  readonly #clock: Clock
  readonly #backoff: BackoffSchedule
  readonly #retry: (item: Item, key: string) => Promise<void> | void
  readonly #entries = new Map<string, Entry<Item>>()
  #isStopped = false

  /** @param retry must not throw. The next pause begins when it has ended */
  constructor(clock: Clock, backoff: BackoffSchedule, retry: (item: Item, key: string) => Promise<void> | void) {
    this.#clock = clock
    this.#backoff = backoff
    this.#retry = retry
  }

  /** Replaces any earlier item with this key, and starts with the shortest pause. */
  set(key: string, item: Item): void {
    this.#entries.get(key)?.timer?.clear()
    const entry = { item }
    this.#entries.set(key, entry)
    this.#schedule(key, entry, 1)
  }

  /** Ends the retries of this key. Returns its item, if it had one. */
  delete(key: string): Item | undefined {
    const entry = this.#entries.get(key)
    entry?.timer?.clear()
    this.#entries.delete(key)
    return entry?.item
  }

  get(key: string): Item | undefined {
    return this.#entries.get(key)?.item
  }

  has(key: string): boolean {
    return this.#entries.has(key)
  }

  keys(): readonly string[] {
    return [...this.#entries.keys()]
  }

  values(): readonly Item[] {
    return [...this.#entries.values()].map(({ item }) => item)
  }

  /** Ends all retries, also those of later items. The items stay listed. */
  stop(): void {
    this.#isStopped = true
    for (const { timer } of this.#entries.values()) timer?.clear()
  }

  #schedule(key: string, entry: Entry<Item>, attempts: number): void {
    if (this.#isStopped || this.#entries.get(key) !== entry) return
    const scheduleNext = (): void => this.#schedule(key, entry, attempts + 1)
    entry.timer = this.#clock.after(computeBackoffMs(this.#backoff, attempts), () => {
      const running = this.#retry(entry.item, key)
      if (running instanceof Promise) void running.finally(scheduleNext)
      else scheduleNext()
    })
  }
}
