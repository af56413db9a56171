/** Reads, writes and copies the content of open files. Large amounts move on libuv's pool, off the main thread. */
import { constants, ftruncateSync, openSync, read, readSync, writev, writevSync } from 'node:fs'
import { promisify } from 'node:util'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import { countMoved } from '../../shared/base/streams.ts'
import { copyRange, nextData } from './syscalls.ts'

/** Up to this size, bytes move on the main thread, because waiting for another thread would take longer. */
const SMALL_BYTES = 64 << 10
/** Chunks are collected up to this size or number before they are written. */
const WRITE_BYTES = 1 << 20
const WRITE_CHUNKS = 512
/** The kernel copies this much in one call. An abort takes effect between two calls. */
const RANGE_BYTES = 32 << 20

const readOnPool = promisify(read)
const writeOnPool = promisify(writev)

/**
 * Opens the content of a regular file that was opened with OPEN_PATH. Fails instead of waiting if another process holds
 * a file lease (`F_SETLEASE`).
 */
export const openContent = (fd: number): number =>
  openSync(`/proc/self/fd/${fd}`, constants.O_RDONLY | constants.O_NONBLOCK)

/** Reads into a buffer. Returns the number of bytes, which is 0 at the end of the file. */
export async function readAt(fd: number, buffer: Buffer, position: number): Promise<number> {
  countMoved(buffer.length)
  if (buffer.length <= SMALL_BYTES) return readSync(fd, buffer, 0, buffer.length, position)
  return (await readOnPool(fd, buffer, 0, buffer.length, position)).bytesRead
}

async function writeAt(fd: number, chunks: readonly Buffer[], bytes: number, position: number): Promise<void> {
  countMoved(bytes)
  const written =
    bytes <= SMALL_BYTES ? writevSync(fd, chunks, position) : (await writeOnPool(fd, chunks, position)).bytesWritten
  // A write is short when the disk becomes full. The next one reports the error.
  if (written < bytes) await writeAt(fd, [Buffer.concat(chunks).subarray(written)], bytes - written, position + written)
}

/**
 * Fills a new file in large writes. The caller produces the next chunks while one write runs. Make one call at a time,
 * and wait for `flush` or `settle` before closing the file.
 */
export class FileWriter {
  readonly #fd: number
  readonly #onWritten: ((size: number) => Promise<void>) | undefined
  #chunks: Buffer[] = []
  #bytes = 0
  #position = 0
  #writing = Promise.resolve()

  /** @param onWritten called with the size of the file after each write */
  constructor(fd: number, onWritten?: (size: number) => Promise<void>) {
    this.#fd = fd
    this.#onWritten = onWritten
  }

  /** Adds a chunk, which must not change afterwards. @throws the system's error of an earlier write */
  async add(chunk: Buffer): Promise<void> {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    if (this.#bytes >= WRITE_BYTES || this.#chunks.length >= WRITE_CHUNKS) await this.#startWrite()
  }

  /** Writes all chunks. @throws the system's error */
  async flush(): Promise<void> {
    if (this.#bytes > 0) await this.#startWrite()
    await this.#writing
  }

  /** Waits for the running write and ignores its result. */
  async settle(): Promise<void> {
    await whenSettled(this.#writing)
  }

  async #startWrite(): Promise<void> {
    await this.#writing
    const end = this.#position + this.#bytes
    this.#writing = writeAt(this.#fd, this.#chunks, this.#bytes, this.#position).then(() => this.#onWritten?.(end))
    // The next call throws the error.
    void whenSettled(this.#writing)
    this.#chunks = []
    this.#bytes = 0
    this.#position = end
  }
}

/** Copies the first `size` bytes into an empty file. Skips the holes of large files. */
export async function copyContent(from: number, to: number, size: number, signal?: AbortSignal): Promise<void> {
  let end = 0
  while (end < size) {
    signal?.throwIfAborted()
    const part = size <= SMALL_BYTES ? { start: end, end: size } : nextData(from, end)
    if (part === undefined || part.start >= Math.min(part.end, size)) break
    const length = await copyPart(from, to, part.start, Math.min(part.end, size) - part.start)
    if (length === 0) break
    end = part.start + length
  }
  if (end < size) ftruncateSync(to, size)
}

/** Copies up to `maxBytes` bytes, and returns how many it copied. */
async function copyPart(from: number, to: number, position: number, maxBytes: number): Promise<number> {
  const copied = maxBytes > SMALL_BYTES ? await copyRange(from, to, position, Math.min(maxBytes, RANGE_BYTES)) : 0
  if (copied > 0) return copied
  const buffer = Buffer.allocUnsafe(Math.min(maxBytes, WRITE_BYTES))
  const length = await readAt(from, buffer, position)
  await writeAt(to, [buffer.subarray(0, length)], length, position)
  return length
}
