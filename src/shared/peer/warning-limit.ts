/** Limits the log lines about refused clients, so that they can fill neither the log nor the disk. */
import type { Clock } from '../base/clock.ts'
import { RateLimit } from '../base/rate-limit.ts'
import { MAX_RATED_ADDRESSES, WARNINGS_BURST, WARNINGS_PER_SECOND } from './limits.ts'

/** With IPv6, one client can use a new address for each connection. */
const ALL_ADDRESSES = { perSecond: 1, burst: 100, maxKeys: 1 }
const EACH_ADDRESS = { perSecond: WARNINGS_PER_SECOND, burst: WARNINGS_BURST, maxKeys: MAX_RATED_ADDRESSES }

export class WarningLimit {
  readonly #each: RateLimit
  readonly #all: RateLimit

  constructor(components: { readonly clock: Clock }) {
    this.#each = new RateLimit(components, EACH_ADDRESS)
    this.#all = new RateLimit(components, ALL_ADDRESSES)
  }

  /** Returns true if a refusal may be logged now. `about` names the client's address and the kind of refusal. */
  take(about: string): boolean {
    return this.#each.take(about) && this.#all.take('')
  }
}
