/** Ends work that makes no progress. */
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

  /** Aborts with deadline-exceeded `silent-too-long`. */
  get signal(): AbortSignal {
    return this.#expired.signal
  }

  /** Starts counting from zero. @param problem what to say at the limit: "the dump command has printed nothing" */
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
