/**
 * Linearizable reads, each confirmed by a round of heartbeats (thesis 6.4). Leases are not used, because a paused
 * leader does not notice that its lease has expired. A request records the commit index and waits until a majority has
 * responded to a heartbeat that was sent later. Rounds are numbered, and a response to one round also confirms all
 * earlier ones.
 */
export interface ReadRequest {
  /** The member that asked: the leader itself, or a follower that forwarded a request. */
  readonly from: number
  readonly context: number
}

interface Round extends ReadRequest {
  readonly number: number
  readonly index: number
}

/** Limit of waiting requests. Further requests get index 0, and the caller retries. */
const MAX_WAITING_READS = 4096

export class ReadRounds {
  #number = 0
  #waiting: Round[] = []
  readonly #lastRounds = new Map<number, number>()
  /**
   * Requests received before the leader committed an entry of its term. Until then its commit index may be out of date.
   */
  #deferred: ReadRequest[] = []

  get lastRound(): number {
    return this.#number
  }

  get isFull(): boolean {
    return this.#waiting.length + this.#deferred.length >= MAX_WAITING_READS
  }

  open(request: ReadRequest, index: number): void {
    this.#number += 1
    this.#waiting.push({ ...request, number: this.#number, index })
  }

  defer(request: ReadRequest): void {
    this.#deferred.push(request)
  }

  takeDeferred(): readonly ReadRequest[] {
    return this.#deferred.splice(0)
  }

  /** Records a response. Returns the requests whose round a quorum has now confirmed. */
  recordResponse(
    from: number,
    round: number,
    isQuorum: (hasResponded: (raftId: number) => boolean) => boolean,
  ): readonly Round[] {
    if (round > (this.#lastRounds.get(from) ?? 0)) this.#lastRounds.set(from, round)
    return this.confirmed(isQuorum)
  }

  confirmed(isQuorum: (hasResponded: (raftId: number) => boolean) => boolean): readonly Round[] {
    let count = 0
    for (const round of this.#waiting) {
      if (!isQuorum((raftId) => (this.#lastRounds.get(raftId) ?? 0) >= round.number)) break
      count += 1
    }
    return this.#waiting.splice(0, count)
  }

  /** Returns and forgets all waiting requests, when leadership ends. The caller responds to them with index 0. */
  abandon(): readonly ReadRequest[] {
    const all = [...this.#waiting, ...this.#deferred]
    this.#waiting = []
    this.#deferred = []
    this.#lastRounds.clear()
    return all
  }
}
