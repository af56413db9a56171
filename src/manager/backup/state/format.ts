/**
 * The format of a backup file:
 *
 *     "ESSAIMBK" | version (1 byte) | salt (32) | record…
 *     record: length of the rest (4, little-endian) | AES-256-GCM ciphertext | tag (16)
 *
 * The file's key is derived from the user's key and the salt (HKDF, SHA-256). A record's nonce is its number, with a
 * flag for the last record. So removed, swapped or missing records are detected. Each record also authenticates the
 * header. The first record is the metadata (JSON), and the last one is empty. In between are the chunks of a store
 * snapshot.
 */
import { createCipheriv, createDecipheriv, hkdfSync, type CipherGCM } from 'node:crypto'
import {
  dataLoss,
  failedPrecondition,
  invalidArgument,
  permissionDenied,
  unlessMalformed,
} from '../../../shared/base/errors.ts'
import type { Random } from '../../../shared/base/random.ts'

const MAGIC = Buffer.from('ESSAIMBK')
const VERSION = 1
const SALT_BYTES = 32
const HEADER_BYTES = MAGIC.length + 1 + SALT_BYTES
const TAG_BYTES = 16
/** Limit for a record. A chunk has 1 MiB, or contains one larger object of at most 8 MiB, the limit of a proposal. */
const MAX_RECORD_BYTES = 16 * 1024 * 1024
const ALGORITHM = 'aes-256-gcm'
/** Largest piece that is yielded at a time. */
const PIECE_BYTES = 64 * 1024

const KEY_TEXT = /^SWMBAK-1-([A-Za-z0-9+/]{43})$/

export interface BackupMeta {
  readonly clusterId: string
  /** Wall-clock time of the manager that created the backup. */
  readonly createdAtMs: number
  /** Index of the store. */
  readonly index: number
  /** A manager must support this level to read the chunks. */
  readonly featureLevel: number
}

export interface OpenedBackup {
  readonly meta: BackupMeta
  /**
   * Each chunk is authenticated before it is yielded. The iteration ends normally only if the file is complete. Can be
   * read only once.
   */
  readonly chunks: AsyncIterable<Uint8Array>
}

/**
 * Returns the bytes of a key `SWMBAK-1-<base64 of 32 bytes, without padding>`.
 *
 * @throws `invalid-backup-key`
 */
export function backupKeyBytes(text: string): Uint8Array {
  const encoded = KEY_TEXT.exec(text.trim())?.[1]
  if (encoded === undefined)
    throw invalidArgument(
      'invalid-backup-key',
      'invalid backup key: expected SWMBAK-1- followed by 43 characters, as printed by "essaim swarm snapshot"',
    )
  return new Uint8Array(Buffer.from(encoded, 'base64'))
}

