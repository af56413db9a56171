/**
 * Stores blobs by digest in `<data-root>/content/sha256/<hex>`.
 *
 * A blob gets its name only after its bytes are counted, hashed and synced. A named file is therefore complete after
 * any crash. Pins protect the blobs of running transfers from collection.
 */
import { createHash, type Hash } from 'node:crypto'
import { createReadStream, readdirSync, renameSync, statSync, type ReadStream } from 'node:fs'
import { mkdir, open, readFile, readdir, rename, rm, unlink, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { dataLoss, internalError, notFound, resourceExhausted, systemErrorCode } from '../../base/errors.ts'
import { digestHex, sha256Digest } from '../snapshot/chain.ts'
import { syncFolder } from '../../base/durable-file.ts'
import { isDigest } from './reference.ts'

/** Maximum size of manifests and configs, which are read into memory. Larger ones are refused, as in Docker. */
export const LONGEST_DOCUMENT = 8 << 20

export class ContentStore {
  readonly #blobs: string
  readonly #ingest: string
  readonly #pins = new Map<string, number>()
  #serial = 0

  constructor(dataRoot: string) {
    this.#blobs = join(dataRoot, 'content', 'sha256')
    this.#ingest = join(dataRoot, 'content', 'ingest')
  }

  /** Creates the folders and deletes the unfinished blobs of an earlier process. */
  async start(): Promise<void> {
    await mkdir(this.#blobs, { recursive: true, mode: 0o710 })
    await rm(this.#ingest, { recursive: true, force: true })
    await mkdir(this.#ingest, { recursive: true, mode: 0o710 })
  }

  path(digest: string): string {
    if (!isDigest(digest)) throw notFound('no-such-blob', `no such blob: ${digest}`)
    return join(this.#blobs, digestHex(digest))
  }

  /** Returns the size of a blob in bytes, or undefined when this node does not have it. */
  size(digest: string): number | undefined {
    return isDigest(digest) ? statSync(this.path(digest), { throwIfNoEntry: false })?.size : undefined
  }

  has(digest: string): boolean {
    return this.size(digest) !== undefined
  }

  open(digest: string, start = 0): ReadStream {
    return createReadStream(this.path(digest), { start, highWaterMark: 256 << 10 })
  }

  /** Opens a blob and calls `onBytes` with the length of each chunk that is read. */
  openMetered(digest: string, onBytes: (count: number) => void): Readable {
    return Readable.from(counted(this.open(digest), onBytes), { objectMode: false })
  }

  /**
   * Reads a small blob and verifies its digest.
   *
   * @throws not-found `no-such-blob`; data-loss `damaged-blob`
   */
  async read(digest: string): Promise<Buffer> {
    const size = this.size(digest)
    if (size === undefined) throw notFound('no-such-blob', `no such blob: ${digest}`)
    if (size > LONGEST_DOCUMENT) throw dataLoss('damaged-blob', `blob ${digest} is too large for a manifest or config`)
    const content = await readFile(this.path(digest))
    if (sha256Digest(content) !== digest)
      throw dataLoss('damaged-blob', `blob ${digest} is damaged on the disk`, { facts: { digest } })
    return content
  }

  /**
   * Reads a blob and deletes it when its bytes do not match its digest.
   *
   * @returns false when the blob was damaged
   * @throws not-found `no-such-blob`
   */
  async verify(digest: string): Promise<boolean> {
    if (!this.has(digest)) throw notFound('no-such-blob', `no such blob: ${digest}`)
    const hash = createHash('sha256')
    try {
      for await (const chunk of this.open(digest) as AsyncIterable<Buffer>) hash.update(chunk)
      if (`sha256:${hash.digest('hex')}` === digest) return true
    } catch (error) {
      // A disk sector that cannot be read is damage, too.
      if (systemErrorCode(error) !== 'EIO') throw error
    }
    await rm(this.path(digest), { force: true })
    return false
  }

  async readJson(digest: string): Promise<unknown> {
    return JSON.parse((await this.read(digest)).toString('utf8')) as unknown
  }

  /**
   * Stores bytes from memory.
   *
   * @param pin called with the digest before the bytes are stored
   * @returns the digest
   */
  async put(content: Uint8Array, pin?: (digest: string) => void): Promise<string> {
    const digest = sha256Digest(content)
    pin?.(digest)
    if (this.has(digest)) return digest
    const ingest = await this.ingest()
    try {
      await ingest.write(Buffer.from(content))
      await ingest.finish(digest)
    } catch (error) {
      await ingest.abort()
      throw error
    }
    return digest
  }

  /** Starts to receive a blob. */
  async ingest(): Promise<Ingest> {
    this.#serial += 1
    const path = join(this.#ingest, `${process.pid}-${this.#serial}`)
    return new Ingest(path, await open(path, 'wx', 0o640), (digest) => this.path(digest))
  }

  /** Makes the names of finished blobs durable. Call it before a record refers to them. */
  async sync(): Promise<void> {
    await syncFolder(this.#blobs)
  }

  pin(digest: string): void {
    this.#pins.set(digest, (this.#pins.get(digest) ?? 0) + 1)
  }

  unpin(digest: string): void {
    const count = (this.#pins.get(digest) ?? 0) - 1
    if (count > 0) this.#pins.set(digest, count)
    else this.#pins.delete(digest)
  }

  /**
   * Deletes every blob that is neither pinned nor in `used`.
   *
   * @returns the number of bytes freed
   */
  async collect(used: ReadonlySet<string>): Promise<number> {
    let freed = 0
    const away: string[] = []
    // Nothing is awaited between the check and the rename. A transfer that starts later does not find the blob and
    // downloads it.
    for (const name of readdirSync(this.#blobs)) {
      const digest = `sha256:${name}`
      if (used.has(digest) || this.#pins.has(digest)) continue
      this.#serial += 1
      const gone = join(this.#ingest, `gone-${process.pid}-${this.#serial}`)
      freed += statSync(join(this.#blobs, name)).size
      renameSync(join(this.#blobs, name), gone)
      away.push(gone)
    }
    for (const path of away) await unlink(path).catch(() => undefined)
    return freed
  }

  async list(): Promise<readonly string[]> {
    return (await readdir(this.#blobs)).map((name) => `sha256:${name}`)
  }
}

/** Receives the bytes of one blob. Call `finish` or `abort` once. */
export class Ingest {
  readonly #path: string
  readonly #file: FileHandle
  readonly #target: (digest: string) => string
  readonly #hash: Hash = createHash('sha256')
  #size = 0
  #closed = false

  constructor(path: string, file: FileHandle, target: (digest: string) => string) {
    this.#path = path
    this.#file = file
    this.#target = target
  }

  get size(): number {
    return this.#size
  }

  /** @throws resource-exhausted `no-space` */
  async write(chunk: Buffer): Promise<void> {
    let written = 0
    try {
      while (written < chunk.length) written += (await this.#file.write(chunk, written)).bytesWritten
    } catch (error) {
      throw systemErrorCode(error) === 'ENOSPC'
        ? resourceExhausted('no-space', `write ${this.#path}: no space left on device`, { cause: error })
        : error
    }
    this.#hash.update(chunk)
    this.#size += chunk.length
  }

  /**
   * Verifies the blob and gives it its name.
   *
   * @param pin called with the digest just before the blob gets its name
   * @throws data-loss `wrong-digest` when the digest is not `expected`
   */
  async finish(
    expected?: string,
    pin?: (digest: string) => void,
  ): Promise<{ readonly digest: string; readonly size: number }> {
    const digest = `sha256:${this.#hash.digest('hex')}`
    if (expected !== undefined && expected !== digest) {
      await this.abort()
      throw dataLoss('wrong-digest', `filesystem layer verification failed for digest ${expected}`, {
        facts: { expected, found: digest },
      })
    }
    if (this.#closed) throw internalError('ingest-closed', 'the blob was finished already')
    try {
      await this.#file.datasync()
      await this.#close()
      pin?.(digest)
      await rename(this.#path, this.#target(digest))
    } catch (error) {
      await this.abort()
      throw error
    }
    return { digest, size: this.#size }
  }

  async abort(): Promise<void> {
    await this.#close()
    await unlink(this.#path).catch(() => undefined)
  }

  async #close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    await this.#file.close()
  }
}

async function* counted(source: AsyncIterable<Buffer>, onBytes: (count: number) => void): AsyncGenerator<Buffer> {
  for await (const chunk of source) {
    onBytes(chunk.length)
    yield chunk
  }
}
