/** Notices that a node has been without a leader for longer than an election takes. */
import type { Clock, Timer } from '../../shared/base/clock.ts'

/** During an election, the HTTP proxy must keep holding the requests for a task that is not serving. */
const ELECTION_MS = 10_000

export class LeaderAbsence {
  readonly #clock: Clock
  readonly #onChange: () => void
  #timer: Timer | undefined
  #isLasting = false

  /** @param onChange called when `isLasting` has changed */
  constructor(clock: Clock, onChange: () => void) {
    this.#clock = clock
    this.#onChange = onChange
  }

  get isLasting(): boolean {
    return this.#isLasting
  }

  setHasLeader(hasLeader: boolean): void {
    if (hasLeader) {
      this.stop()
      this.#setLasting(false)
    } else this.#timer ??= this.#clock.after(ELECTION_MS, () => this.#setLasting(true))
  }

  stop(): void {
    this.#timer?.clear()
    this.#timer = undefined
  }

  #setLasting(isLasting: boolean): void {
    if (isLasting === this.#isLasting) return
    this.#isLasting = isLasting
    this.#onChange()
  }
}
