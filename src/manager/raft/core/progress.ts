/**
 * The leader's record of one follower's log, and how fast it may send (as etcd's progress tracker).
 *
 * - probe: the follower's position is a guess. One append is sent at a time, and the next one after a response or a
 *   heartbeat response.
 * - replicate: appends are sent without waiting for responses, up to `maxInflight`.
 * - snapshot: the log no longer holds the entries that the follower needs. Nothing is sent until the snapshot has
 *   arrived.
 */

export type ProgressState = 'probe' | 'replicate' | 'snapshot'

export class Progress {
  /** Last index known to be durable on the follower. */
  match = 0
  /** Index of the next entry to send. */
  next: number
  state: ProgressState = 'probe'
  /** In state probe: an append is waiting for its response. */
  probeSent = false
  /** In state snapshot: index of the snapshot being sent. */
  pendingSnapshot = 0
  /** Commit index of the last append. That append may have been lost, so heartbeats repeat the commit index. */
  commitSent = 0
  /** The follower responded since the last quorum check. */
  recentlyActive = false
  /** Number of heartbeats since its last response. */
  missedHeartbeats = 0
  /** Last index of each append in flight, in the order of sending. At most `maxInflight`. */
  readonly inflight: number[] = []

  constructor(next: number) {
    this.next = next
  }

  becomeProbe(): void {
    this.next = this.state === 'snapshot' ? Math.max(this.match, this.pendingSnapshot) + 1 : this.match + 1
    this.#reset('probe')
  }

  becomeReplicate(): void {
    this.next = this.match + 1
    this.#reset('replicate')
  }

  becomeSnapshot(index: number): void {
    this.#reset('snapshot')
    this.pendingSnapshot = index
  }

  #reset(state: ProgressState): void {
    this.state = state
    this.probeSent = false
    this.pendingSnapshot = 0
    this.inflight.length = 0
  }

  /** Records an acknowledgement. Returns false if it contains nothing new. */
  acknowledge(index: number): boolean {
    while (this.inflight.length > 0 && (this.inflight[0] ?? 0) <= index) this.inflight.shift()
    if (index <= this.match) return false
    this.match = index
    this.next = Math.max(this.next, index + 1)
    this.probeSent = false
    return true
  }

  /**
   * Records that the follower refused the append after index `refused`. Returns false if the response is old or
   * contains nothing new. So a follower that keeps refusing entries it once acknowledged is asked again only with each
   * heartbeat.
   */
  refuse(refused: number, hint: number): boolean {
    if (this.state === 'replicate') {
      if (refused <= this.match) return false
      this.next = this.match + 1
      return true
    }
    if (this.next - 1 !== refused) return false
    const next = Math.max(Math.min(refused, hint + 1), this.match + 1)
    if (next === this.next) return false
    this.next = next
    this.probeSent = false
    return true
  }

  /** Returns true while nothing may be sent. */
  isPaused(maxInflight: number): boolean {
    if (this.state === 'probe') return this.probeSent
    if (this.state === 'replicate') return this.inflight.length >= maxInflight
    return true
  }

  /** Records that `count` entries were sent, the last one at index `last`. */
  sent(count: number, last: number): void {
    if (this.state === 'replicate') {
      if (count > 0) {
        this.next = last + 1
        this.inflight.push(last)
      }
    } else if (this.state === 'probe') {
      this.probeSent = true
    }
  }
}
