import { isSameData } from './same-data.ts'

/** A set of records that are identified by two of their fields, such as a link and a MAC address. */
export class RecordSet<T, K extends keyof T = keyof T> implements Iterable<T> {
  readonly #first: K
  readonly #second: K
  readonly #groups = new Map<T[K], Map<T[K], T>>()

  constructor([first, second]: readonly [K, K], records: Iterable<T> = []) {
    this.#first = first
    this.#second = second
    for (const record of records) this.add(record)
  }

  /** Adds the record, or replaces the one with the same key. */
  add(record: T): void {
    const group = this.#groups.get(record[this.#first]) ?? new Map<T[K], T>()
    group.set(record[this.#second], record)
    this.#groups.set(record[this.#first], group)
  }

  get(key: Pick<T, K>): T | undefined {
    return this.#groups.get(key[this.#first])?.get(key[this.#second])
  }

  has(key: Pick<T, K>): boolean {
    return this.get(key) !== undefined
  }

  delete(key: Pick<T, K>): void {
    const group = this.#groups.get(key[this.#first])
    group?.delete(key[this.#second])
    if (group?.size === 0) this.#groups.delete(key[this.#first])
  }

  /** Returns the records that `other` does not have, or has with different values. */
  difference(other: RecordSet<T, K>): T[] {
    const found: T[] = []
    for (const [key, group] of this.#groups) {
      const others = other.#groups.get(key)
      for (const [second, record] of group) if (!isSameData(record, others?.get(second))) found.push(record)
    }
    return found
  }

  /** Yields the records grouped by their first field. */
  *[Symbol.iterator](): Iterator<T> {
    for (const group of this.#groups.values()) yield* group.values()
  }
}
