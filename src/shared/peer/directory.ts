/** Finds nodes by their id: in the agent's assignments, or else by asking a manager. */
import { sleep, type Clock } from '../base/clock.ts'
import { messageOf, unavailable } from '../base/errors.ts'
import type { NodeContact } from './contract.ts'

/** How long a manager's response is used. A removed node can keep its access for this long. */
const FRESH_MS = 5_000
/** After this time without a response, the last one is used, so that nodes keep working without their managers. */
const STALE_AFTER_MS = 1_000
/** Longer than the election of a leader. */
const LOOKUP_TIMEOUT_MS = 8_000
/** Beyond this number of responses, the oldest is forgotten. */
const MAX_RESPONSES = 16_384

export interface DirectoryComponents {
  readonly clock: Clock
  assigned(nodeId: string): NodeContact | undefined
  lookUp(nodeId: string, signal: AbortSignal): Promise<NodeContact | undefined>
}

export class Directory {
  readonly #components: DirectoryComponents
  readonly #responses = new Map<string, { readonly member: NodeContact | undefined; readonly atMs: number }>()
  readonly #lookups = new Map<string, Promise<NodeContact | undefined>>()

  constructor(components: DirectoryComponents) {
    this.#components = components
  }

  /**
   * Returns undefined if the node is not in the cluster.
   *
   * @throws unavailable `unknown-node` if no manager responds and none has responded before
   */
  async find(nodeId: string): Promise<NodeContact | undefined> {
    const { clock } = this.#components
    const assigned = this.#components.assigned(nodeId)
    if (assigned !== undefined && assigned.peerAddress !== '') return assigned
    const last = this.#responses.get(nodeId)
    if (last !== undefined && clock.monotonicMs() - last.atMs < FRESH_MS) return last.member
    const lookup = this.#lookups.get(nodeId) ?? this.#lookUp(nodeId)
    if (last === undefined && assigned === undefined) return lookup
    const stale = last?.member ?? assigned
    // eslint-disable-next-line essaim/no-discarded-errors -- the last response stands in
    return Promise.race([lookup.catch(() => stale), sleep(clock, STALE_AFTER_MS).then(() => stale)])
  }

  #lookUp(nodeId: string): Promise<NodeContact | undefined> {
    const lookup = this.#components
      .lookUp(nodeId, AbortSignal.timeout(LOOKUP_TIMEOUT_MS))
      .then(
        (member) => this.#remember(nodeId, member),
        (error: unknown) => {
          throw unavailable('unknown-node', `cannot ask a manager about node ${nodeId}: ${messageOf(error)}`)
        },
      )
      .finally(() => this.#lookups.delete(nodeId))
    this.#lookups.set(nodeId, lookup)
    return lookup
  }

  #remember(nodeId: string, member: NodeContact | undefined): NodeContact | undefined {
    this.#responses.delete(nodeId)
    this.#responses.set(nodeId, { member, atMs: this.#components.clock.monotonicMs() })
    const [oldest] = this.#responses.keys()
    if (this.#responses.size > MAX_RESPONSES && oldest !== undefined) this.#responses.delete(oldest)
    return member
  }
}
