/** Chooses the next manager and the pause before it. Pure, except for the given source of randomness. */
import type { ManagerAddress } from '../../../proto/gen/dispatcher.ts'
import type { Random } from '../../shared/base/random.ts'

/**
 * Pause after every manager was tried once. It doubles up to the maximum. After an outage, the leader waits 15 s for
 * this node. That must cover the longest pause, and one attempt with a manager that is still away.
 */
const FIRST_PAUSE_MS = 100
const LAST_PAUSE_MS = 4_000
const FIRST_TIMEOUT_MS = 1_000
const LAST_TIMEOUT_MS = 8_000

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
    return Math.min(LAST_TIMEOUT_MS, FIRST_TIMEOUT_MS * 2 ** Math.min(this.#rounds, 10))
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
      const limitMs = Math.min(LAST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** Math.min(this.#rounds, 10))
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
