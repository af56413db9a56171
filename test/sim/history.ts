/**
 * Records what clients saw, and checks that it is linearizable. Clients append unique values to a list. The list
 * determines the order, so the check is exact without a search.
 */

interface Append {
  readonly value: string
  readonly startMs: number
  endMs: number
  outcome: 'open' | 'ok' | 'failed' | 'unknown'
}

interface Read {
  readonly startMs: number
  readonly endMs: number
  /** The list that was read. It only grows, and had `length` values at the time of the read. */
  readonly list: readonly string[]
  readonly length: number
}

export class History {
  readonly #appends: Append[] = []
  readonly #reads: Read[] = []

  append(value: string, startMs: number): Append {
    const operation: Append = { value, startMs, endMs: Infinity, outcome: 'open' }
    this.#appends.push(operation)
    return operation
  }

  read(startMs: number, endMs: number, list: readonly string[], length: number): void {
    this.#reads.push({ startMs, endMs, list, length })
  }

  get acknowledged(): number {
    return this.#appends.filter((item) => item.outcome === 'ok').length
  }

  get reads(): number {
    return this.#reads.length
  }

  /** Returns the violations, given the final list of all members. */
  check(final: readonly string[]): readonly string[] {
    const position = new Map(final.map((value, at) => [value, at]))
    const found: string[] = []
    if (position.size !== final.length) found.push('a value is in the list twice')
    for (const item of this.#appends) {
      const at = position.get(item.value)
      if (item.outcome === 'ok' && at === undefined) found.push(`acknowledged write ${item.value} is lost`)
      if (item.outcome === 'failed' && at !== undefined)
        found.push(`write ${item.value} was refused and is in the list at ${at}`)
    }
    return [...found, ...this.#checkAppendOrder(position), ...this.#checkReads(final, position)]
  }

  /** An append that ended before another began comes first in the list. */
  #checkAppendOrder(position: ReadonlyMap<string, number>): readonly string[] {
    const placed = this.#appends.filter((item) => position.has(item.value))
    const byStart = [...placed].sort((a, b) => a.startMs - b.startMs)
    const byEnd = placed.filter((item) => item.outcome === 'ok').sort((a, b) => a.endMs - b.endMs)
    let furthest: Append | undefined
    let next = 0
    for (const item of byStart) {
      for (let ended = byEnd[next]; ended !== undefined && ended.endMs < item.startMs; ended = byEnd[next]) {
        if ((position.get(ended.value) ?? 0) > (position.get(furthest?.value ?? '') ?? -1)) furthest = ended
        next += 1
      }
      if (furthest !== undefined && (position.get(item.value) ?? 0) < (position.get(furthest.value) ?? 0)) {
        return [`write ${item.value} began after ${furthest.value} had ended, and stands before it`]
      }
    }
    return []
  }

  #checkReads(final: readonly string[], position: ReadonlyMap<string, number>): readonly string[] {
    const found: string[] = []
    const begun = new Map(this.#appends.map((item) => [item.value, item.startMs]))
    const lists = new Map<readonly string[], number>()
    for (const read of this.#reads) {
      lists.set(read.list, Math.max(lists.get(read.list) ?? 0, read.length))
      const last = read.list[read.length - 1]
      if (last !== undefined && (begun.get(last) ?? Infinity) > read.endMs)
        found.push(`a read saw ${last} before it was written`)
    }
    for (const [list, length] of lists) {
      if (list.slice(0, length).some((value, at) => final[at] !== value)) found.push('a read saw a list that never was')
    }
    return [...found, ...this.#checkMissed(position), ...this.#checkBackwards()]
  }

  /** A read sees every write that was acknowledged before it began. */
  #checkMissed(position: ReadonlyMap<string, number>): readonly string[] {
    const ended = this.#appends.filter((item) => item.outcome === 'ok').sort((a, b) => a.endMs - b.endMs)
    let next = 0
    let needed = -1
    for (const read of [...this.#reads].sort((a, b) => a.startMs - b.startMs)) {
      for (let item = ended[next]; item !== undefined && item.endMs < read.startMs; item = ended[next]) {
        needed = Math.max(needed, position.get(item.value) ?? Infinity)
        next += 1
      }
      if (needed >= read.length)
        return [`a read at ${read.startMs} missed a write that had been acknowledged before it began`]
    }
    return []
  }

  /** A read sees no less than one that ended before it began. */
  #checkBackwards(): readonly string[] {
    const ended = [...this.#reads].sort((a, b) => a.endMs - b.endMs)
    let next = 0
    let needed = 0
    for (const read of [...this.#reads].sort((a, b) => a.startMs - b.startMs)) {
      for (let item = ended[next]; item !== undefined && item.endMs < read.startMs; item = ended[next]) {
        needed = Math.max(needed, item.length)
        next += 1
      }
      if (needed > read.length) return [`a read at ${read.startMs} went back behind an earlier one`]
    }
    return []
  }
}
