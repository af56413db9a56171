/**
 * The functions of the C library that Node lacks. This is the only module that loads native code with koffi.
 *
 * Each call returns what the C function returns: mostly -1 after an error. Read `errno` before
 * the next call. A function is looked up at its first call, so a C library that lacks one fails only there.
 */
import { writeSync } from 'node:fs'
import { getSystemErrorName, promisify } from 'node:util'
import { bestEffortSync } from './best-effort.ts'
import koffi from 'koffi'

type Bytes = NodeJS.TypedArray
/** Bytes must end with a zero. */
type Path = string | Uint8Array
type Offset = [number]
type Numbers<Count extends number, List extends number[] = []> = List['length'] extends Count
  ? List
  : Numbers<Count, [...List, number]>

const library = koffi.load(null)

type Call<Arguments extends readonly unknown[], Result = number> = (...values: Arguments) => Result

/** koffi does not know `ssize_t`, so such results are declared as `intptr_t`. */
function declare<Arguments extends readonly unknown[]>(prototype: string): Call<Arguments> {
  let call: Call<Arguments> | undefined
  return (...values) => (call ??= library.func(prototype) as Call<Arguments>)(...values)
}

/** Declares a function that runs on libuv's pool. Its `errno` is lost with the other thread. */
function onPool<Arguments extends readonly unknown[]>(prototype: string): Call<Arguments, Promise<number>> {
  let call: Call<Arguments, Promise<number>> | undefined
  return (...values) => (call ??= promisify(library.func(prototype).async) as NonNullable<typeof call>)(...values)
}

type MountArguments = [source: string | null, target: string, type: string | null, flags: number, data: string | null]
const MOUNT =
  'int mount(const char *source, const char *target, const char *type, unsigned long flags, const char *data)'
const LSEEK = 'int64_t lseek(int fd, int64_t offset, int whence)'

