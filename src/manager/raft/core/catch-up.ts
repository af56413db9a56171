/**
 * Recovery of a member that may have lost entries that it had acknowledged. Either it removed an incomplete write from
 * the end of its log, or a heartbeat shows that it runs on an old copy of its disk. Until it has the entries again, its
 * votes are weak (quorum.ts), and the leader must reset its record of this member's log.
 *
 * The member refuses the leader's next append, and sets `context` to 1 in its response. The leader resets its progress
 * and responds with an append whose context is the leader's last index. Every entry that this member acknowledged and
 * that is still needed is at or below that index. The member has recovered when its log is durable up to that index,
 * under the same leader.
 */
export class CatchUp {
  #needed: boolean
  #term = 0
  #target = 0

  constructor(needed: boolean) {
    this.#needed = needed
  }

  get needed(): boolean {
    return this.#needed
  }

  /** Starts the recovery, unless it is in progress. */
  begin(): void {
    if (this.#needed) return
    this.#needed = true
    this.#target = 0
  }

  /** Sets the index that the leader of `term` asks this member to reach. */
  setTarget(term: number, target: number): void {
    this.#term = term
    this.#target = target
  }

  hasTarget(term: number): boolean {
    return this.#target > 0 && this.#term === term
  }

  /** Call when the log agrees with the leader of `term` up to `agreedTo`. */
  noteAgreed(term: number, agreedTo: number): void {
    if (this.#needed && this.hasTarget(term) && agreedTo >= this.#target) this.#needed = false
  }

  /** Ends the recovery without a leader. Only for the single voter: no other member has more entries. */
  endWithoutLeader(): void {
    this.#needed = false
  }
}
