/**
 * Deletes a directory that a container has filled, on libuv's pool.
 *
 * Node's `rm` cannot do this. It fails when a path is longer than 4,096 bytes. It also starts to delete all entries at
 * the same time, so millions of them fill the memory and delay every other file operation.
 */
import { randomUUID } from 'node:crypto'
import { closeSync, constants, openSync } from 'node:fs'
import { opendir, rename, rmdir, unlink } from 'node:fs/promises'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { within } from './names.ts'
import { openSealed } from './sealed.ts'
import { OPEN_DIRECTORY } from './syscalls.ts'

/** Each level keeps two descriptors open. Deeper directories are moved to the top, and deleted from there. */
const MAX_DEPTH = 32

/**
 * Deletes a file, or a directory with its content. Follows no link. Does nothing when the path does not exist.
 *
 * @param path a path that only the host can change
 * @throws the system's error
 */
export async function deleteTree(path: string): Promise<void> {
  if (await deleteUnlessFilled(path, false)) return
  const top = openSealed(path, 'write')
  try {
    for (let moved = true; moved;) moved = await emptyDirectory(top, top, 0)
  } finally {
    closeSync(top)
  }
  await rmdir(path)
}

/** Returns false for a directory that must be emptied first. */
async function deleteUnlessFilled(path: string | Buffer, isDirectory: boolean): Promise<boolean> {
  try {
    await (isDirectory ? rmdir(path) : unlink(path))
  } catch (error) {
    const code = systemErrorCode(error)
    if (code === 'EISDIR' || code === 'ENOTEMPTY') return false
    if (code !== 'ENOENT') throw error
  }
  return true
}

/** Returns whether a directory was moved to the top. */
async function emptyDirectory(directory: number, top: number, depth: number): Promise<boolean> {
  let moved = false
  for await (const entry of await opendir(`/proc/self/fd/${directory}`, { encoding: 'latin1' })) {
    const path = within(directory, entry.name)
    if (await deleteUnlessFilled(path, entry.isDirectory())) continue
    if (depth === MAX_DEPTH) {
      await rename(path, within(top, randomUUID()))
      moved = true
      continue
    }
    const inner = openSync(path, OPEN_DIRECTORY | constants.O_NOFOLLOW)
    if (await emptyDirectory(inner, top, depth + 1).finally(() => closeSync(inner))) moved = true
    await rmdir(path)
  }
  return moved
}
