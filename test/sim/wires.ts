/**
 * Simulated connections for sessions, relays and calls. Like TCP with keepalive, they deliver in order and without loss
 * until they break. Raft has its own network, which loses and reorders messages (kit/memory-network.ts).
 */
import type { Clock } from '../../src/shared/base/clock.ts'
import type { EssaimError } from '../../src/shared/base/errors.ts'
import type { Channel } from '../../src/manager/dispatcher/index.ts'
import { Stoppable } from './pause.ts'

/** A machine that runs one process. */
export class Place {
  readonly name: string
  readonly machine = new Stoppable()
  /** Incremented at each start of the process. */
  life = 0
  isUp = false
  hasPower = true

  constructor(name: string) {
    this.name = name
  }

  /** Returns true while the process with this number runs. */
  lives(life: number): boolean {
    return this.isUp && this.life === life
  }
}

/** Returns the latency between two machines in milliseconds, or undefined while the link is cut. */
export type Passage = (from: string, to: string) => number | undefined

/** Time until an unacknowledged segment is sent again, and time until the connection is abandoned. */
const RETRANSMIT_MS = 150
const BREAKS_AFTER_MS = 5_000

export class Wires {
  readonly clock: Clock
  readonly passage: Passage
  readonly #wires = new Set<Wire>()

  constructor(clock: Clock, passage: Passage) {
    this.clock = clock
    this.passage = passage
    clock.every(BREAKS_AFTER_MS, () => {
      for (const wire of [...this.#wires]) wire.keepAlive()
    })
  }

  /** Opens a connection. `accept` gets the remote end. If the connection fails, the local end is reset. */
  open<In, Out>(from: Place, to: Place, accept: (far: SimChannel<Out, In>) => void): SimChannel<In, Out> {
    const wire: Wire = new Wire(this, from, to, () => this.#wires.delete(wire))
    this.#wires.add(wire)
    wire.near.transmit(() => {
      wire.accepted()
      accept(wire.far as unknown as SimChannel<Out, In>)
    })
    return wire.near as unknown as SimChannel<In, Out>
  }

  /** Call this when a process exits. A running kernel resets its connections; a machine without power sends nothing. */
  ended(place: Place): void {
    for (const wire of [...this.#wires]) wire.ended(place)
  }
}

class Wire {
  readonly wires: Wires
  readonly near: SimChannel<unknown, unknown>
  readonly far: SimChannel<unknown, unknown>
  readonly #forget: () => void
  #strikes = 0

  constructor(wires: Wires, from: Place, to: Place, forget: () => void) {
    this.wires = wires
    this.#forget = forget
    this.near = new SimChannel(this, from, to.name)
    this.far = new SimChannel(this, to, from.name)
    this.near.other = this.far
    this.far.other = this.near
  }

  accepted(): void {
    this.far.life = this.far.place.life
  }

  keepAlive(): void {
    const { passage } = this.wires
    const a = this.near.place
    const b = this.far.place
    const stands =
      a.hasPower && b.hasPower && passage(a.name, b.name) !== undefined && passage(b.name, a.name) !== undefined
    this.#strikes = stands ? 0 : this.#strikes + 1
    if (this.#strikes > 1) this.reset()
  }

  ended(place: Place): void {
    for (const end of [this.near, this.far]) {
      if (end.place !== place || !place.hasPower) continue
      const delayMs = this.wires.passage(place.name, end.other.place.name)
      if (delayMs !== undefined) this.wires.clock.after(delayMs, () => this.reset())
    }
  }

  reset(): void {
    this.#forget()
    this.near.reset()
    this.far.reset()
  }

  finished(): void {
    if (this.near.isClosed && this.far.isClosed) this.#forget()
  }
}

/** One end of a connection. It sends ordered batches. */
export class SimChannel<In, Out> implements Channel<In, Out> {
  readonly place: Place
  readonly peerAddress: string
  life: number
  other!: SimChannel<Out, In>
  isClosed = false
  /** The error with which the other side closed. */
  error: EssaimError | undefined
  readonly #wire: Wire
  #queue: (() => void)[] = []
  #underWay = false
  #blockedSinceMs: number | undefined
  #early: In[] = []
  #onFrame: ((frame: In) => void) | undefined
  #onClosed: ((reason: 'ended' | 'reset') => void) | undefined

  constructor(wire: Wire, place: Place, peer: string) {
    this.#wire = wire
    this.place = place
    this.life = place.life
    this.peerAddress = `${peer}:1`
  }

  get writable(): boolean {
    return !this.isClosed
  }

  /** Callers pass it on without its object. */
  readonly send = (frame: Out): void => {
    if (!this.isClosed && this.place.lives(this.life)) this.transmit(() => this.other.#receive(frame))
  }

  onFrame(listener: (frame: In) => void): void {
    this.#onFrame = listener
    for (const frame of this.#early.splice(0)) listener(frame)
  }

  onDrain(): void {
    // The buffer is never full.
  }

  onClosed(listener: (reason: 'ended' | 'reset') => void): void {
    this.#onClosed = listener
  }

  close(error?: EssaimError): void {
    if (this.isClosed) return
    if (this.place.lives(this.life)) this.transmit(() => this.other.#finish('ended', error))
    this.#finish('ended', undefined)
  }

  reset(): void {
    if (this.place.lives(this.life)) this.place.machine.run(() => this.#finish('reset', undefined))
    else this.isClosed = true
  }

  #receive(frame: In): void {
    if (this.isClosed) return
    if (this.#onFrame === undefined) this.#early.push(frame)
    else this.#onFrame(frame)
  }

  #finish(reason: 'ended' | 'reset', error: EssaimError | undefined): void {
    if (this.isClosed) return
    this.isClosed = true
    this.error = error
    this.#wire.finished()
    this.#onClosed?.(reason)
  }

  /** Runs `arrive` on the other machine after the link's latency. */
  transmit(arrive: () => void): void {
    this.#queue.push(arrive)
    if (!this.#underWay) this.#go()
  }

  #go(): void {
    this.#underWay = true
    const { clock, passage } = this.#wire.wires
    const target = this.other.place
    const delayMs = target.hasPower ? passage(this.place.name, target.name) : undefined
    const count = this.#queue.length
    clock.after(delayMs ?? RETRANSMIT_MS, () => {
      const stands = delayMs !== undefined && target.hasPower && passage(this.place.name, target.name) !== undefined
      if (stands) this.#arrived(count)
      else this.#blocked()
    })
  }

  #blocked(): void {
    const nowMs = this.#wire.wires.clock.monotonicMs()
    this.#blockedSinceMs ??= nowMs
    if (nowMs - this.#blockedSinceMs > BREAKS_AFTER_MS) this.#wire.reset()
    else this.#go()
  }

  #arrived(count: number): void {
    this.#blockedSinceMs = undefined
    this.#underWay = false
    const items = this.#queue.splice(0, count)
    const { other } = this
    if (!other.place.lives(other.life)) this.#wire.reset()
    else for (const arrive of items) other.place.machine.run(arrive)
    if (this.#queue.length > 0) this.#go()
  }
}
