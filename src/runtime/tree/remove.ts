/** Removes entries of an open folder with their content, even while a container changes the folder. */
import { closeSync, constants, lstatSync, openSync, rmdirSync, unlinkSync } from 'node:fs'
import { unlink } from 'node:fs/promises'
import { systemErrorCode } from '../../base/errors.ts'
import { entriesOf, toText, within } from './names.ts'
import { OPEN_FOLDER, openInRoot } from './syscalls.ts'
import { entriesBelow } from './walk.ts'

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

/**
 * Removes the unwanted entries below a folder. An unwanted folder stays if it contains a wanted entry.
 *
 * @param root a path that only the host can change
 * @param isUnwanted receives the path below the root, as text
 * @throws the system's error
 */
export async function removeWhere(root: string, isUnwanted: (path: string) => boolean): Promise<void> {
  const rootFd = openSync(root, OPEN_FOLDER)
  /** The unwanted folders around the current entry. Each is removed when the walk leaves it. */
  const around: string[] = []
  const leaveFor = (path: string): void => {
    for (let last = around.at(-1); last !== undefined && !path.startsWith(`${last}/`); last = around.at(-1))
      removeAt(rootFd, around.pop() ?? '', rmdirSync)
  }
  try {
    for await (const { path, stats } of entriesBelow(rootFd)) {
      leaveFor(path)
      if (!isUnwanted(toText(path))) around.length = 0
      else if (stats.isDirectory()) around.push(path)
      else removeAt(rootFd, path, unlinkSync)
    }
    leaveFor('')
  } finally {
    closeSync(rootFd)
  }
}

/** @param path a byte string */
function removeAt(rootFd: number, path: string, remove: (entry: Buffer) => void): void {
  const name = path.lastIndexOf('/') + 1
  const parent = openInRoot(rootFd, Buffer.from(path.slice(0, name), 'latin1'), OPEN_FOLDER)
  try {
    remove(within(parent, path.slice(name)))
  } finally {
    closeSync(parent)
  }
}
