/** Caches the requirements and the candidate lists of service versions. Both can be computed again at any time. */
import type { Task } from '../../../proto/gen/objects.ts'
import { toRequirement, type Requirement } from '../placement/index.ts'
import { Candidates, type CandidateOptions } from './candidates.ts'
import type { NodeTable } from './node-table.ts'

/**
 * Limit of nodes in all candidate lists together, at about 40 bytes each. Large clusters still keep LISTS_KEPT lists.
 * The least recently used list is removed first. Without a list, each task needs a pass over the nodes.
 */
const CANDIDATES_LIMIT = 200_000
const LISTS_KEPT = 16
/** Limit of service versions whose requirements and candidates are kept. */
const VERSIONS_LIMIT = 10_000

export class CandidateLists {
  readonly #table: NodeTable
  readonly #requirements = new Map<string, Requirement>()
  readonly #lists = new Map<string, Candidates>()
  #candidateCount = 0

  constructor(table: NodeTable) {
    this.#table = table
  }

  requirementFor(key: string, task: Task): Requirement {
    const known = this.#requirements.get(key)
    if (known !== undefined) return known
    const requirement = toRequirement(task)
    this.#requirements.set(key, requirement)
    if (this.#requirements.size > VERSIONS_LIMIT) {
      const [oldest = ''] = this.#requirements.keys()
      this.#requirements.delete(oldest)
    }
    return requirement
  }

  /** Returns true unless the version is known not to use the network. */
  mayUseNetwork(key: string, networkId: string): boolean {
    return this.#requirements.get(key)?.networkIds.includes(networkId) ?? true
  }

  /** Returns the list with this key, which may be out of date or still empty. */
  open(key: string, createOptions: () => CandidateOptions): Candidates {
    const known = this.#lists.get(key)
    if (known === undefined) this.#makeRoom()
    else this.#lists.delete(key)
    const candidates = known ?? new Candidates(this.#table, createOptions())
    this.#lists.set(key, candidates)
    return candidates
  }

  catchUp(candidates: Candidates): void {
    const before = candidates.size
    candidates.catchUp()
    this.#candidateCount += candidates.size - before
  }

  forget(concerned: (key: string) => boolean): void {
    for (const [key, candidates] of this.#lists) if (concerned(key)) this.#remove(key, candidates)
  }

  #makeRoom(): void {
    const limit = Math.max(CANDIDATES_LIMIT, LISTS_KEPT * this.#table.size)
    for (const [key, candidates] of this.#lists) {
      if (this.#candidateCount < limit && this.#lists.size < VERSIONS_LIMIT) return
      this.#remove(key, candidates)
    }
  }

  #remove(key: string, candidates: Candidates): void {
    this.#lists.delete(key)
    this.#candidateCount -= candidates.size
  }
}
