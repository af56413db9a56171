/**
 * The log in memory: all entries after the last compaction, and the indexes up to which they are handed to the disk,
 * durable, committed and applied.
 *
 * Its size is bounded: a snapshot is taken every 10,000 entries or 64 MiB, and only a fixed number of older entries is
 * kept for slow followers. So the core never reads from the disk and never waits.
 */
import type { Entry, SnapshotMeta } from './types.ts'

interface PendingWrite {
  readonly sequence: number
  /**
   * Last index that is durable when the write completes. Truncating the log lowers it, because the written entries then
   * no longer belong to the log.
   */
  upTo: number
}

export class RaftLog {
  /** Index before the first entry in memory. Entries up to here are in the snapshot or compacted. */
  #offset: number
  #offsetTerm: number
  #entries: Entry[]
  /** Last index that was handed out in a write. */
  #handedOut: number
  #pendingWrites: PendingWrite[] = []
  stable: number
  committed: number
  applied: number

  constructor(start: { readonly index: number; readonly term: number }, entries: readonly Entry[], committed: number) {
    this.#offset = start.index
    this.#offsetTerm = start.term
    this.#entries = [...entries]
    this.#handedOut = this.lastIndex
    this.stable = this.lastIndex
    this.applied = start.index
    this.committed = Math.min(Math.max(committed, start.index), this.lastIndex)
  }

  /** Index before the first entry in memory. */
  get offset(): number {
    return this.#offset
  }

  get lastIndex(): number {
    return this.#offset + this.#entries.length
  }

  get lastTerm(): number {
    return this.termAt(this.lastIndex) ?? 0
  }

  /** Returns the term of the entry at `index`; undefined if it is compacted or beyond the end. */
  termAt(index: number): number | undefined {
    if (index === this.#offset) return this.#offsetTerm
    return this.#entries[index - this.#offset - 1]?.term
  }

  matches(index: number, term: number): boolean {
    return this.termAt(index) === term
  }

  /** Returns true if a log that ends with these values is at least as complete as this one (paper 5.4.1). */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex)
  }

  /** Returns the entries from `from` to `to`, both included: as many as fit into `maxBytes`, but at least one. */
  slice(from: number, to: number, maxBytes: number): readonly Entry[] {
    const first = from - this.#offset - 1
    const end = Math.min(to, this.lastIndex) - this.#offset
    let bytes = 0
    let stop = first
    while (stop < end) {
      bytes += this.#entries[stop]?.data.length ?? 0
      if (bytes > maxBytes && stop > first) break
      stop += 1
    }
    return this.#entries.slice(first, stop)
  }

  /** @throws Error if a committed entry would be replaced */
  append(entries: readonly Entry[]): void {
    const first = entries[0]
    if (first === undefined) return
    if (first.index <= this.lastIndex) this.#truncate(first.index)
    for (const entry of entries) this.#entries.push(entry)
  }

  #truncate(index: number): void {
    if (index <= this.committed)
      throw new Error(`entry ${index} is committed (up to ${this.committed}): it cannot be replaced`)
    this.#entries.length = index - this.#offset - 1
    this.#handedOut = Math.min(this.#handedOut, index - 1)
    this.stable = Math.min(this.stable, index - 1)
    for (const write of this.#pendingWrites) write.upTo = Math.min(write.upTo, index - 1)
  }

  /**
   * Appends the missing entries of a leader's append and replaces conflicting ones (paper 5.3). Returns the last index
   * that now agrees with the leader's log, or undefined if the entry before them is missing.
   *
   * @throws Error if a committed entry would be replaced
   */
  maybeAppend(index: number, term: number, entries: readonly Entry[]): number | undefined {
    if (!this.matches(index, term)) return undefined
    const firstNew = entries.findIndex((entry) => !this.matches(entry.index, entry.term))
    if (firstNew >= 0) this.append(entries.slice(firstNew))
    return index + entries.length
  }

  /**
   * Returns the largest index at or below `index` whose term is at or below `term`. Two logs may agree there (the fast
   * backtracking of etcd).
   */
  findConflict(index: number, term: number): { readonly index: number; readonly term: number } {
    for (let at = Math.min(index, this.lastIndex); at > this.#offset; at -= 1) {
      const here = this.termAt(at) ?? 0
      if (here <= term) return { index: at, term: here }
    }
    return { index: this.#offset, term: this.#offsetTerm }
  }

  /** @throws Error if the index is beyond the end of the log */
  commitTo(index: number): boolean {
    if (index <= this.committed) return false
    if (index > this.lastIndex)
      throw new Error(`commit ${index} is beyond the log's end ${this.lastIndex}: entries were lost`)
    this.committed = index
    return true
  }

  get hasUnwritten(): boolean {
    return this.#handedOut < this.lastIndex
  }

  get hasPendingWrites(): boolean {
    return this.#pendingWrites.length > 0
  }

  /** Last index that was handed out in a write or is durable. */
  get handedOut(): number {
    return this.#handedOut
  }

  /** Returns the entries that are not in any write yet. */
  takeUnwritten(): readonly Entry[] {
    const entries = this.#entries.slice(this.#handedOut - this.#offset)
    this.#handedOut = this.lastIndex
    return entries
  }

  noteWrite(sequence: number): void {
    this.#pendingWrites.push({ sequence, upTo: this.#handedOut })
  }

  /** Notes that all writes up to `sequence` are durable. */
  noteWritten(sequence: number): void {
    let done = this.#pendingWrites[0]
    while (done !== undefined && done.sequence <= sequence) {
      this.stable = Math.max(this.stable, Math.min(done.upTo, this.lastIndex))
      this.#pendingWrites.shift()
      done = this.#pendingWrites[0]
    }
  }

  /** Returns entries that are committed and durable here, but not applied. */
  nextCommitted(maxBytes: number): readonly Entry[] {
    const to = Math.min(this.committed, this.stable)
    return to > this.applied ? this.slice(this.applied + 1, to, maxBytes) : []
  }

  /** Removes the entries up to `index` from memory. They must be applied and in a snapshot. */
  compact(index: number): void {
    const term = this.termAt(index)
    if (term === undefined || index > this.applied || index <= this.#offset) return
    this.#entries = this.#entries.slice(index - this.#offset)
    this.#offset = index
    this.#offsetTerm = term
  }

  /** Replaces the whole log with a received snapshot. */
  restore(snapshot: SnapshotMeta): void {
    this.#offset = snapshot.index
    this.#offsetTerm = snapshot.term
    this.#entries = []
    this.#handedOut = snapshot.index
    // Writes in progress may contain entries that disagree with the snapshot. So the index becomes durable only with
    // the write of the snapshot itself.
    this.stable = Math.min(this.stable, this.committed)
    for (const write of this.#pendingWrites) write.upTo = 0
    this.committed = snapshot.index
    this.applied = snapshot.index
  }
}
