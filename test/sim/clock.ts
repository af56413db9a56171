/** A simulated clock. Events run in the order of their time, and then of their creation. */
import type { Clock, Timer } from '../../src/shared/base/clock.ts'

interface Event {
  readonly atMs: number
  readonly order: number
  action: (() => void) | undefined
}

export class SimClock implements Clock {
  /** How far somebody has set the time of day forward. */
  shiftMs = 0
  readonly #settle: () => Promise<void>
  #nowMs = 0
  #order = 0
  #watcher: (() => void) | undefined
  /** A binary heap, the earliest event first. */
  readonly #heap: Event[] = []

  /** Set `quick` if the simulated code waits only for promises, and never for I/O or cryptography. */
  constructor(options: { readonly quick?: boolean } = {}) {
    this.#settle = options.quick === true ? settlePromises : turn
  }

  wallMs(): number {
    return 1_700_000_000_000 + this.#nowMs + this.shiftMs
  }

  monotonicMs(): number {
    return this.#nowMs
  }

  after(delayMs: number, action: () => void): Timer {
    const event: Event = { atMs: this.#nowMs + Math.max(0, delayMs), order: this.#order, action }
    this.#order += 1
    this.#push(event)
    return {
      clear: () => {
        event.action = undefined
      },
    }
  }

  every(periodMs: number, action: () => void): Timer {
    let current: Timer
    const again = (): void => {
      current = this.after(periodMs, again)
      action()
    }
    current = this.after(periodMs, again)
    return { clear: () => current.clear() }
  }

  /** Returns a view of this clock that runs `rate` times as fast. Its timers stop when `isAlive` returns false. */
  skewed(rate: number, isAlive: () => boolean): Clock {
    const guarded = (action: () => void) => (): void => {
      if (isAlive()) action()
    }
    const every = (periodMs: number, action: () => void): Timer => {
      const timer = this.every(periodMs, () => {
        if (isAlive()) action()
        else timer.clear()
      })
      return timer
    }
    return {
      wallMs: () => this.wallMs(),
      monotonicMs: () => this.#nowMs * rate,
      after: (delayMs, action) => this.after(delayMs / rate, guarded(action)),
      every: (periodMs, action) => every(periodMs / rate, action),
    }
  }

  /** Runs the next event, if it is due by `untilMs`. */
  step(untilMs: number): boolean {
    for (let next = this.#heap[0]; next !== undefined && next.atMs <= untilMs; next = this.#heap[0]) {
      this.#pop()
      this.#nowMs = Math.max(this.#nowMs, next.atMs)
      const { action } = next
      // A cleared timer has no consequences to wait for.
      if (action === undefined) continue
      next.action = undefined
      action()
      return true
    }
    return false
  }

  /** Calls the function after every event, when all its immediate consequences have run. */
  watch(look: () => void): void {
    this.#watcher = look
  }

  /** Runs everything due within `durationMs`, letting promises settle after each event. */
  async run(durationMs: number): Promise<void> {
    const untilMs = this.#nowMs + durationMs
    await this.#settle()
    while (this.step(untilMs)) {
      await this.#settle()
      this.#watcher?.()
    }
    this.#nowMs = untilMs
  }

  /** Runs until `holds` returns true. Returns false after `limitMs`. */
  async runUntil(holds: () => boolean, limitMs: number): Promise<boolean> {
    const untilMs = this.#nowMs + limitMs
    await this.#settle()
    while (!holds()) {
      if (!this.step(untilMs)) return holds()
      await this.#settle()
      this.#watcher?.()
    }
    return true
  }

  #push(event: Event): void {
    const heap = this.#heap
    heap.push(event)
    let at = heap.length - 1
    while (at > 0) {
      const parent = (at - 1) >> 1
      const above = heap[parent]
      if (above === undefined || isBefore(above, event)) break
      heap[at] = above
      at = parent
    }
    heap[at] = event
  }

  #pop(): void {
    const heap = this.#heap
    const last = heap.pop()
    if (last === undefined || heap.length === 0) return
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      const left = heap[child]
      if (left === undefined) break
      const right = heap[child + 1]
      if (right !== undefined && isBefore(right, left)) child += 1
      const least = heap[child]
      if (least === undefined || isBefore(last, least)) break
      heap[at] = least
      at = child
    }
    heap[at] = last
  }
}

function isBefore(a: Event, b: Event): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order)
}

/** Runs one turn of the event loop, including all pending promises. */
function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve))
}

/** Runs all pending promises. Node empties the microtask queue before it runs the next tick. */
function settlePromises(): Promise<void> {
  return new Promise((resolve) => process.nextTick(resolve))
}
