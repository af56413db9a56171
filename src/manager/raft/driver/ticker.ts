/**
 * Turns time into Raft's ticks. Most ticks only add to a counter, so the thread sleeps through them, and counts them
 * together when it wakes.
 */
import type { Clock, Timer } from '../../../shared/base/clock.ts'

export class Ticker {
  readonly #clock: Clock
  readonly #tickMs: number
  readonly #onTicks: (count: number) => void
  /** The time up to which the ticks are counted, on the monotonic clock. */
  #countedMs: number
  /** The rest of the current sleep. No more ticks than these are counted, however long the process was paused. */
  #ticksLeft = 0
  #timer: Timer | undefined
  #isStopped = false

  /** @param onTicks receives the number of ticks that have passed, and must lead to a call of `sleepFor` */
  constructor(clock: Clock, tickMs: number, onTicks: (count: number) => void) {
    this.#clock = clock
    this.#tickMs = tickMs
    this.#onTicks = onTicks
    this.#countedMs = clock.monotonicMs()
  }

  /** Replaces the current sleep. The new one ends `ticks` ticks after the last counted one. */
  sleepFor(ticks: number): void {
    if (this.#isStopped || ticks === this.#ticksLeft) return
    this.#ticksLeft = ticks
    this.#timer?.clear()
    const delayMs = this.#countedMs + ticks * this.#tickMs - this.#clock.monotonicMs()
    this.#timer = this.#clock.after(Math.max(0, Math.ceil(delayMs)), () => {
      this.#countedMs = this.#clock.monotonicMs()
      this.#count(this.#ticksLeft)
    })
  }

  /**
   * Counts the ticks that have passed in the current sleep. Call this before an input that restarts a timeout.
   * Otherwise the earlier ticks would count against that timeout.
   */
  catchUp(): void {
    const passed = Math.floor((this.#clock.monotonicMs() - this.#countedMs) / this.#tickMs)
    this.#countedMs += passed * this.#tickMs
    this.#count(Math.min(passed, this.#ticksLeft))
  }

  stop(): void {
    this.#isStopped = true
    this.#ticksLeft = 0
    this.#timer?.clear()
  }

  #count(ticks: number): void {
    if (ticks === 0) return
    this.#ticksLeft -= ticks
    this.#onTicks(ticks)
  }
}
