/**
 * Repeatedly brings a part of the node into its desired state. A round runs after each reported change and every few
 * seconds, so that a lost or early event is corrected later. A round that fails because of a bug is a fault, until
 * another one ends without that.
 */
import { computeBackoffMs, DEFAULT_BACKOFF } from './backoff.ts'
import type { Clock, Timer } from './clock.ts'
import { messageOf } from './errors.ts'
import { isBug, type Faults } from './faults.ts'
import type { Logger } from './logger.ts'

const DEFAULT_PERIOD_MS = 5_000

export interface ReconcileLoopOptions {
  /** See `FaultSite.part`. */
  readonly part: string
  /** Log message for a failed round, such as "the agent could not be started or ended". */
  readonly failed: string
  /** Pause between rounds without a reported change. Default: 5,000. */
  readonly periodMs?: number
  /** Compares and acts. It must be safe to run at any time, and end soon after the signal aborts. */
  round(signal: AbortSignal): Promise<void>
}

export class ReconcileLoop {
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #faults: Faults
  readonly #options: ReconcileLoopOptions
  readonly #stopping = new AbortController()
  #running: Promise<void> | undefined
  /** Something has changed since the current round began. */
  #isDirty = false
  #timer: Timer | undefined
  /** Failed rounds in a row. A new change starts a round immediately, whatever the backoff. */
  #failures = 0
  #failure = ''
  /** Loops may share a part, so each one ends only its own fault. */
  #hasFault = false

  constructor(
    components: { readonly clock: Clock; readonly logger: Logger; readonly faults: Faults },
    options: ReconcileLoopOptions,
  ) {
    this.#clock = components.clock
    this.#logger = components.logger
    this.#faults = components.faults
    this.#options = options
  }

  /** Why the last round failed. '' if it succeeded. */
  get failure(): string {
    return this.#failure
  }

  /** Starts a round. If one is running, another follows it. */
  kick(): void {
    if (this.#stopping.signal.aborted) return
    if (this.#running) {
      this.#isDirty = true
      return
    }
    this.#timer?.clear()
    this.#running = this.#round().finally(() => {
      this.#running = undefined
      if (this.#isDirty) this.kick()
      else if (!this.#stopping.signal.aborted) this.#timer = this.#clock.after(this.#pauseMs, () => this.kick())
    })
  }

  /** Resolves when the last round has ended. No round starts afterwards. */
  async stop(): Promise<void> {
    this.#stopping.abort(new Error('essaimd stops'))
    this.#timer?.clear()
    await this.#running
    this.#endFault()
  }

  get #pauseMs(): number {
    if (this.#failures > 0) return computeBackoffMs(DEFAULT_BACKOFF, this.#failures)
    return this.#options.periodMs ?? DEFAULT_PERIOD_MS
  }

  async #round(): Promise<void> {
    this.#isDirty = false
    try {
      await this.#options.round(this.#stopping.signal)
      this.#failure = ''
      this.#failures = 0
      this.#endFault()
    } catch (error) {
      if (this.#stopping.signal.aborted) return
      this.#failure = messageOf(error)
      this.#failures += 1
      this.#report(error)
    }
  }

  #report(error: unknown): void {
    if (isBug(error)) {
      this.#hasFault = true
      this.#faults.record({ part: this.#options.part }, error)
      return
    }
    this.#endFault()
    this.#logger.warn({ error, retryMs: this.#pauseMs }, this.#options.failed)
  }

  #endFault(): void {
    if (this.#hasFault) this.#faults.clear({ part: this.#options.part })
    this.#hasFault = false
  }
}
