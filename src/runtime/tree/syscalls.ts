/** Provides system calls that Node lacks and that take descriptors instead of paths. Short ones are synchronous. */
import { constants } from 'node:fs'
import { libc, systemError } from '../../shared/base/libc.ts'
import { within } from './names.ts'

/** The number is the same on every architecture. */
const SYS_OPENAT2 = 437
const RESOLVE_IN_ROOT = 0x10
const RESOLVE_NO_MAGICLINKS = 0x02
/** Fails with ELOOP instead of following a link. */
export const RESOLVE_NO_SYMLINKS = 0x04
/** Fails with EXDEV instead of entering another mount. */
export const RESOLVE_NO_XDEV = 0x01
/** Fails with EXDEV at an absolute link, and at a `..` that would leave the root. */
export const RESOLVE_BENEATH = 0x08
const O_CLOEXEC = 0o2000000
const O_PATH = 0o10000000
const AT_FDCWD = -100
const AT_SYMLINK_FOLLOW = 0x400
const SYNC_FILE_RANGE_WRITE = 2
const SEEK_SET = 0
const SEEK_DATA = 3
const SEEK_HOLE = 4
export const PATH_MAX = 4_096
const SECOND_NS = 1_000_000_000n
/** XATTR_LIST_MAX and XATTR_SIZE_MAX of Linux. */
export const MAX_ATTRIBUTE_BYTES = 65_536

/** Opens only the path, not the file. This never blocks on a pipe and has no effect on a device. */
export const OPEN_PATH = O_PATH
/** O_DIRECTORY comes from Node, because its value differs between amd64 and arm64. */
export const OPEN_DIRECTORY = O_PATH | constants.O_DIRECTORY

const terminated = (path: Buffer): Buffer => Buffer.concat([path, Buffer.alloc(1)])

/**
 * Opens a path like a process whose root directory is `rootFd`. Symbolic links and `..` never lead out of it, even when
 * the tree changes at the same time.
 *
 * @param resolve further restrictions of openat2(2)
 * @returns a descriptor that the caller closes
 * @throws the system's error
 */
export function openInRoot(rootFd: number, path: string | Buffer, flags: number, resolve = 0): number {
  const how = Buffer.alloc(24)
  how.writeBigUInt64LE(BigInt(flags | O_CLOEXEC), 0)
  // Both flags keep the path inside the root. The kernel accepts only one of them.
  const confinement = (resolve & RESOLVE_BENEATH) === 0 ? RESOLVE_IN_ROOT : RESOLVE_BENEATH
  how.writeBigUInt64LE(BigInt(confinement | RESOLVE_NO_MAGICLINKS | resolve), 16)
  const name = terminated(Buffer.from(path.length === 0 ? '.' : path))
  // The kernel returns EAGAIN when a file is renamed at the same time. A few retries are enough, except against an
  // attacker.
  for (let attempt = 0; ; attempt += 1) {
    const fd = libc.openat2(SYS_OPENAT2, rootFd, name, how, how.length)
    if (fd >= 0) return fd
    const error = systemError('openat2', path.toString())
    if (error.code !== 'EAGAIN' || attempt >= 10) throw error
  }
}

/**
 * Creates a hard link to an open file. Does not follow a link at `target`.
 *
 * @throws the system's error
 */
export function linkFile(fd: number, target: Buffer): void {
  if (libc.linkat(AT_FDCWD, `/proc/self/fd/${fd}`, AT_FDCWD, terminated(target), AT_SYMLINK_FOLLOW) !== 0)
    throw systemError('linkat', target.toString())
}

/**
 * Returns the target of a symbolic link that was opened with OPEN_PATH and O_NOFOLLOW.
 *
 * @throws the system's error
 */
export function readLink(fd: number): Buffer {
  const target = Buffer.alloc(PATH_MAX)
  const length = libc.readlinkat(fd, '', target, target.length)
  if (length < 0) throw systemError('readlinkat', `descriptor ${fd}`)
  return target.subarray(0, length)
}

/**
 * Creates a pipe or device. `mode` includes the file type. Does not follow a link at `path`.
 *
 * @throws the system's error
 */
export function makeNode(path: Buffer, mode: number, device: number): void {
  if (libc.mknod(terminated(path), mode, device) !== 0) throw systemError('mknod', path.toString())
}

/**
 * Creates a pipe or device without permissions in an open directory. `name` is a byte string, and `fileType` like
 * S_IFIFO.
 */
