/**
 * Prepares segment files for writing. They are created in advance and filled with zeros, so that a synced write changes
 * no file metadata.
 */
import { systemErrorCode } from '../../../shared/base/errors.ts'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import type { Random } from '../../../shared/base/random.ts'
import type { Disk, DiskFile } from './disk.ts'
import { segmentName } from './recovery.ts'
import { HEADER_BYTES, RecordCipher, encodeHeader, keyIdOf } from './records.ts'

/** Time until the next attempt to create a segment when the disk is full. */
const RETRY_MS = 1000

/** A disk without room for a whole segment gets a half, a quarter or an eighth. */
const SMALLEST_FRACTION = 8

export interface Segment {
  readonly sequence: number
  readonly name: string
  readonly file: DiskFile
  readonly cipher: RecordCipher
  readonly capacity: number
  /** Offset of the next record. */
  offset: number
  maxIndex: number
}

export interface SegmentSupplyOptions {
  readonly disk: Disk
  readonly random: Random
  readonly clock: Clock
  readonly segmentBytes: number
  /** Called when the disk has no room for another segment, and when it has room again. */
  onFull(full: boolean): void
  /** Called when a segment cannot be created for another reason than a full disk. */
  onFailure(error: unknown): void
}

const isNoSpace = (error: unknown): boolean => ['ENOSPC', 'EDQUOT'].includes(systemErrorCode(error) ?? '')

/** Creates a segment file. It gets its final name only when its header is durable. */
export async function createSegment(
  options: Pick<SegmentSupplyOptions, 'disk' | 'random'>,
  key: Uint8Array,
  sequence: number,
  bytes: number,
): Promise<Segment> {
  const name = segmentName(sequence)
  const file = await options.disk.create(`${name}.tmp`, bytes)
  const salt = options.random.bytes(32)
  await file.write(0, encodeHeader('segment', { sequence, keyId: keyIdOf(key), salt }), true)
  await file.close()
  await options.disk.rename(`${name}.tmp`, name)
  await options.disk.syncDirectory()
  const cipher = new RecordCipher(key, salt)
  return {
    sequence,
    name,
    file: await options.disk.open(name),
    cipher,
    capacity: bytes,
    offset: HEADER_BYTES,
    maxIndex: 0,
  }
}

/**
 * Keeps one segment ready. So the log does not wait for a file to be filled with zeros, and a full disk is detected
 * while there is still room for writes.
 */
export class SegmentSupply {
  readonly #options: SegmentSupplyOptions
  #key: Uint8Array
  #next: number
  #ready: Segment | undefined
  #making = false
  /** Resolves when the last creation of a segment has ended. */
  #made: Promise<void> | undefined
  #stopped = false
  #isFull = false
  #retry: Timer | undefined
  #waiter: { readonly resolve: (segment: Segment) => void; readonly reject: (error: Error) => void } | undefined

  constructor(options: SegmentSupplyOptions, key: Uint8Array, nextSequence: number) {
    this.#options = options
    this.#key = key
    this.#next = nextSequence
  }

  prepare(): void {
    if (this.#making || this.#stopped || this.#ready !== undefined) return
    this.#making = true
    this.#made = this.#make()
  }

  async #make(): Promise<void> {
    try {
      const segment = await this.#createLargest()
      this.#making = false
      this.#next += 1
      this.#setFull(false)
      this.#deliver(segment)
    } catch (error) {
      this.#making = false
      if (this.#stopped) return
      if (!isNoSpace(error)) {
        this.#options.onFailure(error)
        return
      }
      this.#setFull(true)
      this.#retry = this.#options.clock.after(RETRY_MS, () => this.prepare())
    }
  }

  /** After a restart on a full disk, the only free space comes from the unused segment, and a part of it is gone. */
  async #createLargest(): Promise<Segment> {
    for (let fraction = 1; ; fraction *= 2) {
      try {
        return await createSegment(
          this.#options,
          this.#key,
          this.#next,
          Math.ceil(this.#options.segmentBytes / fraction),
        )
      } catch (error) {
        if (!isNoSpace(error) || fraction === SMALLEST_FRACTION || this.#stopped) throw error
      }
    }
  }

  #deliver(segment: Segment): void {
    if (this.#waiter !== undefined) {
      const waiter = this.#waiter
      this.#waiter = undefined
      waiter.resolve(segment)
    } else {
      this.#ready = segment
    }
  }

  #setFull(full: boolean): void {
    if (full === this.#isFull) return
    this.#isFull = full
    this.#options.onFull(full)
  }

  /** Returns the next segment. Waits until it is created or the disk has room. Only one call at a time. */
  take(): Promise<Segment> {
    const ready = this.#ready
    this.#ready = undefined
    if (ready !== undefined) return Promise.resolve(ready)
    return new Promise((resolve, reject) => {
      this.#waiter = { resolve, reject }
      this.prepare()
    })
  }

  /** Creates segments with `key` from now on, and removes the prepared segment with the old key. */
  async changeKey(key: Uint8Array): Promise<void> {
    this.#key = key
    const old = await this.take()
    await old.file.close()
    await this.#options.disk.remove(old.name)
    this.#next = old.sequence
  }

  /** Afterwards, no file is open or being written, so another log may open the directory. */
  async stop(): Promise<void> {
    this.#stopped = true
    this.#retry?.clear()
    this.#waiter?.reject(new Error('the raft log was closed while it waited for another segment'))
    this.#waiter = undefined
    await this.#made
    const ready = this.#ready
    this.#ready = undefined
    await ready?.file.close()
  }
}
