/** A token bucket per key: allows `burst` calls in a burst and `perSecond` calls per second on average. */
import type { Clock } from './clock.ts'

interface Bucket {
  tokens: number
  filledAtMs: number
}

export class RateLimit {
  readonly #clock: Clock
  readonly #options: { readonly perSecond: number; readonly burst: number; readonly maxKeys: number }
  /** In order of last use. The first one is deleted when there are too many. */
  readonly #buckets = new Map<string, Bucket>()

  constructor(
    components: { readonly clock: Clock },
    options: { readonly perSecond: number; readonly burst: number; readonly maxKeys: number },
  ) {
    this.#clock = components.clock
    this.#options = options
  }

  /** Takes a token from the key's bucket. Returns false when the bucket is empty. */
  take(key: string): boolean {
    const nowMs = this.#clock.monotonicMs()
    const bucket = this.#buckets.get(key) ?? { tokens: this.#options.burst, filledAtMs: nowMs }
    this.#buckets.delete(key)
    const gained = ((nowMs - bucket.filledAtMs) / 1000) * this.#options.perSecond
    const tokens = Math.min(this.#options.burst, bucket.tokens + gained)
    this.#buckets.set(key, { tokens: tokens < 1 ? tokens : tokens - 1, filledAtMs: nowMs })
    this.#forget()
    return tokens >= 1
  }

  #forget(): void {
    if (this.#buckets.size <= this.#options.maxKeys) return
    const oldest = this.#buckets.keys().next()
    if (!oldest.done) this.#buckets.delete(oldest.value)
  }
}
