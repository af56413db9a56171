/** Repeats failed work until it succeeds, and describes it for `essaim status`. An empty list has no timers. */
import type { Clock, Timer } from './clock.ts'
import { messageOf } from './errors.ts'
import type { Logger } from './logger.ts'

/** The pause doubles from the first value to the second. */
const FIRST_PAUSE_MS = 250
const LONGEST_PAUSE_MS = 10_000

export interface Retry {
  /** Returns a sentence for users. */
  describe(reason: string): string
  /** Must be safe to repeat at any time. */
  work(): Promise<void> | void
}

interface Entry {
  readonly retry: Retry
  warning: string
  timer?: Timer
}

export class RetryList {
  readonly #clock: Clock
  readonly #logger: Logger
  /** Each key stands for a file or a container, which limits the size. */
  readonly #entries = new Map<string, Entry>()
  #isStopped = false

  constructor({ clock, logger }: { readonly clock: Clock; readonly logger: Logger }) {
    this.#clock = clock
    this.#logger = logger
  }

  /** Does the work now, and adds it if it fails. Never rejects. */
  async run(key: string, retry: Retry): Promise<void> {
    try {
      await retry.work()
      this.delete(key)
    } catch (error) {
      this.add(key, error, retry)
    }
  }

  /** Adds work that has failed with this error. It replaces earlier work with the same key. */
  add(key: string, error: unknown, retry: Retry): void {
    this.delete(key)
    const entry = { retry, warning: retry.describe(messageOf(error)) }
    this.#logger.warn({ problem: entry.warning }, 'an operation has failed; retrying')
    this.#entries.set(key, entry)
    this.#schedule(key, entry, FIRST_PAUSE_MS)
  }

  has(key: string): boolean {
    return this.#entries.has(key)
  }

  keys(): readonly string[] {
    return [...this.#entries.keys()]
  }

  delete(key: string): void {
    this.#entries.get(key)?.timer?.clear()
    this.#entries.delete(key)
  }

  warnings(): readonly string[] {
    return [...this.#entries.values()].map(({ warning }) => warning)
  }

  /** Ends all retries. The next start of the daemon finds the work again. */
  stop(): void {
    this.#isStopped = true
    for (const { timer } of this.#entries.values()) timer?.clear()
  }

  #schedule(key: string, entry: Entry, pauseMs: number): void {
    if (!this.#isStopped) entry.timer = this.#clock.after(pauseMs, () => void this.#repeat(key, entry, pauseMs))
  }

  async #repeat(key: string, entry: Entry, pauseMs: number): Promise<void> {
    const isCurrent = (): boolean => this.#entries.get(key) === entry
    try {
      await entry.retry.work()
      this.#logger.info({ problem: entry.warning }, 'a retry has succeeded')
      if (isCurrent()) this.#entries.delete(key)
    } catch (error) {
      entry.warning = entry.retry.describe(messageOf(error))
      if (isCurrent()) this.#schedule(key, entry, Math.min(pauseMs * 2, LONGEST_PAUSE_MS))
    }
  }
}
