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
    let group = this.#groups.get(record[this.#first])
    if (group === undefined) this.#groups.set(record[this.#first], (group = new Map<T[K], T>()))
    group.set(record[this.#second], record)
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

  filter(keep: (record: T) => boolean): RecordSet<T, K> {
    return new RecordSet([this.#first, this.#second], [...this].filter(keep))
  }

  /** Returns the records that `other` does not have, or has with different values. */
  difference(other: RecordSet<T, K>): T[] {
    const found: T[] = []
    for (const group of this.#groups.values())
      for (const record of group.values()) if (!isSame(record, other.get(record))) found.push(record)
    return found
  }

  /** Yields the records grouped by their first field. */
  *[Symbol.iterator](): Iterator<T> {
    for (const group of this.#groups.values()) yield* group.values()
  }
}

function isSame<T>(left: T, right: T | undefined): boolean {
  if (left === right) return true
  if (right === undefined) return false
  for (const field in left) if (left[field] !== right?.[field]) return false
  for (const field in right) if (left[field as keyof T] !== right[field]) return false
  return true
}
