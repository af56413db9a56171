/** Chooses the next manager and the pause before it. Pure, except for the given source of randomness. */
import type { ManagerAddress } from '../../../proto/gen/dispatcher.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import type { Random } from '../../shared/base/random.ts'

/**
 * Pause after every manager was tried once. It doubles up to the maximum. After an outage, the leader waits 15 s for
 * this node. That must cover the longest pause, and one attempt with a manager that is still away.
 */
const ROUND_BACKOFF: BackoffSchedule = { firstMs: 100, maxMs: 4_000 }
const RESPONSE_TIMEOUT: BackoffSchedule = { firstMs: 1_000, maxMs: 8_000 }

export class ManagerPicker {
  readonly #random: Random
  #managers: readonly ManagerAddress[]
  /** Addresses tried since a manager last responded. */
  readonly #tried = new Set<string>()
  #rounds = 0

  constructor(random: Random, managers: readonly ManagerAddress[]) {
    this.#random = random
    this.#managers = managers
  }

  /** Timeout for a manager to respond. It becomes longer after rounds without a response, as on a busy machine. */
  get timeoutMs(): number {
    return computeBackoffMs(RESPONSE_TIMEOUT, this.#rounds + 1)
  }

  get managers(): readonly ManagerAddress[] {
    return this.#managers
  }

  /** Replaces the list. Ignores an empty list: it cannot be right, because a manager has sent it. */
  replace(managers: readonly ManagerAddress[]): void {
    if (managers.length > 0) this.#managers = managers
  }

  /**
   * Returns a random manager that was not tried yet, and the pause before it. There is no pause within a round, so that
   * a working manager is found quickly.
   */
  next(): { readonly manager: ManagerAddress; readonly pauseMs: number } | undefined {
    if (this.#managers.length === 0) return undefined
    let fresh = this.#managers.filter((manager) => !this.#tried.has(manager.address))
    let pauseMs = 0
    if (fresh.length === 0) {
      const limitMs = computeBackoffMs(ROUND_BACKOFF, this.#rounds + 1)
      pauseMs = limitMs / 2 + this.#random.below(limitMs / 2 + 1)
      this.#rounds += 1
      this.#tried.clear()
      fresh = [...this.#managers]
    }
    const manager = fresh[this.#random.below(fresh.length)]
    if (manager === undefined) return undefined
    this.#tried.add(manager.address)
    return { manager, pauseMs }
  }

  /** Starts a new round after a response. This manager is tried last in it. */
  recordResponse(address: string): void {
    this.#tried.clear()
    this.#tried.add(address)
    this.#rounds = 0
  }

  /** Returns the other managers in random order. */
  others(address: string): readonly ManagerAddress[] {
    const rest = this.#managers.filter((manager) => manager.address !== address)
    for (let at = rest.length - 1; at > 0; at -= 1) {
      const other = this.#random.below(at + 1)
      const a = rest[at]
      const b = rest[other]
      if (a !== undefined && b !== undefined) {
        rest[at] = b
        rest[other] = a
      }
    }
    return rest
  }
}
