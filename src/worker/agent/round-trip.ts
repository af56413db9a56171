/** Estimates the round trip to the manager from the responses to heartbeats. Pure. */

/** The estimate is the shortest of this many round trips, so that a busy machine does not look like a distant one. */
const SAMPLES = 20
/** The first heartbeats wait for the connection, so a few samples say nothing. */
const MIN_SAMPLES = 10
/** Shorter round trips count as 0: a LAN keeps the shortest timeouts. */
const LAN_MS = 15
/** A new estimate replaces the old one only if they differ by this factor, because the managers store each change. */
const NOTABLE_FACTOR = 1.5

export class RoundTrip {
  #samples: readonly number[] = []
  #estimateMs = 0

  /** In whole milliseconds. */
  get ms(): number {
    return this.#estimateMs
  }

  add(sampleMs: number): void {
    this.#samples = [...this.#samples, sampleMs].slice(-SAMPLES)
    if (this.#samples.length < MIN_SAMPLES) return
    const shortest = Math.round(Math.min(...this.#samples))
    const low = Math.min(shortest, this.#estimateMs)
    const high = Math.max(shortest, this.#estimateMs)
    if (high > low * NOTABLE_FACTOR) this.#estimateMs = shortest < LAN_MS ? 0 : shortest
  }
}
