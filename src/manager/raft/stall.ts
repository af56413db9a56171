/**
 * Measures for how long a Raft node has made no progress. Pure: the time is passed in.
 *
 * A node makes no progress while its thread does not run, for example because the disk does not respond. The same
 * holds while committed entries are not applied, for example during a long restore. In both cases the manager's copy of
 * the store becomes out of date, although the manager itself is running.
 */

export interface NodeProgress {
  /** A counter that the thread raises regularly. */
  readonly pulses: number
  readonly commitIndex: number
  readonly appliedIndex: number
}

/** A longer time between two checks may be a pause of the whole process, which is no stall of the node. */
const LONGEST_STEP_MS = 1_000

export class StallWatch {
  #last: (NodeProgress & { readonly atMs: number }) | undefined
  #silentMs = 0
  #behindMs = 0

  /** Returns the length of the stall, as far as the calls have observed it; 0 if there is none. */
  check(progress: NodeProgress, nowMs: number): number {
    const last = this.#last
    this.#last = { ...progress, atMs: nowMs }
    if (last === undefined) return 0
    const stepMs = Math.min(nowMs - last.atMs, LONGEST_STEP_MS)
    const isBehind = last.commitIndex > progress.appliedIndex && last.appliedIndex === progress.appliedIndex
    this.#silentMs = progress.pulses === last.pulses ? this.#silentMs + stepMs : 0
    this.#behindMs = isBehind ? this.#behindMs + stepMs : 0
    return Math.max(this.#silentMs, this.#behindMs)
  }
}
