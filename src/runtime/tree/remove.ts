/** Removes an entry of an open folder with its content, even while a container changes the folder. */
import { closeSync, constants, lstatSync, openSync, rmdirSync, unlinkSync } from 'node:fs'
import { unlink } from 'node:fs/promises'
import { systemErrorCode } from '../../base/errors.ts'
import { entriesOf, within } from './names.ts'
import { OPEN_FOLDER } from './syscalls.ts'

/** Maximum number of attempts when a container keeps creating new entries. */
const MAX_ATTEMPTS = 8
/** Larger files are removed off the main thread: freeing a gigabyte takes some tenths of a second. */
const SMALL_BYTES = 1 << 20

/**
 * Removes an entry. Removes a link itself, never its target. Does nothing when the entry does not exist.
 *
 * @param name name as a byte string
 * @throws the system's error
 */
export async function removeEntry(folder: number, name: string): Promise<void> {
  const target = within(folder, name)
  for (let attempt = 1; ; attempt += 1) {
    try {
      const stats = lstatSync(target)
      if (stats.isDirectory()) await removeFolder(target)
      else if (stats.size > SMALL_BYTES) await unlink(target)
      else unlinkSync(target)
      return
    } catch (error) {
      const code = systemErrorCode(error) ?? ''
      if (code === 'ENOENT') return
      if (!['ENOTEMPTY', 'ENOTDIR', 'ELOOP', 'EISDIR'].includes(code) || attempt === MAX_ATTEMPTS) throw error
    }
  }
}

async function removeFolder(target: Buffer): Promise<void> {
  const fd = openSync(target, OPEN_FOLDER | constants.O_NOFOLLOW)
  try {
    for await (const entry of entriesOf(fd)) await removeEntry(fd, entry)
  } finally {
    closeSync(fd)
  }
  rmdirSync(target)
}
