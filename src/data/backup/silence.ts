/** An idle timeout, which aborts work that makes no progress. */
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { deadlineExceeded } from '../../shared/base/errors.ts'
import { formatDuration } from '../../shared/base/units.ts'

export class SilenceLimit implements Disposable {
  readonly #clock: Clock
  readonly #limitMs: number
  readonly #expired = new AbortController()
  #timer: Timer | undefined

  constructor(clock: Clock, limitMs: number) {
    this.#clock = clock
    this.#limitMs = limitMs
  }

  /** The signal that aborts with deadline-exceeded `silent-too-long` when the timeout expires. */
  get signal(): AbortSignal {
    return this.#expired.signal
  }

  /**
   * Starts or restarts the timer.
   *
   * @param problem the start of the error message, such as "the dump command has printed nothing"
   */
  start(problem: string): void {
    this.stop()
    this.#timer = this.#clock.after(this.#limitMs, () => {
      const limit = `${formatDuration(this.#limitMs * 1e6)} (label essaim.backup.max-silence)`
      this.#expired.abort(deadlineExceeded('silent-too-long', `${problem} for ${limit}`))
    })
  }

  stop(): void {
    this.#timer?.clear()
  }

  [Symbol.dispose](): void {
    this.stop()
  }
}
