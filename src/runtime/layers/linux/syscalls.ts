/**
 * Provides system calls that Node lacks and layers need. All are synchronous and short, except `mountLater` and
 * `syncFilesystem`, which run on libuv's pool. Errors have `code` and `syscall` like those of Node.
 */
import { closeSync, openSync } from 'node:fs'
import { getSystemErrorName } from 'node:util'
import koffi from 'koffi'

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

const libc = koffi.load(null)
const cMount = libc.func(
  'int mount(const char *source, const char *target, const char *type, unsigned long flags, const char *data)',
)
const cUmount2 = libc.func('int umount2(const char *target, int flags)')
const cMknod = libc.func('int mknod(const char *path, unsigned int mode, unsigned long device)')
const cLsetxattr = libc.func(
  'int lsetxattr(const char *path, const char *name, const char *value, size_t size, int flags)',
)
const cSyncfs = libc.func('int syncfs(int fd)')
const cSocketpair = libc.func('int socketpair(int domain, int type, int protocol, int *fds)')
const cSetsockopt = libc.func('int setsockopt(int fd, int level, int name, const int *value, unsigned int size)')

function systemError(syscall: string, path: string): NodeJS.ErrnoException {
  const errno = koffi.errno()
  const code = getSystemErrorName(-errno)
  const error: NodeJS.ErrnoException = new Error(`${syscall} ${path}: ${code}`)
  error.code = code
  error.errno = -errno
  error.syscall = syscall
  error.path = path
  return error
}

/** Calls mount(2). `data` has at most 4,095 bytes, because the kernel copies one page. */
export function mount(source: string, target: string, type: string, flags: number, data: string): void {
  if (cMount(source, target, type, flags, data) !== 0) throw systemError('mount', target)
}

/** Calls mount(2) off the main thread. While containers start, the call waits for the mounts of their OCI runtimes. */
export async function mountLater(
  source: string,
  target: string,
  type: string,
  flags: number,
  data: string,
): Promise<void> {
  const result = await new Promise<number>((resolve, reject) => {
    cMount.async(source, target, type, flags, data, (thrown: unknown, returned: number) => {
      if (thrown instanceof Error) reject(thrown)
      else resolve(returned)
    })
  })
  // `errno` is lost with the other thread. Try again here to get the reason.
  if (result !== 0) mount(source, target, type, flags, data)
}

/** Calls umount2(2). */
export function unmount(target: string, flags: number): void {
  if (cUmount2(target, flags) !== 0) throw systemError('umount2', target)
}

/** Creates a character device 0:0, which overlayfs treats as a deleted file. */
export function makeWhiteout(path: string): void {
  if (cMknod(path, S_IFCHR, 0) !== 0) throw systemError('mknod', path)
}

export const OPAQUE = 'trusted.overlay.opaque'

/** Hides everything that lower layers have in this folder. */
export function makeOpaque(path: string): void {
  if (cLsetxattr(path, OPAQUE, 'y', 1, 0) !== 0) throw systemError('lsetxattr', path)
}

/**
 * Creates two connected sockets. The writer can be about `bytes` ahead of the reader. Without CAP_NET_ADMIN, the
 * kernel's default applies instead.
 *
 * @returns descriptors that the caller closes
 */
export function openSocketPair(bytes: number): { readonly reader: number; readonly writer: number } {
  const fds = new Int32Array(2)
  if (cSocketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds) !== 0) throw systemError('socketpair', 'AF_UNIX')
  const [reader = -1, writer = -1] = fds
  // The kernel doubles the value.
  cSetsockopt(writer, SOL_SOCKET, SO_SNDBUFFORCE, Int32Array.of(bytes / 2), 4)
  return { reader, writer }
}

/** Calls syncfs(2) off the main thread for the filesystem that contains `folder`. */
export function syncFilesystem(folder: string): Promise<void> {
  const fd = openSync(folder, 'r')
  return new Promise((resolve, reject) => {
    cSyncfs.async(fd, (error: unknown, result: number) => {
      closeSync(fd)
      if (error !== null && error !== undefined)
        reject(error instanceof Error ? error : new Error(`syncfs ${folder} failed`))
      else if (result !== 0) reject(new Error(`syncfs ${folder} failed`))
      else resolve()
    })
  })
}
