/**
 * Repeats failed work until it succeeds, and describes it for `essaim status`: as a fault if a bug has failed it, and
 * otherwise as a warning. An empty list has no timers.
 */
import type { Clock, Timer } from './clock.ts'
import { messageOf } from './errors.ts'
import { isBug, type Faults } from './faults.ts'
import type { Logger } from './logger.ts'

/** The pause doubles from the first value to the second. */
const FIRST_PAUSE_MS = 250
const LONGEST_PAUSE_MS = 10_000

export interface Retry {
  /** Returns a sentence for users. */
  describe(reason: string): string
  /** Must be safe to repeat at any time. */
  readonly work: () => Promise<void> | void
  /** A corrupt record may cause a TypeError too, so no error of this work counts as a bug. */
  readonly readsRecord?: boolean
}

interface Entry {
  readonly retry: Retry
  warning: string
  hasBug: boolean
  timer?: Timer
}

export class RetryList {
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #faults: Faults
  readonly #part: string
  /** Each key stands for a file or a container, which limits the size. */
  readonly #entries = new Map<string, Entry>()
  #isStopped = false

  /** @param part see `FaultSite.part` */
  constructor(
    { clock, logger, faults }: { readonly clock: Clock; readonly logger: Logger; readonly faults: Faults },
    part: string,
  ) {
    this.#clock = clock
    this.#logger = logger
    this.#faults = faults
    this.#part = part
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
    const earlier = this.#entries.get(key)
    earlier?.timer?.clear()
    const entry = { retry, warning: '', hasBug: earlier?.hasBug ?? false }
    this.#entries.set(key, entry)
    this.#noteFailure(entry, error)
    if (!entry.hasBug) this.#logger.warn({ problem: entry.warning }, 'an operation has failed; retrying')
    this.#schedule(key, entry, FIRST_PAUSE_MS)
  }

  has(key: string): boolean {
    return this.#entries.has(key)
  }

  keys(): readonly string[] {
    return [...this.#entries.keys()]
  }

  delete(key: string): void {
    const entry = this.#entries.get(key)
    entry?.timer?.clear()
    this.#entries.delete(key)
    if (entry?.hasBug) this.#maybeEndFault()
  }

  warnings(): readonly string[] {
    return [...this.#entries.values()].flatMap(({ warning, hasBug }) => (hasBug ? [] : warning))
  }

  /** Ends all retries. The next start of the daemon finds the work again. */
  stop(): void {
    this.#isStopped = true
    for (const { timer } of this.#entries.values()) timer?.clear()
  }

  #noteFailure(entry: Entry, error: unknown): void {
    const { hasBug: hadBug } = entry
    entry.warning = entry.retry.describe(messageOf(error))
    entry.hasBug = isBug(error) && entry.retry.readsRecord !== true
    if (entry.hasBug) this.#faults.record({ part: this.#part }, error)
    else if (hadBug) this.#maybeEndFault()
  }

  #maybeEndFault(): void {
    if (!this.#entries.values().some(({ hasBug }) => hasBug)) this.#faults.clear({ part: this.#part })
  }

  #schedule(key: string, entry: Entry, pauseMs: number): void {
    if (!this.#isStopped) entry.timer = this.#clock.after(pauseMs, () => void this.#repeat(key, entry, pauseMs))
  }

  async #repeat(key: string, entry: Entry, pauseMs: number): Promise<void> {
    const isCurrent = (): boolean => this.#entries.get(key) === entry
    try {
      await entry.retry.work()
      this.#logger.info({ problem: entry.warning }, 'a retry has succeeded')
      if (isCurrent()) this.delete(key)
    } catch (error) {
      if (!isCurrent()) return
      this.#noteFailure(entry, error)
      this.#schedule(key, entry, Math.min(pauseMs * 2, LONGEST_PAUSE_MS))
    }
  }
}