export async function* sealBackup(
  key: Uint8Array,
  random: Random,
  meta: BackupMeta,
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<Buffer, void> {
  const header = Buffer.concat([MAGIC, Buffer.from([VERSION]), random.bytes(SALT_BYTES)])
  const fileKey = derive(key, header)
  let number = 0
  const seal = (plain: Uint8Array, last: boolean): Generator<Buffer, void> => {
    const cipher = createCipheriv(ALGORITHM, fileKey, nonce(number, last)).setAAD(header)
    number += 1
    return record(cipher, plain)
  }
  yield header
  yield* seal(Buffer.from(JSON.stringify(meta)), false)
  for await (const chunk of chunks) yield* seal(chunk, false)
  yield* seal(Buffer.alloc(0), true)
}

/**
 * Yields a record in pieces. Concatenating them would need another copy, and hundreds of large buffers trigger full
 * garbage collections in V8.
 */
function* record(cipher: CipherGCM, plain: Uint8Array): Generator<Buffer, void> {
  const length = Buffer.alloc(4)
  length.writeUInt32LE(plain.length + TAG_BYTES)
  yield length
  for (let at = 0; at < plain.length; at += PIECE_BYTES) yield cipher.update(plain.subarray(at, at + PIECE_BYTES))
  cipher.final()
  yield cipher.getAuthTag()
}

/**
 * Opens a backup.
 *
 * @throws `backup-damaged`, `backup-key-wrong`, `backup-version`
 */
export async function openBackup(key: Uint8Array, bytes: AsyncIterable<Uint8Array>): Promise<OpenedBackup> {
  const reader = new ByteReader(bytes)
  const header = await reader.take(HEADER_BYTES)
  if (!header?.subarray(0, MAGIC.length).equals(MAGIC))
    throw dataLoss('backup-damaged', 'this is not a backup of a swarm')
  if (header[MAGIC.length] !== VERSION)
    throw failedPrecondition('backup-version', 'the backup was made by a later version')
  const records = new RecordReader(reader, derive(key, header), header)
  const first = await records.next()
  // A wrong key and a corrupt first record cannot be distinguished. A wrong key is more likely.
  if (!first || first.last)
    throw permissionDenied('backup-key-wrong', 'the backup cannot be opened: the key is wrong, or the file is corrupt')
  return { meta: JSON.parse(first.plain.toString()) as BackupMeta, chunks: readChunks(records) }
}

async function* readChunks(records: RecordReader): AsyncGenerator<Uint8Array, void> {
  for (;;) {
    const record = await records.next()
    if (!record)
      throw dataLoss('backup-damaged', `the backup is corrupt or truncated at record ${String(records.number)}`)
    if (record.last) return
    yield record.plain
  }
}

class RecordReader {
  readonly #bytes: ByteReader
  readonly #key: Buffer
  readonly #header: Buffer
  number = 0

  constructor(bytes: ByteReader, key: Buffer, header: Buffer) {
    this.#bytes = bytes
    this.#key = key
    this.#header = header
  }

  /** Returns undefined if the next record is incomplete or not authentic. */
  async next(): Promise<{ readonly plain: Buffer; readonly last: boolean } | undefined> {
    const head = await this.#bytes.take(4)
    const length = head?.readUInt32LE(0) ?? 0
    if (length < TAG_BYTES || length > MAX_RECORD_BYTES) return undefined
    const body = await this.#bytes.take(length)
    if (!body) return undefined
    // Only the last record is empty, so the length shows which nonce to use.
    const last = length === TAG_BYTES
    const plain = this.#open(body, last)
    this.number += 1
    return plain && { plain, last }
  }

  #open(body: Buffer, last: boolean): Buffer | undefined {
    const decipher = createDecipheriv(ALGORITHM, this.#key, nonce(this.number, last)).setAAD(this.#header)
    decipher.setAuthTag(body.subarray(-TAG_BYTES))
    return unlessMalformed(() => Buffer.concat([decipher.update(body.subarray(0, -TAG_BYTES)), decipher.final()]))
  }
}

/** Reads exact numbers of bytes from a stream of chunks of any size. */
class ByteReader {
  readonly #source: AsyncIterator<Uint8Array>
  #held: Buffer[] = []
  #length = 0

  constructor(source: AsyncIterable<Uint8Array>) {
    this.#source = source[Symbol.asyncIterator]()
  }

  /** Returns undefined if the stream ends first. */
  async take(length: number): Promise<Buffer | undefined> {
    while (this.#length < length) {
      const next = await this.#source.next()
      if (next.done === true) return undefined
      this.#held.push(Buffer.from(next.value))
      this.#length += next.value.length
    }
    const all = this.#held.length === 1 && this.#held[0] ? this.#held[0] : Buffer.concat(this.#held)
    this.#held = [all.subarray(length)]
    this.#length -= length
    return all.subarray(0, length)
  }
}

function derive(key: Uint8Array, header: Buffer): Buffer {
  return Buffer.from(hkdfSync('sha256', key, header.subarray(-SALT_BYTES), 'essaim backup', 32))
}

function nonce(number: number, last: boolean): Buffer {
  const bytes = Buffer.alloc(12)
  bytes.writeBigUInt64BE(BigInt(number))
  bytes.writeUInt8(last ? 1 : 0, 8)
  return bytes
}
