/** Reads and creates files below a root that an attacker may control. No path leads out of the root. */
import {
  closeSync,
  constants,
  fstatSync,
  lchownSync,
  lstatSync,
  mkdirSync,
  opendirSync,
  openSync,
  readlinkSync,
  readSync,
  statfsSync,
  type Stats,
} from 'node:fs'
import { hasCode, invalidArgument, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import type { Owner } from './attributes.ts'
import { OPEN_DIRECTORY, OPEN_PATH, openInRoot, PATH_MAX, RESOLVE_NO_SYMLINKS, RESOLVE_NO_XDEV } from './syscalls.ts'

/** Maximum size of a text file. */
const MAX_TEXT_BYTES = 4 << 20
/** Maximum size of /etc/passwd and /etc/group. A thousand users need 50 KB. */
const MAX_ACCOUNTS_BYTES = 1 << 20
/** The types of procfs and sysfs (statfs(2)). Reading their files has effects: /proc/kmsg consumes the kernel's log. */
const KERNEL_FILE_SYSTEMS = [0x9fa0, 0x62656572]
/** The errors of a path that leads to no file within the root. */
const NO_FILE = ['ENOENT', 'ENOTDIR', 'ELOOP', 'ENAMETOOLONG', 'EXDEV']

/**
 * Runs `action` with a descriptor of the root directory.
 *
 * @param root a path that only the host can change
 */
export function withRoot<T>(root: string | Buffer, action: (rootFd: number) => T): T {
  const fd = openSync(root, constants.O_RDONLY | constants.O_DIRECTORY)
  try {
    return action(fd)
  } finally {
    closeSync(fd)
  }
}

/** Returns a path by which other processes can open a file, as long as this process keeps the descriptor open. */
export const sharedPathOf = (fd: number): string => `/proc/${process.pid}/fd/${fd}`

/**
 * Opens the root of the mount namespace that contains a directory. This undoes chroot(2).
 *
 * @returns a descriptor (OPEN_DIRECTORY) that the caller closes
 * @throws the system's error
 */
export function openTop(directory: string): number {
  let fd = openSync(directory, OPEN_DIRECTORY)
  // The limit ends a race with a container that keeps moving the directory down.
  for (let level = 0; level < PATH_MAX; level += 1) {
    const inner = fd
    try {
      if (readlinkSync(`/proc/self/fd/${inner}`) === '/') break
      fd = openSync(`/proc/self/fd/${inner}/..`, OPEN_DIRECTORY)
    } catch (error) {
      closeSync(inner)
      throw error
    }
    closeSync(inner)
  }
  return fd
}

/**
 * Opens a regular file for reading. Never opens pipes and devices, because that can block or have effects.
 *
 * @returns a descriptor that the caller closes
 * @throws invalid-argument `not-a-file`; the system's error
 */
export function openFileInRoot(rootFd: number, path: string | Buffer, resolve = 0): number {
  const found = openInRoot(rootFd, path, OPEN_PATH, resolve)
  try {
    if (!fstatSync(found).isFile() || KERNEL_FILE_SYSTEMS.includes(statfsSync(`/proc/self/fd/${found}`).type))
      throw invalidArgument('not-a-file', `cannot read ${path.toString()}: it is not a regular file`)
    return openSync(`/proc/self/fd/${found}`, constants.O_RDONLY | constants.O_NONBLOCK)
  } finally {
    closeSync(found)
  }
}

/**
 * Returns the attributes of the file at a path, after following links inside the root. Returns undefined when there is
 * none.
 */
export function statInRoot(rootFd: number, path: string): Stats | undefined {
  let fd: number
  try {
    fd = openInRoot(rootFd, path, OPEN_PATH)
  } catch (error) {
    if (['ENOENT', 'ENOTDIR', 'ELOOP'].includes(systemErrorCode(error) ?? '')) return undefined
    throw error
  }
  try {
    return fstatSync(fd)
  } finally {
    closeSync(fd)
  }
}

/**
 * Opens a directory without following links. Returns undefined if the path leads to something else.
 *
 * @param path a byte string
 */
export function openDirectoryAt(rootFd: number, path: string): number | undefined {
  return unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP', 'ENAMETOOLONG'], () =>
    openInRoot(rootFd, Buffer.from(path, 'latin1'), OPEN_DIRECTORY, RESOLVE_NO_SYMLINKS),
  )
}

