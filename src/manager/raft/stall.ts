/**
 * Measures for how long a Raft node has made no progress. Pure.
 *
 * A node makes no progress while its thread sends no messages, for example because the disk does not respond. The same
 * holds while committed entries are not applied, for example during a long restore. In both cases the manager's copy of
 * the store becomes out of date, although the manager itself is running.
 */
export class StallWatch {
  #silentMs = 0
  #behindMs = 0
  #applied = -1

  /** Notes a message from the thread. */
  heard(): void {
    this.#silentMs = 0
  }

  /** Counts `tickMs`, however late the tick is: a pause of the caller is not a pause of the node. */
  tick(tickMs: number, commitIndex: number, appliedIndex: number): void {
    this.#silentMs += tickMs
    this.#behindMs = commitIndex > appliedIndex && appliedIndex === this.#applied ? this.#behindMs + tickMs : 0
    this.#applied = appliedIndex
  }

  get stalledMs(): number {
    return Math.max(this.#silentMs, this.#behindMs)
  }
}
