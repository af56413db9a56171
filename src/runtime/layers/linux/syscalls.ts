/**
 * Provides system calls that Node lacks and layers need. All are synchronous and short, except `mountLater` and
 * `syncFilesystem`, which run on libuv's pool. Errors have `code` and `syscall` like Node's errors.
 */
import { closeSync, openSync } from 'node:fs'
import pLimit from 'p-limit'
import { libc, systemError } from '../../../shared/base/libc.ts'

export const MS_BIND = 0x1000
export const MS_REC = 0x4000
export const MS_NOSUID = 2
export const MS_NODEV = 4
export const MS_NOEXEC = 8
export const MS_REMOUNT = 32
export const MS_PRIVATE = 1 << 18
export const MS_SLAVE = 1 << 19
export const MS_SHARED = 1 << 20
/** The flags for private, slave and shared propagation. */
export const MS_PROPAGATION = 7 << 18
export const MNT_DETACH = 2

const S_IFCHR = 0o020000
const AF_UNIX = 1
const SOCK_STREAM = 1
const SOCK_CLOEXEC = 0o2000000
const SOL_SOCKET = 1
const SO_SNDBUFFORCE = 32

/**
 * Calls mount(2). `data` has at most 4,095 bytes, because the kernel copies one page.
 * @throws the system's error
 */
export function mount(source: string, target: string, type: string, flags: number, data: string): void {
  if (libc.mount(source, target, type, flags, data) !== 0) throw systemError('mount', target)
}

/**
 * Calls mount(2) off the main thread. While containers start, the call waits for the mounts of their OCI runtimes.
 * @throws the system's error
 */
export async function mountLater(
  source: string,
  target: string,
  type: string,
  flags: number,
  data: string,
): Promise<void> {
  const result = await libc.mountOnPool(source, target, type, flags, data)
  // `errno` is lost with the other thread. Try again here to get the reason.
  if (result !== 0) mount(source, target, type, flags, data)
}

/**
 * Calls umount2(2).
 * @throws the system's error
 */
export function unmount(target: string, flags: number): void {
  if (libc.umount2(target, flags) !== 0) throw systemError('umount2', target)
}

const toCString = (bytes: string): Buffer => Buffer.from(`${bytes}\0`, 'latin1')

/**
 * Creates a character device 0:0, which overlayfs treats as a deleted file. @param path a byte string
 * @throws the system's error
 */
export function makeWhiteout(path: string): void {
  if (libc.mknod(toCString(path), S_IFCHR, 0) !== 0) throw systemError('mknod', path)
}

export const OPAQUE = 'trusted.overlay.opaque'

/**
 * Hides everything that lower layers have in this directory. @param path a byte string
 * @throws the system's error
 */
export function makeOpaque(path: string): void {
  if (libc.lsetxattr(toCString(path), OPAQUE, 'y', 1, 0) !== 0) throw systemError('lsetxattr', path)
}

/**
 * Creates two connected sockets. The writer can be about `bytes` ahead of the reader. Without CAP_NET_ADMIN, the
 * kernel's default applies instead.
 *
 * @returns descriptors that the caller closes
 * @throws the system's error
 */
export function openSocketPair(bytes: number): { readonly reader: number; readonly writer: number } {
  const fds = new Int32Array(2)
  if (libc.socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) !== 0) throw systemError('socketpair', 'AF_UNIX')
  const [reader = -1, writer = -1] = fds
  // The kernel doubles the value.
  libc.setsockopt(writer, SOL_SOCKET, SO_SNDBUFFORCE, Int32Array.of(bytes / 2), 4)
  return { reader, writer }
}

/** libuv has four threads. If slow syncs took all of them, the disk probe would wait too, and report a hung disk. */
const limitSyncs = pLimit(2)

/**
 * Calls syncfs(2) off the main thread for the filesystem that contains `directory`.
 * @throws the system's error
 */
export async function syncFilesystem(directory: string): Promise<void> {
  const fd = openSync(directory, 'r')
  try {
    if ((await limitSyncs(() => libc.syncfs(fd))) !== 0) throw new Error(`syncfs ${directory} failed`)
  } finally {
    closeSync(fd)
  }
}
