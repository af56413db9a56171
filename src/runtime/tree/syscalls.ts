/** Provides system calls that Node lacks and that take descriptors instead of paths. Short ones are synchronous. */
import { constants } from 'node:fs'
import { getSystemErrorName, promisify } from 'node:util'
import koffi from 'koffi'

const libc = koffi.load(null)
const cSyscall = libc.func('long syscall(long number, int folder, const void *path, void *how, size_t size)')
const cLinkat = libc.func('int linkat(int from, const char *source, int to, const void *target, int flags)')
const cReadlinkat = libc.func('intptr_t readlinkat(int fd, const char *path, _Out_ uint8_t *target, size_t size)')
const cMknod = libc.func('int mknod(const void *path, unsigned int mode, unsigned long device)')
const cUtimensat = libc.func('int utimensat(int folder, const char *path, const int64_t *times, int flags)')
const cFutimens = libc.func('int futimens(int fd, const int64_t *times)')
const cFlistxattr = libc.func('intptr_t flistxattr(int fd, void *names, size_t size)')
const cLseek = libc.func('int64_t lseek(int fd, int64_t offset, int whence)')
const cListxattr = libc.func('intptr_t listxattr(const char *path, _Out_ uint8_t *names, size_t size)')
const cGetxattr = libc.func('intptr_t getxattr(const char *path, const void *name, _Out_ uint8_t *value, size_t size)')
const cSetxattr = libc.func(
  'int setxattr(const char *path, const void *name, const uint8_t *value, size_t size, int flags)',
)

/** Declares a function that runs on libuv's pool. Its `errno` is lost with the other thread. */
const onPool = (declaration: string): ((...values: unknown[]) => Promise<number>) =>
  promisify(libc.func(declaration).async) as (...values: unknown[]) => Promise<number>
const cCopyFileRange = onPool(
  'intptr_t copy_file_range(int from, int64_t *fromOffset, int to, int64_t *toOffset, size_t size, unsigned int flags)',
)
const cSendfile = onPool('intptr_t sendfile(int to, int from, int64_t *offset, size_t size)')
const cSyncFileRange = onPool('int sync_file_range(int fd, int64_t offset, int64_t size, unsigned int flags)')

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
const MAX_ATTRIBUTE_BYTES = 65_536

/** Opens only the path, not the file. This never blocks on a pipe and has no effect on a device. */
export const OPEN_PATH = O_PATH
/** O_DIRECTORY comes from Node, because its value differs between amd64 and arm64. */
export const OPEN_FOLDER = O_PATH | constants.O_DIRECTORY

function failure(syscall: string, subject: string): NodeJS.ErrnoException {
  const errno = koffi.errno()
  const code = getSystemErrorName(-errno)
  return Object.assign(new Error(`${syscall} ${subject}: ${code}`), { code, errno: -errno, syscall })
}

const terminated = (path: Buffer): Buffer => Buffer.concat([path, Buffer.alloc(1)])

/**
 * Opens a path like a process whose root folder is `rootFd`. Symbolic links and `..` never lead out of it, even when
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
    const fd = Number(cSyscall(SYS_OPENAT2, rootFd, name, how, how.length))
    if (fd >= 0) return fd
    const error = failure('openat2', path.toString())
    if (error.code !== 'EAGAIN' || attempt >= 10) throw error
  }
}

/**
 * Creates a hard link to an open file. Does not follow a link at `target`.
 *
 * @throws the system's error
 */
export function linkFile(fd: number, target: Buffer): void {
  if (cLinkat(AT_FDCWD, `/proc/self/fd/${fd}`, AT_FDCWD, terminated(target), AT_SYMLINK_FOLLOW) !== 0)
    throw failure('linkat', target.toString())
}

/**
 * Returns the target of a symbolic link that was opened with OPEN_PATH and O_NOFOLLOW.
 *
 * @throws the system's error
 */
export function readLink(fd: number): Buffer {
  const target = Buffer.alloc(PATH_MAX)
  const length = Number(cReadlinkat(fd, '', target, target.length))
  if (length < 0) throw failure('readlinkat', `descriptor ${fd}`)
  return target.subarray(0, length)
}

/**
 * Creates a pipe or device. `mode` includes the file type. Does not follow a link at `path`.
 *
 * @throws the system's error
 */
export function makeNode(path: Buffer, mode: number, device: number): void {
  if (cMknod(terminated(path), mode, device) !== 0) throw failure('mknod', path.toString())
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
  if (cFutimens(fd, times) !== 0 && cUtimensat(AT_FDCWD, `/proc/self/fd/${fd}`, times, 0) !== 0)
    throw failure('utimensat', `descriptor ${fd}`)
}

/**
 * Finds the next part of a file from `offset` on that is not a hole. Returns undefined when only a hole follows.
 *
 * @throws the system's error
 */
export function nextData(fd: number, offset: number): { readonly start: number; readonly end: number } | undefined {
  const start = Number(cLseek(fd, offset, SEEK_DATA))
  if (start < 0) {
    const error = failure('lseek', `descriptor ${fd}`)
    if (error.code === 'ENXIO') return undefined
    throw error
  }
  return { start, end: Number(cLseek(fd, start, SEEK_HOLE)) }
}

/**
 * Copies bytes to the same offset of another file, inside the kernel. On XFS and Btrfs, the files then share their
 * blocks (a reflink).
 *
 * @returns the number of bytes; 0 after any error. The caller then reads and writes, which reports a real error.
 */
export async function copyRange(from: number, to: number, offset: number, size: number): Promise<number> {
  const copied = await cCopyFileRange(from, [offset], to, [offset], size, 0)
  if (copied > 0) return copied
  // Between different kinds of filesystems, only sendfile(2) works.
  return Number(cLseek(to, offset, SEEK_SET)) < 0 ? 0 : Math.max(0, await cSendfile(to, from, [offset], size))
}

/** Starts to write a part of a file to the disk, so that a later sync is shorter. Only that sync reports errors. */
export async function startWriteback(fd: number, offset: number, size: number): Promise<void> {
  await cSyncFileRange(fd, offset, size, SYNC_FILE_RANGE_WRITE)
}

/** Returns the names of an open file's extended attributes as byte strings; none if the filesystem has no support. */
export function attributeNames(fd: number): readonly string[] {
  const path = `/proc/self/fd/${fd}`
  // Most files have no attributes. These checks need no buffer. The first is faster, but fails with OPEN_PATH.
  if (cFlistxattr(fd, null, 0) === 0 || Number(cListxattr(path, null, 0)) <= 0) return []
  const names = Buffer.allocUnsafe(MAX_ATTRIBUTE_BYTES)
  const length = Number(cListxattr(path, names, names.length))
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
  if (cSetxattr(`/proc/self/fd/${fd}`, terminated(Buffer.from(name, 'latin1')), bytes, bytes.length, 0) === 0) return
  const error = failure('setxattr', name)
  if (error.code !== 'ENOTSUP' && error.code !== 'EOPNOTSUPP') throw error
}

/** Returns an extended attribute of an open file as a byte string, or undefined when there is none. */
export function getAttribute(fd: number, name: string): string | undefined {
  const value = Buffer.allocUnsafe(MAX_ATTRIBUTE_BYTES)
  const length = Number(cGetxattr(`/proc/self/fd/${fd}`, terminated(Buffer.from(name, 'latin1')), value, value.length))
  return length < 0 ? undefined : value.toString('latin1', 0, length)
}
