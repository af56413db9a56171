/** Decides which failed requests to a registry are repeated, and when. */
import { computeBackoffMs, DEFAULT_BACKOFF } from '../../shared/base/backoff.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { EssaimError, hasCode } from '../../shared/base/errors.ts'
import type { RegistryEndpoint } from './endpoints.ts'

/** A request fails without waiting if its next attempt would come later than this after its first. */
const RETRY_FOR_MS = 30_000
/** The request fails when these are used up. */
const SERVER_ERROR_DELAYS_MS = [500, 1_000, 2_000]
/** Short, because a server without TLS may hang up on every attempt with HTTPS, before HTTP is tried. */
const BROKEN_CONNECTION_DELAYS_MS = [50, 100]
const LEAST_RATE_DELAY_MS = 250
/** The time between two repeated requests to a registry that limits their rate. ECR Public allows one a second. */
const TURN_MS = 1_100

/** The server had accepted these connections. It may have closed an idle one just as it was used again. */
const BROKEN_CONNECTIONS: readonly unknown[] = ['UND_ERR_SOCKET', 'ECONNRESET', 'EPIPE']

export interface RetryOptions {
  readonly signal?: AbortSignal | undefined
  /** Called before each wait for a rate limit. */
  readonly onRateLimit?: (() => void) | undefined
}

const retryAfterMs = (error: EssaimError): number => Number(error.facts['retryAfterMs'] ?? 0)

/** Repeats the requests for small documents. All clients of a node share it, because they share the limits. */
export class Retries {
  readonly #clock: Clock
  /** By endpoint, on the monotonic clock. Without turns, concurrent requests would keep colliding. */
  readonly #nextTurnsMs = new Map<string, number>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** @throws the last error of `send` */
  async run<T>(endpoint: RegistryEndpoint, send: () => Promise<T>, { signal, onRateLimit }: RetryOptions): Promise<T> {
    const deadlineMs = this.#clock.monotonicMs() + RETRY_FOR_MS
    const delaysMsByCode: Readonly<Record<string, number[]>> = {
      // After a mirror, there is another endpoint to try.
      'registry-failed': endpoint.isMirror ? [] : [...SERVER_ERROR_DELAYS_MS],
      'registry-unreachable': [...BROKEN_CONNECTION_DELAYS_MS],
    }
    for (;;) {
      try {
        return await send()
      } catch (error) {
        if (!isTemporary(error)) throw error
        const isRateLimit = error.code === 'registry-rate-limited'
        const delayMs = isRateLimit ? this.#delayUntilTurn(endpoint) : (delaysMsByCode[error.code]?.shift() ?? Infinity)
        const waitMs = Math.max(delayMs, retryAfterMs(error))
        const dueMs = this.#clock.monotonicMs() + waitMs
        if (dueMs > deadlineMs) throw error
        if (isRateLimit) {
          this.#nextTurnsMs.set(endpoint.url, dueMs + TURN_MS)
          onRateLimit?.()
        }
        await sleep(this.#clock, waitMs, signal)
      }
    }
  }

  #delayUntilTurn({ url }: RegistryEndpoint): number {
    const nowMs = this.#clock.monotonicMs()
    for (const [each, turnMs] of this.#nextTurnsMs) if (turnMs <= nowMs) this.#nextTurnsMs.delete(each)
    return Math.max(LEAST_RATE_DELAY_MS, (this.#nextTurnsMs.get(url) ?? nowMs) - nowMs)
  }
}

function isTemporary(error: unknown): error is EssaimError {
  if (hasCode(error, 'registry-unreachable')) return BROKEN_CONNECTIONS.includes(error.facts['reason'])
  return hasCode(error, 'registry-rate-limited') || (hasCode(error, 'registry-failed') && error.retryable)
}

/**
 * Returns how many seconds the transfer of a blob waits after this number of failures in a row. Returns undefined if
 * the error is permanent, or if the registry asks for too long a wait.
 */
export function transferDelayS(error: unknown, failures: number): number | undefined {
  const askedMs = error instanceof EssaimError ? retryAfterMs(error) : 0
  if ((error instanceof EssaimError && !error.retryable) || askedMs > RETRY_FOR_MS) return undefined
  return Math.ceil(Math.max(askedMs, computeBackoffMs(DEFAULT_BACKOFF, failures)) / 1_000)
}
