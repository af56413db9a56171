/** Proposals, from the caller's request until they are applied. */
import type { Clock } from '../../../shared/base/clock.ts'
import type { Proposed } from '../core/index.ts'
import { lostLeadership, noQuorum, overloaded, proposalDropped } from './errors.ts'
import { MAX_PENDING_BYTES, MAX_PENDING_PROPOSALS, PROPOSAL_TIMEOUT_MS } from './options.ts'

export interface Proposal {
  readonly data: Uint8Array
  resolve(result: Proposed): void
  reject(error: Error): void
}

interface Appended {
  readonly term: number
  readonly proposal: Proposal
  readonly deadlineMs: number
}

export class Proposals {
  readonly #clock: Clock
  #queued: Proposal[] = []
  #queuedBytes = 0
  /** Proposals that are in the log, by index in ascending order. */
  readonly #appended = new Map<number, Appended>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  add(data: Uint8Array, signal?: AbortSignal): Promise<Proposed> {
    if (signal?.aborted === true) return Promise.reject(signal.reason as Error)
    if (
      this.#queuedBytes + data.length > MAX_PENDING_BYTES ||
      this.#queued.length + this.#appended.size >= MAX_PENDING_PROPOSALS
    ) {
      return Promise.reject(overloaded())
    }
    return new Promise((resolve, reject) => {
      const onAbort = (): void => reject(signal?.reason as Error)
      signal?.addEventListener('abort', onAbort, { once: true })
      const settled = (): void => signal?.removeEventListener('abort', onAbort)
      this.#queued.push({
        data,
        resolve: (result) => {
          settled()
          resolve(result)
        },
        reject: (error) => {
          settled()
          reject(error)
        },
      })
      this.#queuedBytes += data.length
    })
  }

  takeQueued(): readonly Proposal[] {
    this.#queuedBytes = 0
    return this.#queued.splice(0)
  }

  /** Records that `proposals` were appended to the log, starting at `first`. */
  appended(first: Proposed, proposals: readonly Proposal[]): void {
    const deadlineMs = this.#clock.monotonicMs() + PROPOSAL_TIMEOUT_MS
    proposals.forEach((proposal, at) =>
      this.#appended.set(first.index + at, { term: first.term, proposal, deadlineMs }),
    )
  }

  /** Settles the proposal at `index` after its entry was delivered to the state machine. */
  delivered(index: number, term: number): void {
    const found = this.#appended.get(index)
    if (found === undefined) return
    this.#appended.delete(index)
    if (found.term === term) found.proposal.resolve({ index, term })
    else found.proposal.reject(proposalDropped('a new leader overwrote its log entry'))
  }

  /**
   * Rejects the proposals after index `committed` when leadership ends: the next leader may or may not commit them.
   * Earlier ones will be delivered.
   */
  lost(committed: number): void {
    for (const [index, { proposal }] of this.#appended) {
      if (index <= committed) continue
      this.#appended.delete(index)
      proposal.reject(lostLeadership())
    }
  }

  expire(): void {
    if (this.#appended.size === 0) return
    const now = this.#clock.monotonicMs()
    for (const [index, { deadlineMs, proposal }] of this.#appended) {
      if (deadlineMs > now) return
      this.#appended.delete(index)
      proposal.reject(noQuorum('the change may or may not take effect'))
    }
  }

  failAll(error: Error): void {
    for (const proposal of this.takeQueued()) proposal.reject(error)
    for (const { proposal } of this.#appended.values()) proposal.reject(error)
    this.#appended.clear()
  }
}
