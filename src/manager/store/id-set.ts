/**
 * A sorted set of ids. It consists of sorted chunks, so that an insertion moves a few hundred references instead of up
 * to a million. It can store a value with each id, so that iterating in order needs no lookups.
 */

/** A chunk with more ids is split. With larger chunks, insertions are slower and the list of chunks is shorter. */
const CHUNK_IDS = 512

interface Chunk<T> {
  readonly ids: string[]
  /** Same length as `ids`, or empty in a set without values. */
  readonly values: T[]
}

export class IdSet<T = undefined> {
  readonly #chunks: Chunk<T>[] = [{ ids: [], values: [] }]
  #size = 0

  get size(): number {
    return this.#size
  }

  /** Adds an id. Returns false if it was already in the set. Either all ids have a value or none. */
  add(id: string, value?: T): boolean {
    const at = this.#chunkOf(id)
    const { ids, values } = this.#chunks[at] as Chunk<T>
    const position = lowerBound(ids, id)
    if (ids[position] === id) return false
    ids.splice(position, 0, id)
    if (value !== undefined) values.splice(position, 0, value)
    this.#size += 1
    if (ids.length > CHUNK_IDS) this.#split(at, position === ids.length - 1)
    return true
  }

  /** Removes an id. Returns false if it was not in the set. */
  delete(id: string): boolean {
    const at = this.#chunkOf(id)
    const { ids, values } = this.#chunks[at] as Chunk<T>
    const position = lowerBound(ids, id)
    if (ids[position] !== id) return false
    ids.splice(position, 1)
    values.splice(position, 1)
    this.#size -= 1
    if (ids.length === 0 && this.#chunks.length > 1) this.#chunks.splice(at, 1)
    return true
  }

  has(id: string): boolean {
    const { ids } = this.#chunks[this.#chunkOf(id)] as Chunk<T>
    return ids[lowerBound(ids, id)] === id
  }

  /** Yields the ids from `start` on, in order. The set must not change during the iteration. */
  *from(start = ''): Generator<string, void> {
    let at = this.#chunkOf(start)
    let position = lowerBound((this.#chunks[at] as Chunk<T>).ids, start)
    for (; at < this.#chunks.length; at += 1, position = 0) {
      const { ids } = this.#chunks[at] as Chunk<T>
      for (; position < ids.length; position += 1) yield ids[position] as string
    }
  }

  /** Yields the values in the order of their ids. The set must not change during the iteration. */
  *values(): Generator<T, void> {
    for (const { values } of this.#chunks) for (const value of values) yield value
  }

  *startingWith(prefix: string): Generator<string, void> {
    for (const id of this.from(prefix)) {
      if (!id.startsWith(prefix)) return
      yield id
    }
  }

  /** Returns up to `limit` ids after `id`. For callers that continue after the set may have changed. */
  after(id: string, limit: number): readonly string[] {
    const found: string[] = []
    for (const next of this.from(id)) {
      if (next === id) continue
      if (found.length >= limit) break
      found.push(next)
    }
    return found
  }

  [Symbol.iterator](): Generator<string, void> {
    return this.from()
  }

  /** Returns the index of the last chunk whose first id is not greater than `id`. */
  #chunkOf(id: string): number {
    let low = 0
    let high = this.#chunks.length - 1
    while (low < high) {
      const middle = (low + high + 1) >>> 1
      if (((this.#chunks[middle] as Chunk<T>).ids[0] as string) <= id) low = middle
      else high = middle - 1
    }
    return low
  }

  /** Splits a chunk. If ids arrive in ascending order, the first part stays full. */
  #split(at: number, ascending: boolean): void {
    const { ids, values } = this.#chunks[at] as Chunk<T>
    const keep = ascending ? CHUNK_IDS : CHUNK_IDS >>> 1
    this.#chunks.splice(at + 1, 0, { ids: ids.splice(keep), values: values.splice(keep) })
  }
}

/** Returns the first position whose id is not less than `id`. */
function lowerBound(ids: readonly string[], id: string): number {
  let low = 0
  let high = ids.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((ids[middle] as string) < id) low = middle + 1
    else high = middle
  }
  return low
}

/** Sets of ids by key. Empty sets are removed. */
export class IdIndex {
  readonly #sets = new Map<string, IdSet>()

  add(key: string, id: string): void {
    const set = this.#sets.get(key)
    if (set !== undefined) set.add(id)
    else {
      const created = new IdSet()
      created.add(id)
      this.#sets.set(key, created)
    }
  }

  delete(key: string, id: string): void {
    const set = this.#sets.get(key)
    if (set === undefined) return
    set.delete(id)
    if (set.size === 0) this.#sets.delete(key)
  }

  get(key: string): IdSet | undefined {
    return this.#sets.get(key)
  }
}
