/** Reads and writes whole ranges of a file, on libuv's pool. */
import { read, write } from 'node:fs'
import { promisify } from 'node:util'
import { libc } from '../../shared/base/libc.ts'

const SEEK_DATA = 3
/** A write to a smaller file is over before another thread could begin to wait for it. */
const SMALL_BYTES = 64 << 10

const readOnPool = promisify(read)
const writeOnPool = promisify(write)

/** Returns the filled part of the buffer, which is shorter only at the end of the file. */
export type ReadRange = (buffer: Buffer, position: number) => Promise<Buffer>
export type WriteBytes = (fd: number, bytes: Buffer, position: number) => Promise<void>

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

/**
 * Waits for the end of a write that another process has begun. A write sets the change time only at its start, and may
 * take minutes, so a copy of half of it would pass for the current version.
 *
 * A write holds the lock of the inode. On ext4 and Btrfs, a search for data needs that lock. On XFS, each read does.
 */
export async function awaitWrite(fd: number, size: number): Promise<void> {
  const seek = size <= SMALL_BYTES ? libc.lseek : libc.lseekOnPool
  await seek(fd, Number.MAX_SAFE_INTEGER, SEEK_DATA)
}