export const libc = {
  // Processes.
  exit: declare<[status: number]>('void _exit(int status)'),
  posixSpawn: onPool<[pid: [number], string, actions: Bytes, Bytes, argv: (string | null)[], env: (string | null)[]]>(
    'int posix_spawnp(_Out_ int *pid, const char *path, void *actions, void *attributes, const char **argv, const char **env)',
  ),
  spawnAttributesInit: declare<[Bytes]>('int posix_spawnattr_init(void *attributes)'),
  spawnAttributesFlags: declare<[Bytes, number]>('int posix_spawnattr_setflags(void *attributes, short flags)'),
  spawnAttributesDefaultSignals: declare<[Bytes, Bytes]>(
    'int posix_spawnattr_setsigdefault(void *attributes, void *set)',
  ),
  spawnActionsInit: declare<[Bytes]>('int posix_spawn_file_actions_init(void *actions)'),
  spawnActionsDestroy: declare<[Bytes]>('int posix_spawn_file_actions_destroy(void *actions)'),
  spawnActionsDup2: declare<[Bytes, number, number]>(
    'int posix_spawn_file_actions_adddup2(void *actions, int from, int to)',
  ),
  spawnActionsChdir: declare<[Bytes, string]>(
    'int posix_spawn_file_actions_addchdir_np(void *actions, const char *path)',
  ),
  waitpid: declare<[number, status: [number], number]>('int waitpid(int pid, _Out_ int *status, int options)'),
  pthreadSigmask: declare<[number, Bytes, null]>('int pthread_sigmask(int how, const void *set, void *old)'),
  setns: declare<Numbers<2>>('int setns(int fd, int kind)'),
  unshare: declare<[number]>('int unshare(int flags)'),
  fchdir: declare<[number]>('int fchdir(int fd)'),
  chroot: declare<[string]>('int chroot(const char *path)'),
  prctl: declare<Numbers<5>>('int prctl(int option, long a, long b, long c, long d)'),
  syscall: declare<Numbers<4>>('long syscall(long number, long a, long b, long c)'),

  // Descriptors.
  close: declare<[number]>('int close(int fd)'),
  dup3: declare<Numbers<3>>('int dup3(int from, int to, int flags)'),
  pipe2: declare<[[number, number], number]>('int pipe2(_Out_ int *fds, int flags)'),
  fcntl: declare<[number, number, type: 'int', number]>('int fcntl(int fd, int command, ...)'),
  ioctl: declare<[number, number, Bytes]>('int ioctl(int fd, unsigned long request, void *argument)'),
  memfdCreate: declare<[string, number]>('int memfd_create(const char *name, unsigned int flags)'),

  // Files.
  /** The C library has no function for this call. The first argument is its number. */
  openat2: declare<[number, number, Path, Bytes, number]>(
    'long syscall(long number, int directory, const void *path, void *how, size_t size)',
  ),
  statx: declare<[number, Path, number, number, Bytes]>(
    'int statx(int directory, const void *path, int flags, unsigned int mask, void *result)',
  ),
  getdents64: declare<[number, Bytes, number]>('intptr_t getdents64(int fd, void *entries, size_t size)'),
  linkat: declare<[number, string, number, Path, number]>(
    'int linkat(int from, const char *source, int to, const void *target, int flags)',
  ),
  readlinkat: declare<[number, string, Bytes, number]>(
    'intptr_t readlinkat(int fd, const char *path, void *target, size_t size)',
  ),
  mknod: declare<[Path, number, number]>('int mknod(const char *path, unsigned int mode, unsigned long device)'),
  utimensat: declare<[number, string, bigint[], number]>(
    'int utimensat(int directory, const char *path, const int64_t *times, int flags)',
  ),
  futimens: declare<[number, bigint[]]>('int futimens(int fd, const int64_t *times)'),
  lseek: declare<Numbers<3>>(LSEEK),
  lseekOnPool: onPool<Numbers<3>>(LSEEK),
  flistxattr: declare<[number, Bytes | null, number]>('intptr_t flistxattr(int fd, void *names, size_t size)'),
  listxattr: declare<[string, Bytes | null, number]>('intptr_t listxattr(const char *path, void *names, size_t size)'),
  getxattr: declare<[string, Path, Bytes | null, number]>(
    'intptr_t getxattr(const char *path, const void *name, void *value, size_t size)',
  ),
  setxattr: declare<[string, Path, Bytes, number, number]>(
    'int setxattr(const char *path, const void *name, const void *value, size_t size, int flags)',
  ),
  removexattr: declare<[string, Path]>('int removexattr(const char *path, const void *name)'),
  lsetxattr: declare<[Path, string, string, number, number]>(
    'int lsetxattr(const char *path, const char *name, const char *value, size_t size, int flags)',
  ),
  copyFileRange: onPool<[number, Offset, number, Offset, number, number]>(
    'intptr_t copy_file_range(int from, int64_t *fromOffset, int to, int64_t *toOffset, size_t size, unsigned int flags)',
  ),
  sendfile: onPool<[number, number, Offset, number]>(
    'intptr_t sendfile(int to, int from, int64_t *offset, size_t size)',
  ),
  syncFileRange: onPool<Numbers<4>>('int sync_file_range(int fd, int64_t offset, int64_t size, unsigned int flags)'),
  slowIoctl: onPool<[number, number, Bytes]>('int ioctl(int fd, unsigned long request, void *argument)'),
  syncfs: onPool<[number]>('int syncfs(int fd)'),

  // The page cache. Addresses are numbers: the kernel keeps them below 2^48 unless a program asks for more.
  getPageSize: declare<[]>('int getpagesize()'),
  fadvise: declare<Numbers<4>>('int posix_fadvise(int fd, int64_t offset, int64_t size, int advice)'),
  mmap: declare<Numbers<6>>('intptr_t mmap(intptr_t hint, size_t size, int access, int flags, int fd, int64_t offset)'),
  munmap: declare<Numbers<2>>('int munmap(intptr_t address, size_t size)'),
  mincore: declare<[number, number, Bytes]>('int mincore(intptr_t address, size_t size, void *pages)'),

  // Mounts. The last three need glibc 2.36.
  mount: declare<MountArguments>(MOUNT),
  statvfs: declare<[string, Bytes]>('int statvfs(const char *path, void *facts)'),
  mountOnPool: onPool<MountArguments>(MOUNT),
  umount2: declare<[string, number]>('int umount2(const char *target, int flags)'),
  openTree: declare<[number, string, number]>('int open_tree(int directory, const char *path, unsigned int flags)'),
  mountSetattr: declare<[number, string, number, Bytes, number]>(
    'int mount_setattr(int directory, const char *path, unsigned int flags, void *attributes, size_t size)',
  ),
  moveMount: declare<[number, string, number, string, number]>(
    'int move_mount(int from, const char *path, int to, const char *target, unsigned int flags)',
  ),

  // Sockets.
  socket: declare<Numbers<3>>('int socket(int family, int type, int protocol)'),
  socketpair: declare<[...Numbers<3>, Bytes]>('int socketpair(int family, int type, int protocol, void *fds)'),
  bind: declare<[number, Bytes, number]>('int bind(int fd, const void *address, unsigned int size)'),
  connect: declare<[number, Bytes, number]>('int connect(int fd, const void *address, unsigned int size)'),
  listen: declare<Numbers<2>>('int listen(int fd, int backlog)'),
  setsockopt: declare<[...Numbers<3>, Bytes, number]>(
    'int setsockopt(int fd, int level, int name, const void *value, unsigned int size)',
  ),
  getsockopt: declare<[...Numbers<3>, Bytes, size: Bytes]>(
    'int getsockopt(int fd, int level, int name, void *value, void *size)',
  ),
  getsockname: declare<[number, Bytes, size: Bytes]>('int getsockname(int fd, void *address, void *size)'),
  send: declare<[number, Bytes, number, number]>('intptr_t send(int fd, const void *data, size_t size, int flags)'),
  sendto: declare<[number, Bytes, number, number, Bytes, number]>(
    'intptr_t sendto(int fd, const void *data, size_t size, int flags, const void *address, unsigned int addressSize)',
  ),
  recv: declare<[number, Bytes, number, number]>('intptr_t recv(int fd, void *data, size_t size, int flags)'),
  sendmsg: declare<[number, Bytes, number]>('intptr_t sendmsg(int fd, const void *header, int flags)'),
  recvmsg: declare<[number, Bytes, number]>('intptr_t recvmsg(int fd, void *header, int flags)'),
}

/** Returns the error number of this thread's last call. */
export const errno = (): number => koffi.errno()

/** Returns the address of the first byte, for structures that contain pointers. */
export const addressOf = (bytes: Bytes): bigint => koffi.address(bytes)

/**
 * Returns an error in the style of `node:fs`, with `code`, `errno` and `syscall`.
 * @param subject a path or the like, for the message
 */
export function systemError(syscall: string, subject = '', number = errno()): NodeJS.ErrnoException {
  const code = getSystemErrorName(-number)
  const what = subject === '' ? syscall : `${syscall} ${subject}`
  return Object.assign(new Error(`${what}: ${code}`), { code, errno: -number, syscall })
}

/** Kills this process with all its threads. In a worker thread, `process.abort` would only throw. */
export function abortProcess(reason: string): never {
  bestEffortSync('log the reason of an abort', () => writeSync(2, `essaimd: ${reason}\n`))
  for (;;) libc.exit(1)
}
