/** Writes the log. All writes that are requested while the disk is busy become one synced write, in order. */
import type { Clock } from '../../../shared/base/clock.ts'
import type { Random } from '../../../shared/base/random.ts'
import type { RaftKeys } from '../contract.ts'
import type { Entry, HardState } from '../core/index.ts'
import type { Disk } from './disk.ts'
import { encodeGroup, groupBytes, type WriteGroup } from './groups.ts'
import type { SegmentSummary } from './recovery.ts'
import { paddedLength, recordBytes } from './records.ts'
import { SegmentSupply, createSegment, type Segment } from './segments.ts'

/**
 * Limit for the entries of one record, which bounds how much a reader must hold and decrypt at a time. A single larger
 * entry gets its own record.
 */
const MAX_GROUP_BYTES = 1 << 20
/**
 * The first segment after a start is small, so that the start is fast. The full-sized next one is created meanwhile.
 */
const FIRST_SEGMENT_BYTES = 1 << 20
/** Room that a full log keeps for the writes in progress, and for the votes that follow its loss of leadership. */
const LAST_BYTES = 256 << 10
export const DEFAULT_SEGMENT_BYTES = 16 << 20

export interface LogWrite {
  readonly hardState: HardState | undefined
  readonly entries: readonly Entry[]
  /** The log restarts after this index. */
  readonly base?: { readonly index: number; readonly term: number }
}

interface Queued extends LogWrite {
  readonly done: () => void
  /** Writes to a new segment with this key, and removes all earlier segments when the write is durable. */
  readonly newKey?: Uint8Array
}

export interface LogStoreOptions {
  readonly disk: Disk
  readonly keys: RaftKeys
  readonly random: Random
  readonly clock: Clock
  readonly segmentBytes: number
  /** Called when the log is about to run out of room, and when it has room again. Writes that do not fit wait. */
  onFull(full: boolean): void
  /**
   * Called when a write or sync failed. Nothing more is written, and the process must exit: a failed fsync cannot be
   * retried.
   */
  onFatal(error: unknown): void
}

export interface LogStart {
  readonly segments: readonly SegmentSummary[]
  readonly lastEnd: number
  readonly hardState: HardState | undefined
  /** Where the log restarts, regardless of the segments' content. The snapshot at this index is durable. */
  readonly base: LogWrite['base'] | undefined
}

export class LogStore {
  readonly #options: LogStoreOptions
  readonly #supply: SegmentSupply
  #closed: SegmentSummary[]
  #active: Segment
  #hardState: HardState | undefined
  #queue: Queued[] = []
  #running = false
  #failed = false
  #stopped = false
  /** Whether the disk has no room for the next segment. */
  #lacksNext = false
  #waitsForNext = false
  #isFull = false
  #idle: (() => void)[] = []
  /** End of the previous segment, to be recorded in the next group. */
  #previousEnd: number | undefined

