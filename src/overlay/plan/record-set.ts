import { isSameData } from './same-data.ts'

/** A set of records that are identified by two of their fields, such as a link and a MAC address. */
export class RecordSet<T, K extends keyof T = keyof T> implements Iterable<T> {
  readonly #first: K
  readonly #second: K
  readonly #groups = new Map<T[K], Map<T[K], T>>()
  /** Keys of the groups that belong to another set. They are copied before a change. */
  readonly #borrowed = new Set<T[K]>()

  constructor([first, second]: readonly [K, K], records: Iterable<T> = []) {
    this.#first = first
    this.#second = second
    for (const record of records) this.add(record)
  }

  /** Adds the record, or replaces the one with the same key. */
  add(record: T): void {
    this.#groupToChange(record[this.#first]).set(record[this.#second], record)
  }

  /** Adds the records of a set that no longer changes. Sets that include the same set are compared quickly. */
  include(other: RecordSet<T, K>): void {
    for (const [key, group] of other.#groups) {
      if (this.#groups.has(key)) {
        for (const record of group.values()) this.add(record)
        continue
      }
      this.#groups.set(key, group)
      this.#borrowed.add(key)
    }
  }

  #groupToChange(key: T[K]): Map<T[K], T> {
    const known = this.#groups.get(key)
    if (known !== undefined && !this.#borrowed.has(key)) return known
    const group = new Map(known)
    this.#groups.set(key, group)
    this.#borrowed.delete(key)
    return group
  }

  get(key: Pick<T, K>): T | undefined {
    return this.#groups.get(key[this.#first])?.get(key[this.#second])
  }

  has(key: Pick<T, K>): boolean {
    return this.get(key) !== undefined
  }

  delete(key: Pick<T, K>): void {
    if (!this.has(key)) return
    const group = this.#groupToChange(key[this.#first])
    group.delete(key[this.#second])
    if (group.size === 0) this.#groups.delete(key[this.#first])
  }

  filter(keep: (record: T) => boolean): RecordSet<T, K> {
    return new RecordSet([this.#first, this.#second], [...this].filter(keep))
  }

  /** Returns the records that `other` does not have, or has with different values. */
  difference(other: RecordSet<T, K>): T[] {
    const found: T[] = []
    for (const [key, group] of this.#groups) {
      const others = other.#groups.get(key)
      if (others === group) continue
      for (const [second, record] of group) if (!isSameData(record, others?.get(second))) found.push(record)
    }
    return found
  }

  /** Yields the records grouped by their first field. */
  *[Symbol.iterator](): Iterator<T> {
    for (const group of this.#groups.values()) yield* group.values()
  }
}
