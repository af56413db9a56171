/** Removes entries of an open directory with their content, even while a container changes the directory. */
import { randomUUID } from 'node:crypto'
import { close, closeSync, constants, fstatSync, openSync, renameSync, rmdirSync, unlinkSync } from 'node:fs'
import { unlink } from 'node:fs/promises'
import { promisify } from 'node:util'
import pLimit from 'p-limit'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { conflict, systemErrorCode } from '../../shared/base/errors.ts'
import { readEntries, toText, within } from './names.ts'
import { OPEN_DIRECTORY, OPEN_PATH, openInRoot, RESOLVE_NO_XDEV } from './syscalls.ts'
import { entriesBelow } from './walk.ts'
import { openSealed } from './sealed.ts'

/** Maximum number of attempts when a container keeps creating new entries. */
const MAX_ATTEMPTS = 8
/** Larger files are removed off the main thread: freeing a gigabyte takes some tenths of a second. */
const SMALL_BYTES = 1 << 20
/** Each level keeps two descriptors open. Deeper directories are moved to the top, and removed from there. */
const MAX_DEPTH = 32

/**
 * Removes an entry. Removes a link itself, never its target. Does nothing when the entry does not exist.
 *
 * @param name name as a byte string
 * @throws conflict `mount-point`; the system's error
 */
export async function removeEntry(directory: number, name: string): Promise<void> {
  await removeBelow(directory, name, undefined, 0)
}

/** The outermost directory that is being removed. */
interface Top {
  readonly fd: number
  hasNewEntries: boolean
}

async function removeBelow(directory: number, name: string, top: Top | undefined, depth: number): Promise<void> {
  const target = within(directory, name)
  for (let attempt = 1; ; attempt += 1) {
    try {
      using stack = new DisposableStack()
      const fd = stack.adopt(openUnlessMounted(directory, name), closeSync)
      const stats = fstatSync(fd)
      // Close a file first. Otherwise the kernel would free its blocks only at the close, on the main thread.
      if (!stats.isDirectory()) stack.dispose()
      if (stats.isDirectory()) await removeDirectory(fd, target, top, depth)
      else if (stats.size > SMALL_BYTES) await unlink(target)
      else unlinkSync(target)
      return
    } catch (error) {
      const code = systemErrorCode(error) ?? ''
      if (code === 'ENOENT') return
      // Only the outermost directory is retried. Otherwise the attempts of all levels would multiply.
      if (!['ENOTEMPTY', 'ENOTDIR', 'EISDIR'].includes(code) || top || attempt === MAX_ATTEMPTS) throw error
    }
  }
}

/**
 * Opens an entry, and refuses a mount point. The kernel refuses to delete only the mount points of the caller's own
 * namespace. Deleting a container's mount point would succeed, and would unmount it.
 */
function openUnlessMounted(directory: number, name: string): number {
  try {
    return openInRoot(directory, Buffer.from(name, 'latin1'), OPEN_PATH | constants.O_NOFOLLOW, RESOLVE_NO_XDEV)
  } catch (cause) {
    if (systemErrorCode(cause) !== 'EXDEV') throw cause
    throw conflict('mount-point', `cannot replace "${toText(name)}": it is a mount point: device or resource busy`, {
      cause,
    })
  }
}

async function removeDirectory(fd: number, target: Buffer, outer: Top | undefined, depth: number): Promise<void> {
  if (outer && depth === MAX_DEPTH) {
    renameSync(target, within(outer.fd, randomUUID()))
    outer.hasNewEntries = true
    return
  }
  const top = outer ?? { fd, hasNewEntries: false }
  do {
    if (!outer) top.hasNewEntries = false
    for await (const entry of readEntries(fd)) await removeBelow(fd, entry, top, depth + 1)
  } while (!outer && top.hasNewEntries)
  rmdirSync(target)
}

/**
 * Removes the matching entries below a directory. A matching directory stays if it contains an entry that is kept.
 *
 * @param root a path that only the host can change
 * @param shouldRemove receives the path below the root, as text
 * @throws the system's error
 */
export async function removeWhere(root: string, shouldRemove: (path: string) => boolean): Promise<void> {
  const rootFd = openSealed(root, 'write')
  /** The matching directories around the current entry. Each is removed when the walk leaves it. */
  const around: string[] = []
  const leaveFor = (path: string): void => {
    for (let last = around.at(-1); last !== undefined && !path.startsWith(`${last}/`); last = around.at(-1))
      removeAt(rootFd, around.pop() ?? '', rmdirSync)
  }
  try {
    for await (const { path, stats } of entriesBelow(rootFd)) {
      leaveFor(path)
      if (!shouldRemove(toText(path))) around.length = 0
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
  const parent = openInRoot(rootFd, Buffer.from(path.slice(0, name), 'latin1'), OPEN_DIRECTORY)
  try {
    remove(within(parent, path.slice(name)))
  } finally {
    closeSync(parent)
  }
}

/** Half of libuv's pool stays free for other work. */
const closings = pLimit(2)

/**
 * Lets the kernel free a file or a mount off the main thread. That can take many seconds if a container has written
 * much. The kernel does the work when the last descriptor closes, so this function keeps one open while `drop` runs.
 *
 * @param path a path that only the host can change
 * @param drop deletes or unmounts the path; it is called before this function returns
 * @returns a promise that never rejects
 * @throws the system's error; the error of `drop`
 */
export function freeLater(path: string, drop: () => void): Promise<void> {
  const fd = openSync(path, OPEN_PATH)
  try {
    drop()
  } catch (error) {
    closeSync(fd)
    throw error
  }
  return closeLater(fd)
}

/** Closes a descriptor off the main thread. Never rejects. */
export function closeLater(fd: number): Promise<void> {
  return bestEffort('close a deleted file', () => closings(() => promisify(close)(fd)))
}
