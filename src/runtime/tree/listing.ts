/**
 * Lists a tree that a container may change at any time, without opening its files. That is several times faster than
 * `entriesBelow`. A name may lead to another file by the time that the caller opens it.
 */
import { closeSync, constants, openSync, type Stats } from 'node:fs'
import { constants as osConstants } from 'node:os'
import { setImmediate } from 'node:timers/promises'
import { unlessErrno } from '../../shared/base/errors.ts'
import { errno, libc, systemError } from '../../shared/base/libc.ts'
import { openDirectoryAt } from './rooted.ts'
import { PATH_MAX } from './syscalls.ts'

/** AT_SYMLINK_NOFOLLOW and AT_NO_AUTOMOUNT. */
const STATX_FLAGS = 0x100 | 0x800
const STATX_BASIC_STATS = 0x7ff
const NAME_MAX = 255
/** The layout of `linux_dirent64`. */
const DIRENT = { lengthOffset: 16, nameOffset: 19 }

/** The part of `Stats` that a listing has. */
export type FileFacts = Pick<
  Stats,
  'ino' | 'nlink' | 'size' | 'blocks' | 'ctimeMs' | 'isFile' | 'isDirectory' | 'isSymbolicLink'
>

export interface ListedEntry {
  /** Both are byte strings. */
  readonly name: string
  readonly path: string
  readonly stats: FileFacts
}

/** Holds the entries of one list, at most 170. Between two lists, other work can run. */
const direntBuffer = Buffer.alloc(4_096)
const nameBuffer = Buffer.alloc(NAME_MAX + 1)
const statxBuffer = Buffer.alloc(256)
const readLong = (offset: number): number =>
  statxBuffer.readUInt32LE(offset) + statxBuffer.readUInt32LE(offset + 4) * 2 ** 32

/** Reads the last result of statx(2), whose layout is the same on amd64 and arm64. */
class StatxFacts implements FileFacts {
  readonly nlink = statxBuffer.readUInt32LE(16)
  readonly #type = statxBuffer.readUInt16LE(28) & constants.S_IFMT
  readonly ino = readLong(32)
  readonly size = readLong(40)
  readonly blocks = readLong(48)
  /** Computed as Node does, so that the two can be compared. */
  readonly ctimeMs = readLong(96) * 1_000 + statxBuffer.readUInt32LE(104) / 1e6

  isFile(): boolean {
    return this.#type === constants.S_IFREG
  }

  isDirectory(): boolean {
    return this.#type === constants.S_IFDIR
  }

  isSymbolicLink(): boolean {
    return this.#type === constants.S_IFLNK
  }
}

/**
 * Returns the facts of an entry in an open directory, or undefined if there is none. Follows no link.
 *
 * @param name a byte string from a directory
 * @throws the system's error
 */
export function statEntry(directory: number, name: string): FileFacts | undefined {
  // Some file systems, such as ZFS, allow longer names.
  const terminated = name.length > NAME_MAX ? Buffer.alloc(name.length + 1) : nameBuffer
  terminated[terminated.write(name, 'latin1')] = 0
  if (libc.statx(directory, terminated, STATX_FLAGS, STATX_BASIC_STATS, statxBuffer) === 0) return new StatxFacts()
  // Creating an error would take longer than the call.
  const number = errno()
  if (number === osConstants.errno.ENOENT) return undefined
  throw systemError('statx', name, number)
}

/** Returns the next names of an open directory, or undefined at its end. Node's `Dir` is slower. */
function readNames(fd: number): string[] | undefined {
  const length = libc.getdents64(fd, direntBuffer, direntBuffer.length)
  // The directory may have been deleted after it was opened.
  if (length === 0 || (length < 0 && errno() === osConstants.errno.ENOENT)) return undefined
  if (length < 0) throw systemError('getdents64', `descriptor ${fd}`)
  const text = direntBuffer.toString('latin1', 0, length)
  const names: string[] = []
  for (let at = 0; at < length; at += direntBuffer.readUInt16LE(at + DIRENT.lengthOffset)) {
    const name = text.slice(at + DIRENT.nameOffset, text.indexOf('\0', at + DIRENT.nameOffset))
    if (name !== '.' && name !== '..') names.push(name)
  }
  return names
}

/** Yields the names in an open directory as byte strings, in short lists. Each list is sorted. */
export async function* listNames(directory: number): AsyncGenerator<readonly string[]> {
  const fd = unlessErrno(['ENOENT'], () => openSync(`/proc/self/fd/${directory}`, constants.O_DIRECTORY))
  if (fd === undefined) return
  try {
    for (let names = readNames(fd); names !== undefined; names = readNames(fd)) {
      yield names.sort()
      await setImmediate()
    }
  } finally {
    closeSync(fd)
  }
}

/**
 * Yields everything below an open directory, in short lists and in no useful order. Directories whose path is longer
 * than PATH_MAX are not entered, which limits the number of open descriptors.
 */
export async function* listTree(directory: number, prefix = ''): AsyncGenerator<readonly ListedEntry[]> {
  for await (const names of listNames(directory)) {
    const entries: ListedEntry[] = []
    for (const name of names) {
      const stats = statEntry(directory, name)
      if (stats !== undefined) entries.push({ name, path: prefix + name, stats })
    }
    yield entries
    for (const { name, path, stats } of entries) {
      const inner = stats.isDirectory() && path.length <= PATH_MAX ? openDirectoryAt(directory, name) : undefined
      if (inner === undefined) continue
      try {
        yield* listTree(inner, `${path}/`)
      } finally {
        closeSync(inner)
      }
    }
  }
}
