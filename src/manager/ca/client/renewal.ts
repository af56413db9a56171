/** Decides when a certificate is renewed, and renews it. */
import { X509Certificate } from 'node:crypto'
import { computeBackoffMs, type BackoffSchedule } from '../../../shared/base/backoff.ts'
import { failedPrecondition, messageOf } from '../../../shared/base/errors.ts'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import type { Random } from '../../../shared/base/random.ts'

/** JavaScript timers are limited to 24.8 days. */
const MAX_TIMER_MS = 24 * 24 * 3_600_000
const RETRY_BACKOFF: BackoffSchedule = { firstMs: 5_000, maxMs: 30 * 60_000 }

/**
 * Returns the milliseconds until the renewal; 0 if it is overdue. The renewal is due after 50 % to 80 % of the
 * lifetime. The random part prevents nodes that joined together from renewing together.
 */
export function renewalDelayMs(
  life: { readonly fromMs: number; readonly toMs: number },
  nowMs: number,
  jitter: number,
): number {
  const dueMs = life.fromMs + (life.toMs - life.fromMs) * (0.5 + 0.3 * jitter)
  return Math.max(0, dueMs - nowMs)
}

export function lifeOf(certificatePem: string): { readonly fromMs: number; readonly toMs: number } {
  const certificate = new X509Certificate(certificatePem)
  return { fromMs: certificate.validFromDate.getTime(), toMs: certificate.validToDate.getTime() }
}

export function isValidAt(certificatePem: string, nowMs: number): boolean {
  const { fromMs, toMs } = lifeOf(certificatePem)
  return fromMs <= nowMs && nowMs < toMs
}

/**
 * Checks a new certificate before it replaces the old one. A node that took a certificate from a leader with a wrong
 * clock would be refused by everybody, and could not ask for another.
 *
 * @throws `clock-is-off`
 */
export function checkValidAt(certificatePem: string, nowMs: number): void {
  if (isValidAt(certificatePem, nowMs)) return
  throw failedPrecondition(
    'clock-is-off',
    `the new certificate of this node is not valid at ${new Date(nowMs).toISOString()}: set the clock of this machine or of the leader`,
  )
}

export interface RenewalComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  /** Returns the current certificate. */
  certificatePem(): string
  /** Requests and installs a new certificate. */
  renew(signal: AbortSignal): Promise<void>
}

/**
 * Renews the certificate in time, or immediately with `renewNow`. One renewal runs at a time. Failed ones are retried
 * with growing pauses.
 */
export class RenewalLoop {
  readonly #components: RenewalComponents
  #timer: Timer | undefined
  #running: Promise<void> | undefined
  #again = false
  #failures = 0
  #stopping: AbortController | undefined

  constructor(components: RenewalComponents) {
    this.#components = components
  }

  start(): void {
    if (this.#stopping) return
    this.#stopping = new AbortController()
    this.#schedule()
  }

  async stop(): Promise<void> {
    this.#timer?.clear()
    this.#timer = undefined
    this.#stopping?.abort(new Error('stopped'))
    this.#stopping = undefined
    await this.#running
  }

  /**
   * Renews immediately, because the role or the root has changed. A call during a renewal starts another one after it.
   */
  renewNow(): void {
    if (!this.#stopping) return
    if (this.#running) this.#again = true
    else this.#begin(this.#stopping.signal)
  }

  #schedule(leastMs = 0): void {
    const { clock, random } = this.#components
    const delayMs = renewalDelayMs(
      lifeOf(this.#components.certificatePem()),
      clock.wallMs(),
      random.below(1_000) / 1_000,
    )
    this.#arm(Math.max(delayMs, leastMs))
  }

  #arm(delayMs: number): void {
    this.#timer?.clear()
    this.#timer = this.#components.clock.after(Math.min(delayMs, MAX_TIMER_MS), () => {
      if (!this.#stopping) return
      if (delayMs > MAX_TIMER_MS) this.#schedule()
      else this.renewNow()
    })
  }

  #begin(signal: AbortSignal): void {
    this.#running = this.#renew(signal).finally(() => {
      this.#running = undefined
      if (!this.#again || !this.#stopping) return
      this.#again = false
      this.#begin(this.#stopping.signal)
    })
  }

  async #renew(signal: AbortSignal): Promise<void> {
    try {
      await this.#components.renew(signal)
      this.#failures = 0
      // If this machine's clock is far ahead, the new certificate looks overdue too.
      if (!signal.aborted) this.#schedule(RETRY_BACKOFF.firstMs)
    } catch (error) {
      if (signal.aborted) return
      this.#failures += 1
      const retryMs = computeBackoffMs(RETRY_BACKOFF, this.#failures)
      this.#components.logger.warn({ error: messageOf(error), retryMs }, 'cannot renew the certificate')
      this.#arm(retryMs)
    }
  }
}