  private constructor(options: LogStoreOptions, start: LogStart, active: Segment) {
    this.#options = options
    this.#closed = [...start.segments]
    this.#active = active
    this.#hardState = start.hardState
    this.#previousEnd = start.segments.length > 0 ? start.lastEnd : undefined
    this.#supply = new SegmentSupply(
      {
        disk: options.disk,
        random: options.random,
        clock: options.clock,
        segmentBytes: options.segmentBytes,
        onFull: (full) => {
          this.#lacksNext = full
          this.#noteRoom()
        },
        onFailure: (error) => this.#fail(error),
      },
      options.keys.current,
      active.sequence + 1,
    )
    this.#supply.prepare()
  }

  /** Opens a new segment after the recovered ones. records.ts says why the last segment is not continued. */
  static async open(options: LogStoreOptions, start: LogStart): Promise<LogStore> {
    const sequence = (start.segments.at(-1)?.sequence ?? 0) + 1
    const bytes = Math.min(FIRST_SEGMENT_BYTES, options.segmentBytes)
    const active = await createSegment(options, options.keys.current, sequence, bytes)
    const store = new LogStore(options, start, active)
    await store.write(
      { hardState: start.hardState, entries: [], ...(start.base === undefined ? {} : { base: start.base }) },
      true,
    )
    return store
  }

  /** Queues a write. `done` is called when it is durable, in the order of the writes, and never if the log fails. */
  append(write: LogWrite, done: () => void): void {
    this.#enqueue({ ...write, done })
  }

  write(write: LogWrite, evenIfEmpty = false): Promise<void> {
    const hardState = write.hardState ?? (evenIfEmpty ? EMPTY_STATE : undefined)
    return new Promise((resolve) => this.append({ ...write, hardState }, resolve))
  }

  /**
   * Replaces the whole log with `write`, encrypted with a new key. When this resolves, no data with the old key is
   * left.
   */
  rewrite(write: LogWrite, key: Uint8Array): Promise<void> {
    return new Promise((resolve) => this.#enqueue({ ...write, newKey: key, done: resolve }))
  }

  #enqueue(item: Queued): void {
    if (this.#failed || this.#stopped) return
    this.#queue.push(item)
    if (this.#running) return
    this.#running = true
    void this.#run()
  }

  async #run(): Promise<void> {
    while (this.#queue.length > 0 && !this.#failed) {
      const batch = this.#takeBatch()
      try {
        await this.#writeBatch(batch)
      } catch (error) {
        this.#fail(error)
        break
      }
      for (const item of batch) item.done()
      this.#noteRoom()
    }
    this.#running = false
    for (const idle of this.#idle.splice(0)) idle()
  }

  /** A full disk stops the log only when its segment is nearly used up. Until then, users can free disk space. */
  #noteRoom(): void {
    const { capacity, offset } = this.#active
    const isFull = this.#lacksNext && (this.#waitsForNext || capacity - offset < Math.min(LAST_BYTES, capacity / 2))
    if (isFull === this.#isFull) return
    this.#isFull = isFull
    this.#options.onFull(isFull)
  }

  /** Runs an action that takes the next segment. */
  async #withNext<T>(take: () => Promise<T>): Promise<T> {
    this.#waitsForNext = true
    this.#noteRoom()
    return take().finally(() => (this.#waitsForNext = false))
  }

  #fail(error: unknown): void {
    if (this.#failed || this.#stopped) return
    this.#failed = true
    this.#options.onFatal(error)
  }

  /** Takes all queued writes. A key change is handled alone. */
  #takeBatch(): Queued[] {
    const at = this.#queue.findIndex((item) => item.newKey !== undefined)
    return this.#queue.splice(0, at < 0 ? this.#queue.length : Math.max(1, at))
  }

  async #writeBatch(batch: readonly Queued[]): Promise<void> {
    const key = batch[0]?.newKey
    if (key !== undefined) {
      await this.#withNext(() => this.#supply.changeKey(key))
      await this.#roll()
    }
    let pending: Uint8Array[] = []
    let at = this.#active.offset
    const flush = async (): Promise<void> => {
      const bytes = pending.length === 1 && pending[0] !== undefined ? pending[0] : Buffer.concat(pending)
      if (bytes.length > 0) await this.#active.file.write(this.#active.offset, bytes, true)
      this.#active.offset = at
      pending = []
    }
    for (const group of groupsOf(batch)) {
      if (at + this.#recordSize(group) > this.#active.capacity) {
        await flush()
        await this.#roll()
        at = this.#active.offset
      }
      const record = this.#seal(group, at)
      pending.push(record)
      at += record.length
    }
    await flush()
    if (key !== undefined) await this.#removeClosed(Infinity)
  }

  #recordSize(group: GroupContent): number {
    // Adds room for the additional fields of a segment's first group.
    return recordBytes(paddedLength(groupBytes({ ...group, syncedTo: 0, previousEnd: undefined }) + 32))
  }

  #seal(content: GroupContent, at: number): Uint8Array {
    const isFirst = at === this.#active.offset && this.#active.maxIndex < 0
    if (content.hardState !== undefined) this.#hardState = content.hardState
    const group: WriteGroup = {
      ...content,
      hardState: isFirst ? this.#hardState : content.hardState,
      syncedTo: this.#active.offset,
      previousEnd: this.#previousEnd,
    }
    this.#previousEnd = undefined
    this.#active.maxIndex = Math.max(this.#active.maxIndex, 0, content.entries.at(-1)?.index ?? 0)
    return this.#active.cipher.seal(at, encodeGroup(group))
  }

  /** Continues in the next segment. Its first group records where this segment ends and repeats the hard state. */
  async #roll(): Promise<void> {
    const { sequence, name, maxIndex, file, offset } = this.#active
    const next = await this.#withNext(() => this.#supply.take())
    this.#closed.push({ sequence, name, maxIndex })
    this.#previousEnd = offset
    // -1 means that the segment has no group yet.
    next.maxIndex = -1
    this.#active = next
    await file.close()
    this.#supply.prepare()
  }

  /** Removes the oldest segments whose entries are all at or below `index`. */
  async compact(index: number): Promise<void> {
    await this.#removeClosed(index)
  }

  async #removeClosed(index: number): Promise<void> {
    let oldest = this.#closed[0]
    while (oldest !== undefined && oldest.maxIndex <= index) {
      this.#closed.shift()
      await this.#options.disk.remove(oldest.name)
      oldest = this.#closed[0]
    }
  }

  /** Waits for the queued writes, unless the disk is full or has failed, and closes the files. */
  async stop(): Promise<void> {
    if (this.#stopped) return
    this.#stopped = true
    await this.#supply.stop()
    if (this.#running && !this.#failed) await new Promise<void>((resolve) => this.#idle.push(resolve))
    await this.#active.file.close()
  }
}

const EMPTY_STATE: HardState = { term: 0, vote: 0, commit: 0, catchingUp: false }

type GroupContent = Pick<WriteGroup, 'hardState' | 'base' | 'entries'>

/** Combines consecutive writes into groups of at most `MAX_GROUP_BYTES`. */
function groupsOf(batch: readonly LogWrite[]): readonly GroupContent[] {
  const groups: { hardState: HardState | undefined; base: LogWrite['base'] | undefined; entries: Entry[] }[] = []
  let bytes = 0
  const open = (base: LogWrite['base']): void => {
    groups.push({ hardState: undefined, base, entries: [] })
    bytes = 0
  }
  for (const write of batch) {
    if (write.hardState === undefined && write.entries.length === 0 && write.base === undefined) continue
    if (groups.length === 0 || write.base !== undefined) open(write.base)
    for (const entry of write.entries) {
      const last = groups.at(-1)?.entries.at(-1)
      const followsOn = last === undefined || entry.index === last.index + 1
      if (!followsOn || (bytes > 0 && bytes + entry.data.length > MAX_GROUP_BYTES)) open(undefined)
      groups.at(-1)?.entries.push(entry)
      bytes += entry.data.length + 32
    }
    const current = groups.at(-1)
    // Stored in the group of the last entries: a commit index must never be read back without the entries that it
    // commits.
    if (current !== undefined && write.hardState !== undefined) current.hardState = write.hardState
  }
  return groups.map(({ hardState, base, entries }) => ({ hardState, base, entries }))
}
