/** A clock that only the test advances. */
import type { Clock, Timer } from '../../src/shared/base/clock.ts'

interface Alarm {
  readonly dueMs: number
  readonly order: number
  action(): void
}

export class ManualClock implements Clock {
  #nowMs: number
  #order = 0
  #alarms: Alarm[] = []
  /** Offset of the wall clock from the monotonic clock. Change it to simulate setting the clock. */
  aheadMs = 0

  constructor(startMs = 1_000_000) {
    this.#nowMs = startMs
  }

  wallMs(): number {
    return this.#nowMs + this.aheadMs
  }

  monotonicMs(): number {
    return this.#nowMs
  }

  after(delayMs: number, action: () => void): Timer {
    const alarm: Alarm = { dueMs: this.#nowMs + Math.max(0, delayMs), order: this.#order, action }
    this.#order += 1
    this.#alarms.push(alarm)
    return {
      clear: () => {
        this.#alarms = this.#alarms.filter((other) => other !== alarm)
      },
    }
  }

  every(periodMs: number, action: () => void): Timer {
    let timer: Timer
    const tick = (): void => {
      timer = this.after(periodMs, tick)
      action()
    }
    timer = this.after(periodMs, tick)
    return { clear: () => timer.clear() }
  }

  /** Number of timers that are set. */
  get pending(): number {
    return this.#alarms.length
  }

  /** Advances the time, fires due timers in order, and lets promises settle after each. */
  async advance(byMs: number): Promise<void> {
    const untilMs = this.#nowMs + byMs
    await settle()
    for (;;) {
      const next = this.#nextUntil(untilMs)
      if (next === undefined) break
      this.#alarms = this.#alarms.filter((alarm) => alarm !== next)
      this.#nowMs = Math.max(this.#nowMs, next.dueMs)
      next.action()
      await settle()
    }
    this.#nowMs = Math.max(this.#nowMs, untilMs)
    await settle()
  }

  /** Simulates a stalled process: time passes, but timers fire only at the next `advance`. */
  stall(forMs: number): void {
    this.#nowMs += forMs
  }

  #nextUntil(untilMs: number): Alarm | undefined {
    return this.#alarms
      .filter(({ dueMs }) => dueMs <= untilMs)
      .sort((left, right) => left.dueMs - right.dueMs || left.order - right.order)[0]
  }
}

/** Lets all pending promises settle. */
export function settle(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}
