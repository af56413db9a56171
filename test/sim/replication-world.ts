/**
 * The surroundings of the replication protocol in the simulator: machines, their clocks and the network.
 *
 * Everything here runs on callbacks, without promises, so that a seed takes only milliseconds.
 */
import type { Random } from '../../src/shared/base/random.ts'
import { SimClock } from './clock.ts'

/** Clocks run up to this much too fast or too slow. Real ones are a thousand times better. */
export const CLOCK_ERROR = 0.05

/** A process, which can be stopped (SIGSTOP) and killed. */
export class SimProcess {
  readonly machine: SimMachine
  isAlive = true
  /** What arrives while the process is stopped. */
  #backlog: (() => void)[] | undefined

  constructor(machine: SimMachine) {
    this.machine = machine
  }

  run(action: () => void): void {
    if (!this.isAlive) return
    if (this.#backlog) this.#backlog.push(action)
    else action()
  }

  /** @param delayMs on the machine's clock */
  after(delayMs: number, action: () => void): void {
    this.machine.world.clock.after(delayMs / this.machine.rate, () => this.run(action))
  }

  get isRunning(): boolean {
    return this.isAlive && this.#backlog === undefined
  }

  stop(forMs: number): void {
    if (this.#backlog) return
    const backlog: (() => void)[] = (this.#backlog = [])
    this.machine.world.clock.after(forMs, () => {
      this.#backlog = undefined
      // An event loop takes sockets and timers in no particular order.
      for (const action of backlog) this.after(this.machine.world.random.below(20), action)
    })
  }
}

export class SimMachine {
  readonly world: SimWorld
  readonly id: string
  readonly rate: number
  isOn = true
  /** How wrong the wall clock is. */
  wallErrorMs = 0
  readonly #originMs: number

  constructor(world: SimWorld, id: string) {
    this.world = world
    this.id = id
    this.rate = 1 + CLOCK_ERROR * (world.random.below(3) - 1)
    this.#originMs = world.random.below(1_000_000)
  }

  monotonicMs(): number {
    return this.#originMs + this.world.nowMs * this.rate
  }

  wallMs(): number {
    return this.monotonicMs() + this.wallErrorMs
  }

  /** The time that the product passes to the protocol. */
  protocolMs(): number {
    return this.monotonicMs()
  }
}

export class SimWorld {
  readonly clock = new SimClock()
  readonly random: Random
  readonly covered: Record<string, number> = {}
  readonly violations: string[] = []
  /** Percentage of messages and disk writes that take many seconds. */
  slowPercent = 0
  /** The directions in which the network is cut, as `from>to`. */
  readonly cuts = new Set<string>()

  constructor(random: Random) {
    this.random = random
  }

  get nowMs(): number {
    return this.clock.monotonicMs()
  }

  count(name: string): void {
    this.covered[name] = (this.covered[name] ?? 0) + 1
  }

  check(holds: boolean, describe: () => string): void {
    if (!holds) this.violations.push(`at ${(this.nowMs / 1_000).toFixed(1)} s: ${describe()}`)
  }

  chance(percent: number): boolean {
    return this.random.below(100) < percent
  }

  pick<T>(items: readonly T[]): T {
    return items[this.random.below(items.length)]!
  }

  delayMs(): number {
    return this.chance(this.slowPercent) ? this.random.below(40_000) : 1 + this.random.below(30)
  }

  reaches(from: SimMachine, to: SimMachine): boolean {
    return from.isOn && to.isOn && (this.cuts.size === 0 || !this.cuts.has(`${from.id}>${to.id}`))
  }

  /** Delivers a message, unless the network is cut when it leaves. Messages may overtake each other. */
  send(from: SimProcess, to: SimProcess | undefined, deliver: () => void, extraMs = 0): void {
    if (to && this.reaches(from.machine, to.machine)) this.clock.after(this.delayMs() + extraMs, () => to.run(deliver))
  }
}
