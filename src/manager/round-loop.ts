/**
 * The start, stop and retry code of every loop on the leader.
 *
 * A loop subscribes to its inputs in `follow`, calls `wake` when one changes, and does its work in `round`. Rounds
 * never overlap. All calls of `wake` during a round cause one more round. A round that throws is repeated after a
 * pause, for as long as this manager is the leader.
 */
import { sleepUnlessAborted, type Clock, type Timer } from '../shared/base/clock.ts'
import { EssaimError } from '../shared/base/errors.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { LeaderLoop } from './store/contract.ts'

/** Default pause after a failed round. Short enough not to be noticed, and long enough to cause no load. */
const RETRY_MS = 200
/** These errors are not logged: this manager is no longer the leader, and the loop will soon be stopped. */
const LEADERSHIP_CODES = new Set(['not-leader', 'lost-leadership', 'no-quorum', 'raft-stopped'])

export type Cleanup = () => void

export abstract class RoundLoop implements LeaderLoop {
  readonly name: string
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #retryMs: number
  /** Undefined while the loop is stopped. */
  #abort: AbortController | undefined
  #running: Promise<void> = Promise.resolve()
  #cleanups: readonly Cleanup[] = []
  #isRoundRequested = false
  #endIdle: (() => void) | undefined
  #alarm: { readonly timer: Timer; readonly dueMs: number } | undefined

  constructor(
    components: { readonly clock: Clock; readonly logger: Logger },
    options: { readonly name: string; readonly retryMs?: number },
  ) {
    this.name = options.name
    this.#clock = components.clock
    this.#logger = components.logger
    this.#retryMs = options.retryMs ?? RETRY_MS
  }

  /**
   * Reads the store and subscribes to changes, at each start. It is synchronous, so no commit is missed between the
   * two. Returns the functions to call when the loop stops.
   */
  protected abstract follow(): readonly Cleanup[]

  /** Does a limited amount of work, and calls `wake` if more is left. `signal` aborts when the loop stops. */
  protected abstract round(signal: AbortSignal): Promise<void>

  /** Starts the first round, and does not wait for it. */
  async start(): Promise<void> {
    if (this.#abort) return
    this.#abort = new AbortController()
    this.#cleanups = this.follow()
    this.#isRoundRequested = true
    this.#running = this.#run(this.#abort.signal)
  }

  /** Resolves when the current round has ended. */
  async stop(): Promise<void> {
    this.#abort?.abort(new Error('this manager is no longer the leader'))
    this.#abort = undefined
    for (const cleanup of this.#cleanups) cleanup()
    this.#cleanups = []
    this.#alarm?.timer.clear()
    this.#alarm = undefined
    this.#endIdle?.()
    await this.#running
  }

  /**
   * Requests a round. It starts after the caller returns, so a commit listener, which must not write, may call this.
   */
  protected wake(): void {
    this.#isRoundRequested = true
    this.#endIdle?.()
    this.#endIdle = undefined
  }

  /** Requests a round after `delayMs`. Only the earliest request is kept, so each round must ask for the next one. */
  protected wakeWithin(delayMs: number): void {
    const dueMs = this.#clock.monotonicMs() + delayMs
    if (!this.#abort || (this.#alarm && this.#alarm.dueMs <= dueMs)) return
    this.#alarm?.timer.clear()
    const timer = this.#clock.after(delayMs, () => {
      this.#alarm = undefined
      this.wake()
    })
    this.#alarm = { timer, dueMs }
  }

  async #run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      if (this.#isRoundRequested) await this.#tryRound(signal)
      else await new Promise<void>((resolve) => (this.#endIdle = resolve))
    }
  }

  async #tryRound(signal: AbortSignal): Promise<void> {
    this.#isRoundRequested = false
    try {
      await this.round(signal)
    } catch (error) {
      if (signal.aborted) return
      if (!(error instanceof EssaimError && LEADERSHIP_CODES.has(error.code)))
        this.#logger.warn({ loop: this.name, error }, 'leader loop failed; retrying')
      this.#isRoundRequested = true
      await sleepUnlessAborted(this.#clock, this.#retryMs, signal)
    }
  }
}
