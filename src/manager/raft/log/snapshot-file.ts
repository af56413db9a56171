/**
 * Snapshot files, in the format of records.ts. The first record is the metadata (JSON). Chunks follow, and then a
 * closing record with the number of bytes. A file without a closing record is not valid.
 *
 * A snapshot is written under a temporary name, synced and renamed, and the directory is synced. So a file with a final
 * name is complete.
 */
import type { Random } from '../../../shared/base/random.ts'
import type { RaftKeys } from '../contract.ts'
import type { SnapshotMeta } from '../core/index.ts'
import type { Disk, DiskFile } from './disk.ts'
import { corruptLog, wrongKey } from './errors.ts'
import {
  HEADER_BYTES,
  RecordCipher,
  decodeHeader,
  encodeHeader,
  keyFor,
  keyIdOf,
  paddedLength,
  readSafe,
  writeSafe,
} from './records.ts'

const NAME = /^snapshot-(\d{16})-(\d{16})\.snap$/
const CHUNK = 1
const END = 2
/** Largest chunk, which limits the memory that sender, receiver and cipher need. */
const MAX_CHUNK_BYTES = 1 << 20

export function snapshotName(meta: { readonly index: number; readonly term: number }): string {
  return `snapshot-${String(meta.index).padStart(16, '0')}-${String(meta.term).padStart(16, '0')}.snap`
}

export function snapshotIndexes(
  names: readonly string[],
): readonly { readonly index: number; readonly term: number }[] {
  return names
    .flatMap((name) => {
      const match = NAME.exec(name)
      return match === null ? [] : [{ index: Number(match[1]), term: Number(match[2]) }]
    })
    .sort((a, b) => a.index - b.index)
}

export class SnapshotWriter {
  readonly meta: SnapshotMeta
  readonly #disk: Disk
  readonly #file: DiskFile
  readonly #temporary: string
  readonly #cipher: RecordCipher
  #offset = HEADER_BYTES
  #bytes = 0

  private constructor(disk: Disk, file: DiskFile, temporary: string, cipher: RecordCipher, meta: SnapshotMeta) {
    this.#disk = disk
    this.#file = file
    this.#temporary = temporary
    this.#cipher = cipher
    this.meta = meta
  }

  /**
   * Creates an unfinished snapshot. `attempt` must be unique in this process, because two snapshots of the same index
   * may be written concurrently.
   */
  static async create(
    disk: Disk,
    key: Uint8Array,
    random: Random,
    meta: SnapshotMeta,
    attempt: string,
  ): Promise<SnapshotWriter> {
    const temporary = `${snapshotName(meta)}.${attempt}.tmp`
    const file = await disk.create(temporary, 0)
    const salt = random.bytes(32)
    await file.write(0, encodeHeader('snapshot', { sequence: meta.index, keyId: keyIdOf(key), salt }), false)
    const writer = new SnapshotWriter(disk, file, temporary, new RecordCipher(key, salt), meta)
    await writer.#record(new TextEncoder().encode(JSON.stringify(meta)), 0)
    return writer
  }

  /** Number of chunk bytes written so far. */
  get bytes(): number {
    return this.#bytes
  }

  async write(chunk: Uint8Array): Promise<void> {
    for (let at = 0; at < chunk.length; at += MAX_CHUNK_BYTES) {
      const piece = chunk.subarray(at, at + MAX_CHUNK_BYTES)
      await this.#record(piece, CHUNK)
      this.#bytes += piece.length
    }
  }