export function isEmptyDirectory(directory: number): boolean {
  const entries = opendirSync(`/proc/self/fd/${directory}`)
  try {
    return entries.readSync() === null
  } finally {
    entries.closeSync()
  }
}

/**
 * Returns the content of a regular file. It is empty when there is none or it is larger than `maxBytes`.
 *
 * @throws the system's error if the file cannot be read
 */
export function readBytesInRoot(root: string, path: string, maxBytes = MAX_TEXT_BYTES): Buffer {
  return withRoot(root, (rootFd) => readBytes(rootFd, path, maxBytes))
}

/** As `readBytesInRoot`, for a file that a program has written in UTF-8. */
export const readTextInRoot = (root: string, path: string, maxBytes?: number): string =>
  readBytesInRoot(root, path, maxBytes).toString()

function readBytes(rootFd: number, path: string, maxBytes: number, resolve = 0): Buffer {
  let fd: number
  try {
    fd = openFileInRoot(rootFd, path, resolve)
  } catch (error) {
    if (resolve === RESOLVE_NO_XDEV && systemErrorCode(error) === 'EXDEV') throw error
    if (hasCode(error, 'not-a-file') || NO_FILE.includes(systemErrorCode(error) ?? '')) return Buffer.alloc(0)
    throw error
  }
  try {
    const buffer = Buffer.allocUnsafe(Math.min(fstatSync(fd).size, maxBytes) + 1)
    let length = 0
    for (let got = 1; got > 0 && length < buffer.length; length += got)
      got = readSync(fd, buffer, length, buffer.length - length, length)
    return buffer.subarray(0, length > maxBytes ? 0 : length)
  } finally {
    closeSync(fd)
  }
}

interface Accounts {
  readonly passwd: string
  readonly group: string
}

/**
 * Returns the text of /etc/passwd and /etc/group, each '' when it is missing.
 * @throws invalid-argument `not-a-file`
 */
export function readAccounts(rootFd: number, resolve = 0): Accounts {
  return {
    passwd: readBytes(rootFd, '/etc/passwd', MAX_ACCOUNTS_BYTES, resolve).toString(),
    group: readBytes(rootFd, '/etc/group', MAX_ACCOUNTS_BYTES, resolve).toString(),
  }
}

/** Like `readAccounts`, but returns undefined when a file is on another mount. */
export function readAccountsOnMount(rootFd: number): Accounts | undefined {
  return unlessErrno(['EXDEV'], () => readAccounts(rootFd, RESOLVE_NO_XDEV))
}

/**
 * Creates a directory and its missing parents. New directories get the given owner.
 *
 * @throws the system's error when the path is not a directory
 */
export function makeDirectoryInRoot(root: string, path: string, owner?: Owner): void {
  withRoot(root, (rootFd) => closeSync(openNewDirectory(rootFd, path, owner)))
}

/**
 * Creates a directory like `makeDirectoryInRoot`.
 *
 * @returns a descriptor of the directory (OPEN_DIRECTORY) that the caller closes
 * @throws invalid-argument `tree-too-deep`
 */
export function openNewDirectory(rootFd: number, path: string, owner?: Owner): number {
  const parts = path.split('/').filter((part) => part !== '' && part !== '.')
  if (Buffer.byteLength(path) >= PATH_MAX)
    throw invalidArgument('tree-too-deep', `cannot create ${path.slice(0, 100)}…: the path is too long`)
  let directory = openInRoot(rootFd, '', OPEN_DIRECTORY)
  for (const [index, part] of parts.entries()) {
    const parent = directory
    try {
      // Only links and `..` need the whole path. Resolving it for each part would take seconds in a deep tree.
      const inner = part === '..' ? undefined : openOrMake(`/proc/self/fd/${parent}/${part}`, owner)
      directory = inner ?? openInRoot(rootFd, parts.slice(0, index + 1).join('/'), OPEN_DIRECTORY)
    } finally {
      closeSync(parent)
    }
  }
  return directory
}

/** Opens a directory, and creates it if nothing is there. Returns undefined if something else is there. */
function openOrMake(path: string, owner: Owner | undefined): number | undefined {
  try {
    if (lstatSync(path, { throwIfNoEntry: false }) === undefined) {
      mkdirSync(path, 0o755)
      if (owner !== undefined) lchownSync(path, owner.uid, owner.gid)
    }
  } catch (error) {
    if (systemErrorCode(error) !== 'EEXIST') throw error
  }
  return unlessErrno(['ENOTDIR'], () => openSync(path, OPEN_DIRECTORY | constants.O_NOFOLLOW))
}
