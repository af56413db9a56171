/**
 * Extra time for the failure detection while machines are overloaded. Pure: the time is passed in.
 *
 * Each wrong verdict replaces tasks and opens sessions, which adds load and causes the next one. So timeouts grow with
 * each delay that was no failure, and shrink again afterwards. Source: Dadgar et al., "Lifeguard: Local Health
 * Awareness for More Accurate Failure Detection", 2018.
 */

/** Beyond this delay, a node is useless even if it is alive. It also limits what lying nodes can achieve. */
export const MAX_ALLOWANCE_MS = 60_000
const HALF_LIFE_MS = 60_000
/** A smaller rest counts as none, so that a calm cluster has exactly its normal timeouts. */
const NEGLIGIBLE_MS = 100

export class DelayAllowance {
  #ms = 0
  #atMs = 0

  /** In whole milliseconds. */
  get(nowMs: number): number {
    const ms = this.#ms * 0.5 ** ((nowMs - this.#atMs) / HALF_LIFE_MS)
    return ms < NEGLIGIBLE_MS ? 0 : Math.round(ms)
  }

  raise(toMs: number, nowMs: number): void {
    if (toMs <= this.get(nowMs)) return
    this.#ms = Math.min(toMs, MAX_ALLOWANCE_MS)
    this.#atMs = nowMs
  }
}