export type NodeMaker = (directory: number, name: string, fileType: number, device: number) => void | Promise<void>

/** See `NodeMaker`. @throws the system's error */
export function makeNodeIn(directory: number, name: string, fileType: number, device: number): void {
  makeNode(within(directory, name), fileType, device)
}

/**
 * Sets the times of an open file in nanoseconds since 1970. Node only supports microseconds.
 *
 * @throws the system's error
 */
export function setTimes(fd: number, accessedNs: bigint, changedNs: bigint): void {
  const times = [accessedNs, changedNs].flatMap((ns) => {
    const rest = ((ns % SECOND_NS) + SECOND_NS) % SECOND_NS
    return [(ns - rest) / SECOND_NS, rest]
  })
  // The first call is faster, but refuses descriptors that were opened with OPEN_PATH.
  if (libc.futimens(fd, times) !== 0 && libc.utimensat(AT_FDCWD, `/proc/self/fd/${fd}`, times, 0) !== 0)
    throw systemError('utimensat', `descriptor ${fd}`)
}

/**
 * Finds the next part of a file from `offset` on that is not a hole. Returns undefined when only a hole follows.
 *
 * @throws the system's error
 */
export function nextData(fd: number, offset: number): { readonly start: number; readonly end: number } | undefined {
  const start = libc.lseek(fd, offset, SEEK_DATA)
  const end = start < 0 ? start : libc.lseek(fd, start, SEEK_HOLE)
  if (end >= 0) return { start, end }
  const error = systemError('lseek', `descriptor ${fd}`)
  if (error.code === 'ENXIO') return undefined
  throw error
}

/**
 * Copies bytes to the same offset of another file, inside the kernel. On XFS and Btrfs, the files then share their
 * blocks (a reflink).
 *
 * @returns the number of bytes; 0 after any error. The caller then reads and writes, which reports a real error.
 */
export async function copyRange(from: number, to: number, offset: number, size: number): Promise<number> {
  const copied = await libc.copyFileRange(from, [offset], to, [offset], size, 0)
  if (copied > 0) return copied
  // Between different kinds of filesystems, only sendfile(2) works.
  return libc.lseek(to, offset, SEEK_SET) < 0 ? 0 : Math.max(0, await libc.sendfile(to, from, [offset], size))
}

/** Starts to write a part of a file to the disk, so that a later sync is shorter. Only that sync reports errors. */
export async function startWriteback(fd: number, offset: number, size: number): Promise<void> {
  await libc.syncFileRange(fd, offset, size, SYNC_FILE_RANGE_WRITE)
}

/** Returns the names of an open file's extended attributes as byte strings; none if the filesystem has no support. */
export function attributeNames(fd: number): readonly string[] {
  const path = `/proc/self/fd/${fd}`
  // Most files have no attributes. These checks need no buffer. The first is faster, but fails with OPEN_PATH.
  if (libc.flistxattr(fd, null, 0) === 0 || libc.listxattr(path, null, 0) <= 0) return []
  const names = Buffer.allocUnsafe(MAX_ATTRIBUTE_BYTES)
  const length = libc.listxattr(path, names, names.length)
  return length <= 0 ? [] : names.toString('latin1', 0, length - 1).split('\0')
}

/**
 * Sets an extended attribute of an open file. Does nothing when the filesystem does not support it.
 *
 * @param name name as a byte string
 * @param value value as a byte string
 * @throws the system's error
 */
export function setAttribute(fd: number, name: string, value: string): void {
  const bytes = Buffer.from(value, 'latin1')
  if (libc.setxattr(`/proc/self/fd/${fd}`, terminated(Buffer.from(name, 'latin1')), bytes, bytes.length, 0) === 0)
    return
  const error = systemError('setxattr', name)
  if (error.code !== 'ENOTSUP' && error.code !== 'EOPNOTSUPP') throw error
}

/** Returns an extended attribute of an open file as a byte string, or undefined when there is none. */
export function getAttribute(fd: number, name: string): string | undefined {
  const value = Buffer.allocUnsafe(MAX_ATTRIBUTE_BYTES)
  const length = Number(
    libc.getxattr(`/proc/self/fd/${fd}`, terminated(Buffer.from(name, 'latin1')), value, value.length),
  )
  return length < 0 ? undefined : value.toString('latin1', 0, length)
}
