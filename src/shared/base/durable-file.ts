/**
 * Writes small files atomically: to a temporary file in the same directory, which is synced and renamed. A reader never
 * sees half a file.
 */
import { closeSync, fsyncSync, openSync, readdirSync, renameSync, unlinkSync, writeFileSync, writevSync } from 'node:fs'
import { open, readFile, rename, unlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { bestEffort, bestEffortSync } from './best-effort.ts'
import { systemErrorCode } from './errors.ts'

/** Suffix of temporary files. Readers of a directory skip them. Leftover ones can be deleted. */
export const UNFINISHED = '.tmp'

let serial = 0

/**
 * Replaces `path` by `content`. Returns when the new content would survive a power cut. Does not write a file that has
 * this content already, so that a start with the same settings needs no free disk space.
 */
export async function writeDurably(path: string, content: string | Uint8Array, mode = 0o600): Promise<void> {
  if (!(await holds(path, content))) await replace(path, content, mode)
  await syncDirectory(dirname(path))
}

async function holds(path: string, content: string | Uint8Array): Promise<boolean> {
  // eslint-disable-next-line essaim/no-discarded-errors -- in doubt, the file is written
  try {
    return (await readFile(path)).equals(Buffer.from(content))
  } catch {
    return false
  }
}

async function replace(path: string, content: string | Uint8Array, mode: number): Promise<void> {
  serial += 1
  const unfinished = `${path}.${process.pid}-${serial}${UNFINISHED}`
  const file = await open(unfinished, 'w', mode)
  try {
    await file.writeFile(content)
    await file.sync()
  } catch (error) {
    await bestEffort('remove a temporary file', () => unlink(unfinished))
    throw error
  } finally {
    await file.close()
  }
  await rename(unfinished, path)
}

/** Deletes a file durably. Does nothing when the file does not exist. */
export async function removeDurably(path: string): Promise<void> {
  try {
    await unlink(path)
  } catch (error) {
    if (systemErrorCode(error) !== 'ENOENT') throw error
    return
  }
  await syncDirectory(dirname(path))
}

/** Syncs a directory, which makes renames and deletions in it durable. */
export async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, 'r')
  try {
    await handle.sync()
  } finally {
    await handle.close()
  }
}

/**
 * Does the same as `writeDurably`, synchronously. Use it at start and on threads that do nothing else. With `synced:
 * false`, the file is still written atomically, but may be lost in a power cut.
 */
export function writeDurablySync(
  path: string,
  content: Content,
  options: { readonly mode?: number; readonly synced?: boolean } = {},
): void {
  const { mode = 0o600, synced = true } = options
  const unfinished = `${path}.${process.pid}${UNFINISHED}`
  try {
    writeWhole(unfinished, content, mode, synced)
    renameSync(unfinished, path)
  } catch (error) {
    // Report the first error, not a failed cleanup: `removeUnfinishedSync` deletes the file at the next start.
    bestEffortSync('remove a temporary file', () => unlinkSync(unfinished))
    throw error
  }
  if (!synced) return
  const directory = openSync(dirname(path), 'r')
  try {
    fsyncSync(directory)
  } finally {
    closeSync(directory)
  }
}

/** A list of chunks is written without being copied into one buffer. */
type Content = string | Uint8Array | readonly Uint8Array[]

function writeChunks(file: number, chunks: readonly Uint8Array[]): void {
  const totalBytes = chunks.reduce((sum, chunk) => sum + chunk.length, 0)
  const writtenBytes = writevSync(file, chunks)
  // A short write, as on a full disk, reports no error. Writing the rest does.
  if (writtenBytes < totalBytes) writeFileSync(file, Buffer.concat(chunks).subarray(writtenBytes))
}

function writeWhole(path: string, content: Content, mode: number, synced: boolean): void {
  const file = openSync(path, 'w', mode)
  try {
    if (typeof content === 'string' || content instanceof Uint8Array) writeFileSync(file, content)
    else writeChunks(file, content)
    if (synced) fsyncSync(file)
  } finally {
    closeSync(file)
  }
}

/** Deletes the temporary files that killed writers left in a directory. The directory's owner calls this at start. */
export function removeUnfinishedSync(directory: string): void {
  for (const name of readdirSync(directory)) if (name.endsWith(UNFINISHED)) unlinkSync(join(directory, name))
}
