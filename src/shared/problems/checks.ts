/**
 * Confines an error in `essaim status` to the object or the section that it was checking. The checks need no disk or
 * network, so each of their errors is a bug. It becomes a problem itself, so that a gap never looks like an all-clear.
 */
import type { FaultObject, FaultSite } from '../base/faults.ts'
import type { CheckedFault } from './facts.ts'

export class Checks {
  /** The checks that have thrown so far. */
  readonly faults: CheckedFault[] = []
  readonly #toFault: (site: FaultSite, error: unknown) => CheckedFault

  constructor(toFault: (site: FaultSite, error: unknown) => CheckedFault) {
    this.#toFault = toFault
  }

  /**
   * Returns the result of the check, or undefined if it throws.
   *
   * @param section a constant name that continues "the check of", such as `backups`
   */
  run<T>(section: string, check: () => T, object?: FaultObject): T | undefined {
    try {
      return check()
    } catch (error) {
      this.faults.push(this.#toFault({ part: `check of ${section}`, object }, error))
      return undefined
    }
  }

  /** Returns the results of the check, or none if it throws. */
  list<T>(section: string, check: () => readonly T[], object?: FaultObject): readonly T[] {
    return this.run(section, check, object) ?? []
  }

  /** Checks each object separately, and returns the results of those for which the check does not throw. */
  each<Item extends { readonly id: string }, T>(
    type: FaultObject['type'],
    objects: Iterable<Item>,
    check: (object: Item) => readonly T[],
  ): readonly T[] {
    return [...objects].flatMap((object) => this.list(`${type}s`, () => check(object), { type, id: object.id }))
  }
}
