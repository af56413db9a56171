/** Reads large files block by block, so that a copy writes only the changed blocks. All I/O runs on libuv's pool. */
import { read, write, type Stats } from 'node:fs'
import { promisify } from 'node:util'
import { allOrNone } from '../../shared/base/lifecycle.ts'
import { allocatedBytes } from './changed-files.ts'

/**
 * Smaller blocks would save space, but each block of a restore point is a file. Stored points depend on this number.
 */
export const BLOCK_BYTES = 128 << 10
const CHUNK_BYTES = 8 * BLOCK_BYTES
/** Leaves a thread for other work, also in a pool of the default size. */
const LANES = 3

const readOnPool = promisify(read)
const writeOnPool = promisify(write)

/** Small files gain nothing from blocks. Hard links and mostly empty files are left to rsync, which preserves them. */
export const isCopiedInBlocks = (stats: Stats): boolean =>
  stats.isFile() && stats.nlink === 1 && stats.size >= CHUNK_BYTES && allocatedBytes(stats) >= stats.size / 2

/** The buffers are valid until the visitor resolves. */
export interface Chunk {
  readonly position: number
  /** Shorter than expected if the file has shrunk. */
  readonly bytes: Buffer
  /** A buffer of the same length as `bytes`, for the visitor's own use. */
  readonly scratch: Buffer
}

export type ReadChunks = (visit: (chunk: Chunk) => Promise<void> | void) => Promise<void>

/** Reuses its buffers, so it reads one file at a time. */
export class ChunkReader {
  #lanes: readonly Buffer[] | undefined

  /** Returns a function that visits the first `size` bytes, several chunks at a time. */
  open(fd: number, size: number, signal: AbortSignal): ReadChunks {
    const lanes = (this.#lanes ??= Array.from({ length: LANES }, () => Buffer.allocUnsafeSlow(2 * CHUNK_BYTES)))
    return (visit) => {
      let next = 0
      return allOrNone(lanes, signal, async (lane, stopped) => {
        while (next < size) {
          stopped.throwIfAborted()
          const position = next
          next += CHUNK_BYTES
          const bytes = await readFully(fd, lane.subarray(0, Math.min(CHUNK_BYTES, size - position)), position)
          await visit({ position, bytes, scratch: lane.subarray(CHUNK_BYTES, CHUNK_BYTES + bytes.length) })
        }
      })
    }
  }
}

export function* blocksOf({ position, bytes, scratch }: Chunk): Generator<Chunk & { readonly index: number }> {
  for (let start = 0; start < bytes.length; start += BLOCK_BYTES)
    yield {
      index: (position + start) / BLOCK_BYTES,
      position: position + start,
      bytes: bytes.subarray(start, start + BLOCK_BYTES),
      scratch: scratch.subarray(start, start + BLOCK_BYTES),
    }
}

/** Returns the filled part of the buffer, which is shorter only at the end of the file. */
export async function readFully(fd: number, buffer: Buffer, position: number): Promise<Buffer> {
  let done = 0
  while (done < buffer.length) {
    const { bytesRead } = await readOnPool(fd, buffer, done, buffer.length - done, position + done)
    if (bytesRead === 0) break
    done += bytesRead
  }
  return buffer.subarray(0, done)
}

export async function writeFully(fd: number, bytes: Buffer, position: number): Promise<void> {
  for (let done = 0; done < bytes.length;)
    done += (await writeOnPool(fd, bytes, done, bytes.length - done, position + done)).bytesWritten
}
