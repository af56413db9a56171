/** Measures file systems, and what has been written to them. */
import { closeSync, statfsSync, statSync } from 'node:fs'
import { entriesBelow, openSealed } from '../tree/index.ts'

export interface FileSystemSpace {
  /** The same for all directories of one file system, except in btrfs's subvolumes. */
  readonly device: number
  /** Without the part that is reserved for root. */
  readonly freeBytes: number
  readonly totalBytes: number
  /** Both are 0 if the file system has no fixed number of inodes. */
  readonly freeInodes: number
  readonly totalInodes: number
}

export function measureSpace(path: string): FileSystemSpace {
  const { blocks, bavail, bsize, files, ffree } = statfsSync(path)
  const freeBytes = bavail * bsize
  const totalBytes = blocks * bsize
  return { device: statSync(path).dev, freeBytes, totalBytes, freeInodes: ffree, totalInodes: files }
}

/** Further entries of a directory are not counted. */
const MAX_ENTRIES = 1_000_000

/** Counts the entries below a directory that have changed since a time, and the space that they use. */
export async function measureWritten({ root, sinceMs }: { readonly root: string; readonly sinceMs: number }) {
  using opened = new DisposableStack()
  const directory = opened.adopt(openSealed(root, 'read'), closeSync)
  const written = { bytes: 0, files: 0 }
  let count = 0
  for await (const { stats } of entriesBelow(directory)) {
    if ((count += 1) > MAX_ENTRIES) break
    if (stats.ctimeMs < sinceMs) continue
    written.bytes += stats.blocks * 512
    written.files += 1
  }
  return written
}
