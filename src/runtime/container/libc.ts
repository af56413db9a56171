/**
 * Provides system calls that Node lacks and containers need. All except `spawnProcess` are short and synchronous.
 *
 * `posix_spawn` shares the parent's memory until exec and takes 0.4 ms. Node's own spawn copies the page tables of a
 * large heap and blocks the main thread for 2–6 ms. The calling thread waits for the exec, so `posix_spawn` runs on a
 * thread of libuv's pool.
 */
import { closeSync } from 'node:fs'
import { getSystemErrorName } from 'node:util'
import koffi from 'koffi'
import pLimit from 'p-limit'

const libc = koffi.load(null)
const cSpawn = libc.func(
  'int posix_spawn(_Out_ int *pid, const char *path, void *actions, void *attributes, const char **argv, const char **envp)',
)
const cActionsInit = libc.func('int posix_spawn_file_actions_init(void *actions)')
const cActionsDestroy = libc.func('int posix_spawn_file_actions_destroy(void *actions)')
const cActionsDup2 = libc.func('int posix_spawn_file_actions_adddup2(void *actions, int from, int to)')
const cActionsChdir = libc.func('int posix_spawn_file_actions_addchdir_np(void *actions, const char *path)')
const cWaitpid = libc.func('int waitpid(int pid, _Out_ int *status, int options)')
const cPipe2 = libc.func('int pipe2(_Out_ int *fds, int flags)')
const cSocket = libc.func('int socket(int domain, int type, int protocol)')
const cSocketpair = libc.func('int socketpair(int domain, int type, int protocol, _Out_ int *fds)')
const cConnect = libc.func('int connect(int fd, const void *address, unsigned int length)')
const cSend = libc.func('intptr_t send(int fd, const void *data, size_t length, int flags)')
const cDup3 = libc.func('int dup3(int from, int to, int flags)')
const cMemfdCreate = libc.func('int memfd_create(const char *name, unsigned int flags)')
const cFcntl = libc.func('int fcntl(int fd, int command, ...)')
const cMount = libc.func(
  'int mount(const char *source, const char *target, const char *type, unsigned long flags, const char *data)',
)
const cUmount2 = libc.func('int umount2(const char *target, int flags)')

const O_CLOEXEC = 0o2000000
const SOCK_NONBLOCK = 0o4000
const SOCK_SEQPACKET = 5
const SOCK_STREAM = 1
const SOCK_DGRAM = 2
/** MSG_DONTWAIT and MSG_NOSIGNAL: do not wait for a full receiver, and do not raise SIGPIPE. */
const SEND_FLAGS = 0x40 | 0x4000
const AF_UNIX = 1
const WNOHANG = 1
const MNT_DETACH = 2
const MFD_CLOEXEC = 1
const MFD_ALLOW_SEALING = 2
/** Since Linux 6.3. Older kernels do not know the flag and make every memory file executable. */
const MFD_EXEC = 0x10
const F_ADD_SEALS = 1033
/** Forbids changes of the size, the content and the seals. */
const ALL_SEALS = 0xf
/** Size of the buffer for posix_spawn_file_actions_t: 80 bytes in glibc on 64-bit machines, less in musl. */
const FILE_ACTIONS_BYTES = 256

function failure(syscall: string, errno: number): NodeJS.ErrnoException {
  const code = getSystemErrorName(-errno)
  const error: NodeJS.ErrnoException = new Error(`${syscall}: ${code}`)
  error.code = code
  error.errno = -errno
  error.syscall = syscall
  return error
}

function checked(syscall: string, result: number): number {
  if (result < 0) throw failure(syscall, koffi.errno())
  return result
}

export interface SpawnRequest {
  readonly path: string
  readonly args: readonly string[]
  readonly env: readonly string[]
  readonly cwd: string
  /** Pairs of a descriptor in this process and its number in the child. All others are closed on exec. */
  readonly descriptors: readonly (readonly [from: number, to: number])[]
}

/** libuv's pool has 4 threads. Each further call would hold some hundred KB while it waits for a thread. */
const SPAWNS_AT_ONCE = 4
const spawns = pLimit(SPAWNS_AT_ONCE)

/** Starts a program and resolves with the child's pid once the program runs. The caller reaps the child with `reap`. */
export function spawnProcess(request: SpawnRequest): Promise<number> {
  return spawns(() => spawn(request))
}

