/** Records the changes that the cluster has acknowledged, and checks that none is lost. */
import assert from 'node:assert/strict'

/** Things that users change, such as `service web`, with their values, such as the number of replicas. */
export type Facts = ReadonlyMap<string, string>

export const ABSENT = 'absent'
export const PRESENT = 'present'

export class Ledger {
  /** The values that each thing may have. A change that was not acknowledged may or may not have happened. */
  #allowed = new Map<string, readonly string[]>()

  /** Makes a change. @param attempt resolves with true if the cluster has acknowledged the change */
  async change(key: string, value: string, attempt: () => Promise<boolean>): Promise<void> {
    this.#allowed.set(key, [...(this.#allowed.get(key) ?? [ABSENT]), value])
    if (await attempt()) this.#allowed.set(key, [value])
  }

  /** Allows one more value for all things whose key has the prefix. */
  allow(prefix: string, value: string): void {
    for (const [key, values] of this.#allowed) if (key.startsWith(prefix)) this.#allowed.set(key, [...values, value])
  }

  /** Returns a check for facts that are read from now on. It skips things that users change during the read. */
  expect(): (facts: Facts) => void {
    const before = new Map(this.#allowed)
    return (facts) => {
      for (const key of new Set([...before.keys(), ...facts.keys()])) {
        if (before.get(key) !== this.#allowed.get(key)) continue
        const found = facts.get(key) ?? ABSENT
        const allowed = before.get(key) ?? [ABSENT]
        assert(
          allowed.includes(found),
          `an acknowledged change is lost: ${key} is ${found}, not ${allowed.join(' or ')}`,
        )
      }
    }
  }

  /** Allows only these facts from now on. Call this while no change is under way. */
  settle(facts: Facts): void {
    this.#allowed = new Map([...facts].map(([key, value]) => [key, [value]]))
  }
}