  /** Completes the snapshot. When this resolves, it is durable. */
  async finish(): Promise<void> {
    const closing = Buffer.alloc(8)
    writeSafe(closing, 0, this.#bytes)
    await this.#record(closing, END)
    await this.#file.sync()
    await this.#file.close()
    await this.#disk.rename(this.#temporary, snapshotName(this.meta))
    await this.#disk.syncDirectory()
  }

  async abort(): Promise<void> {
    await this.#file.close()
    await this.#disk.remove(this.#temporary)
  }

  async #record(content: Uint8Array, kind: number): Promise<void> {
    const plaintext = Buffer.alloc(paddedLength(5 + content.length))
    plaintext.writeUInt8(kind, 0)
    plaintext.writeUInt32LE(content.length, 1)
    plaintext.set(content, 5)
    const record = this.#cipher.seal(this.#offset, plaintext)
    await this.#file.write(this.#offset, record, false)
    this.#offset += record.length
  }
}

export class SnapshotReader {
  readonly meta: SnapshotMeta
  readonly #name: string
  readonly #file: DiskFile
  readonly #cipher: RecordCipher
  readonly #start: number
  #closed = false

  private constructor(name: string, file: DiskFile, cipher: RecordCipher, meta: SnapshotMeta, start: number) {
    this.#name = name
    this.#file = file
    this.#cipher = cipher
    this.meta = meta
    this.#start = start
  }

  /** @throws data-loss `raft-log-corrupt`; failed-precondition `raft-key-wrong` */
  static async open(
    disk: Disk,
    keys: RaftKeys,
    which: { readonly index: number; readonly term: number },
  ): Promise<SnapshotReader> {
    const name = snapshotName(which)
    const file = await disk.open(name)
    try {
      const header = decodeHeader('snapshot', await file.read(0, HEADER_BYTES))
      if (header === undefined) throw corruptLog(name, 0, 'its header is not valid')
      const key = keyFor(keys, header.keyId)
      if (key === undefined) throw wrongKey(name)
      const cipher = new RecordCipher(key, header.salt)
      const first = await readRecord(name, file, cipher, HEADER_BYTES)
      const meta = JSON.parse(new TextDecoder().decode(first.content)) as SnapshotMeta
      return new SnapshotReader(name, file, cipher, meta, first.end)
    } catch (error) {
      await file.close()
      throw error
    }
  }

  /**
   * Returns the chunks from byte `from` on and closes the file at the end.
   *
   * @throws `raft-log-corrupt` at a corrupt chunk
   */
  async *chunks(from = 0): AsyncGenerator<Uint8Array> {
    try {
      let offset = this.#start
      let bytes = 0
      for (;;) {
        const record = await readRecord(this.#name, this.#file, this.#cipher, offset)
        if (record.kind === END) {
          if (readSafe(Buffer.from(record.content), 0) !== bytes)
            throw corruptLog(this.#name, offset, 'chunks are missing')
          return
        }
        const skip = Math.min(Math.max(0, from - bytes), record.content.length)
        bytes += record.content.length
        offset = record.end
        if (skip < record.content.length) yield record.content.subarray(skip)
      }
    } finally {
      await this.close()
    }
  }

  /** Can be called twice: by a caller that stops reading early, and by `chunks` at its end. */
  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    await this.#file.close()
  }
}

async function readRecord(
  name: string,
  file: DiskFile,
  cipher: RecordCipher,
  offset: number,
): Promise<{ readonly kind: number; readonly content: Uint8Array; readonly end: number }> {
  const head = await file.read(offset, 4)
  const length = head.length < 4 ? 0 : Buffer.from(head).readUInt32LE(0)
  const isPlausible = length >= 24 && length <= MAX_CHUNK_BYTES + 4096
  const bytes = isPlausible ? await file.read(offset, 8 + length) : head
  const opened = isPlausible && bytes.length === 8 + length ? cipher.openRecord(offset, bytes) : undefined
  if (opened === undefined) throw corruptLog(name, offset, 'a record is not valid')
  const plaintext = Buffer.from(opened.plaintext.buffer, opened.plaintext.byteOffset, opened.plaintext.length)
  return {
    kind: plaintext.readUInt8(0),
    content: plaintext.subarray(5, 5 + plaintext.readUInt32LE(1)),
    end: opened.end,
  }
}
