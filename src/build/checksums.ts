/**
 * Computes checksums of files that builds copy, and keeps them while the files do not change.
 *
 * As in git, a file is unchanged while its inode, size and times are the same. No program can set the time of the
 * inode's last change (ctime). Two changes within one tick of the kernel's clock (4 ms) have the same ctime. This is
 * safe: a checksum is computed after the transfer that wrote the file, and only a later build writes to the folder
 * again.
 */
import { createHash } from 'node:crypto'
import { closeSync, openSync, type Stats } from 'node:fs'
import { readAt } from '../runtime/tree/index.ts'

/** Each entry takes about 200 bytes. Beyond this limit, the oldest entry is removed. */
const MAX_ENTRIES = 100_000
/** Larger files are read in parts. */
const PART_BYTES = 256 << 10

const checksums = new Map<string, { readonly stamp: string; readonly checksum: string }>()

/** Returns the SHA-256 of a regular file, in hexadecimal. `stats` must have been read before the call. */
export async function checksumOf(path: Buffer, stats: Stats, signal: AbortSignal): Promise<string> {
  const key = `${stats.dev}:${stats.ino}`
  const stamp = `${stats.size}:${stats.mtimeMs}:${stats.ctimeMs}`
  const known = checksums.get(key)
  if (known?.stamp === stamp) return known.checksum
  const checksum = await computed(path, stats.size, signal)
  checksums.delete(key)
  checksums.set(key, { stamp, checksum })
  if (checksums.size > MAX_ENTRIES) checksums.delete(checksums.keys().next().value ?? '')
  return checksum
}

async function computed(path: Buffer, size: number, signal: AbortSignal): Promise<string> {
  const hash = createHash('sha256')
  const buffer = Buffer.allocUnsafe(Math.min(size, PART_BYTES))
  const fd = openSync(path, 'r')
  try {
    for (let position = 0, length = 1; position < size && length > 0; position += length) {
      // A file with holes can have terabytes.
      signal.throwIfAborted()
      length = await readAt(fd, buffer, position)
      hash.update(buffer.subarray(0, length))
    }
  } finally {
    closeSync(fd)
  }
  return hash.digest('hex')
}