function spawn(request: SpawnRequest): Promise<number> {
  const actions = Buffer.alloc(FILE_ACTIONS_BYTES)
  cActionsInit(actions)
  for (const [from, to] of request.descriptors) cActionsDup2(actions, from, to)
  cActionsChdir(actions, request.cwd)
  const pid: [number] = [0]
  return new Promise((resolve, reject) => {
    cSpawn.async(
      pid,
      request.path,
      actions,
      null,
      [request.path, ...request.args, null],
      [...request.env, null],
      (thrown: unknown, error: number) => {
        cActionsDestroy(actions)
        if (thrown instanceof Error) reject(thrown)
        else if (error !== 0) reject(failure(`posix_spawn ${request.path}`, error))
        else resolve(pid[0])
      },
    )
  })
}

/** Returns true once the child has ended and is reaped. Never waits. */
export function reap(pid: number): boolean {
  const status: [number] = [0]
  return (cWaitpid(pid, status, WNOHANG) as number) !== 0
}

/** Creates a pipe whose two ends are closed in child processes. */
export function makePipe(): { readonly readEnd: number; readonly writeEnd: number } {
  const fds: [number, number] = [-1, -1]
  checked('pipe2', cPipe2(fds, O_CLOEXEC) as number)
  return { readEnd: fds[0], writeEnd: fds[1] }
}

function connectUnix(type: number, path: string): number {
  const fd = checked('socket', cSocket(AF_UNIX, type | SOCK_NONBLOCK | O_CLOEXEC, 0) as number)
  try {
    const address = Buffer.alloc(110)
    address.writeUInt16LE(AF_UNIX, 0)
    if (Buffer.byteLength(path) > 107) throw failure(`connect ${path}`, 36)
    address.write(path, 2)
    checked(`connect ${path}`, cConnect(fd, address, 2 + Buffer.byteLength(path) + 1) as number)
    return fd
  } catch (error) {
    closeSync(fd)
    throw error
  }
}

/**
 * Returns a datagram socket that is connected to the socket at `path`. Node has no such sockets. The caller closes it.
 *
 * @throws the system's error
 */
export function connectDatagram(path: string): number {
  return connectUnix(SOCK_DGRAM, path)
}

/**
 * Sends one datagram.
 *
 * @throws the system's error; EAGAIN when the receiver's queue is full
 */
export function sendDatagram(fd: number, data: Buffer): void {
  checked('send', Number(cSend(fd, data, data.length, SEND_FLAGS)))
}

/**
 * Connects to a SOCK_SEQPACKET socket and creates two handles for it: one to read, one to write. Each read returns one
 * packet, and each write sends one.
 *
 * Node refuses descriptors of unknown socket types, but can read and write them. Therefore `adopt` gets the descriptors
 * of two stream sockets. Afterwards `dup3` replaces both with the packet socket.
 *
 * @param adopt creates the handles while the descriptors are still stream sockets; it must not read
 */
export function connectSeqpacket<T>(path: string, adopt: (reading: number, writing: number) => T): T {
  const packetSocket = connectUnix(SOCK_SEQPACKET, path)
  try {
    const pair: [number, number] = [-1, -1]
    checked('socketpair', cSocketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | O_CLOEXEC, 0, pair) as number)
    const handles = adopt(...pair)
    for (const fd of pair) checked('dup3', cDup3(packetSocket, fd, O_CLOEXEC) as number)
    return handles
  } finally {
    closeSync(packetSocket)
  }
}

/** Creates an empty file in memory that can be executed and sealed. The name only appears in process listings. */
export function makeMemoryFile(name: string): number {
  const flags = MFD_CLOEXEC | MFD_ALLOW_SEALING
  const fd = cMemfdCreate(name, flags | MFD_EXEC) as number
  return fd >= 0 ? fd : checked('memfd_create', cMemfdCreate(name, flags) as number)
}

/** Makes the file permanently read-only. */
export function sealFile(fd: number): void {
  checked('fcntl F_ADD_SEALS', cFcntl(fd, F_ADD_SEALS, 'int', ALL_SEALS) as number)
}

export function mountFilesystem(source: string, target: string, type: string, flags: number, data: string): void {
  checked(`mount ${target}`, cMount(source, target, type, flags, data) as number)
}

/** Unmounts lazily. Does nothing when `target` is not mounted. */
export function detachMount(target: string): void {
  cUmount2(target, MNT_DETACH)
}
