/**
 * Repeats failed work until it succeeds, and describes it for `essaim status`: as a fault if a bug has failed it, and
 * otherwise as a warning. An empty list has no timers.
 */
import type { BackoffSchedule } from './backoff.ts'
import type { Clock } from './clock.ts'
import { messageOf } from './errors.ts'
import { isBug, type Faults } from './faults.ts'
import { KeyedRetry } from './keyed-retry.ts'
import type { Logger } from './logger.ts'

/** Shorter than the default, because most of this work has failed in a system call, which may work again soon. */
const BACKOFF: BackoffSchedule = { firstMs: 250, maxMs: 10_000 }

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
}

export class RetryList {
  readonly #logger: Logger
  readonly #faults: Faults
  readonly #part: string
  /** Each key stands for a file or a container, which limits the size. */
  readonly #entries: KeyedRetry<Entry>

  /** @param part see `FaultSite.part` */
  constructor(
    { clock, logger, faults }: { readonly clock: Clock; readonly logger: Logger; readonly faults: Faults },
    part: string,
  ) {
    this.#logger = logger
    this.#faults = faults
    this.#part = part
    this.#entries = new KeyedRetry(clock, BACKOFF, (entry, key) => this.#repeat(key, entry))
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
    const entry = { retry, warning: '', hasBug: this.#entries.get(key)?.hasBug ?? false }
    this.#entries.set(key, entry)
    this.#noteFailure(entry, error)
    if (!entry.hasBug) this.#logger.warn({ problem: entry.warning }, 'an operation has failed; retrying')
  }

  has(key: string): boolean {
    return this.#entries.has(key)
  }

  keys(): readonly string[] {
    return this.#entries.keys()
  }

  delete(key: string): void {
    if (this.#entries.delete(key)?.hasBug) this.#maybeEndFault()
  }

  warnings(): readonly string[] {
    return this.#entries.values().flatMap(({ warning, hasBug }) => (hasBug ? [] : warning))
  }

  /** Ends all retries. The next start of the daemon finds the work again. */
  stop(): void {
    this.#entries.stop()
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

  async #repeat(key: string, entry: Entry): Promise<void> {
    const isCurrent = (): boolean => this.#entries.get(key) === entry
    try {
      await entry.retry.work()
      this.#logger.info({ problem: entry.warning }, 'a retry has succeeded')
      if (isCurrent()) this.delete(key)
    } catch (error) {
      if (isCurrent()) this.#noteFailure(entry, error)
    }
  }
}
