/**
 * Provides system calls that Node lacks and containers need. All except `spawnProcess` are short and synchronous.
 *
 * `posix_spawn` shares the parent's memory until exec and takes 0.4 ms. Node's own spawn copies the page tables of a
 * large heap and blocks the main thread for 2–6 ms. The calling thread waits for the exec, so `posix_spawn` runs on a
 * thread of libuv's pool.
 */
import { closeSync } from 'node:fs'
import pLimit from 'p-limit'
import { unlessErrno } from '../../shared/base/errors.ts'
import { libc, systemError } from '../../shared/base/libc.ts'

const O_CLOEXEC = 0o2000000
const SOCK_NONBLOCK = 0o4000
const SOCK_SEQPACKET = 5
const SOCK_STREAM = 1
const SOCK_DGRAM = 2
/** MSG_DONTWAIT and MSG_NOSIGNAL: do not wait for a full receiver, and do not raise SIGPIPE. */
const SEND_FLAGS = 0x40 | 0x4000
const AF_UNIX = 1
const ENAMETOOLONG = 36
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
/** The same for posix_spawnattr_t, which has 336 bytes, and for sigset_t. */
const ATTRIBUTES_BYTES = 512
const SIGNAL_SET_BYTES = 128
const POSIX_SPAWN_SETSIGDEF = 4

function checked(syscall: string, result: number): number {
  if (result < 0) throw systemError(syscall)
  return result
}

export interface SpawnRequest {
  /** A name without a slash is looked up in the PATH of this process. */
  readonly path: string
  readonly args: readonly string[]
  readonly env: readonly string[]
  readonly cwd: string
  /** Pairs of a descriptor in this process and its number in the child. All others are closed on exec. */
  readonly descriptors: readonly (readonly [from: number, to: number])[]
}

/** libuv's pool has 4 threads. Each further call would hold some hundred KB while it waits for a thread. */
const MAX_CONCURRENT_SPAWNS = 4
const spawns = pLimit(MAX_CONCURRENT_SPAWNS)

/** Starts a program and resolves with the child's pid once the program runs. The caller reaps the child with `reap`. */
export function spawnProcess(request: SpawnRequest): Promise<number> {
  return spawns(() => spawn(request))
}

/** glibc makes a child ignore the signals 32 and 33, unless it is told not to. Containers would inherit that. */
function createSpawnAttributes(): Buffer {
  const attributes = Buffer.alloc(ATTRIBUTES_BYTES)
  const signals = Buffer.alloc(SIGNAL_SET_BYTES)
  signals.writeBigUInt64LE(0b11n << 31n)
  libc.spawnAttributesInit(attributes)
  libc.spawnAttributesFlags(attributes, POSIX_SPAWN_SETSIGDEF)
  libc.spawnAttributesDefaultSignals(attributes, signals)
  return attributes
}

let spawnAttributes: Buffer | undefined

async function spawn(request: SpawnRequest): Promise<number> {
  const actions = Buffer.alloc(FILE_ACTIONS_BYTES)
  libc.spawnActionsInit(actions)
  for (const [from, to] of request.descriptors) libc.spawnActionsDup2(actions, from, to)
  libc.spawnActionsChdir(actions, request.cwd)
  const pid: [number] = [0]
  const { path, args, env } = request
  try {
    const error = await libc.posixSpawn(
      pid,
      path,
      actions,
      (spawnAttributes ??= createSpawnAttributes()),
      [path, ...args, null],
      [...env, null],
    )
    if (error !== 0) throw systemError('posix_spawn', path, error)
    return pid[0]
  } finally {
    libc.spawnActionsDestroy(actions)
  }
}

/** Returns true once the child has exited and is reaped. Never waits. */
export function reap(pid: number): boolean {
  const status: [number] = [0]
  return libc.waitpid(pid, status, WNOHANG) !== 0
}

/**
 * Creates a pipe whose two ends are closed in child processes.
 *
 * @throws a system error if a system call fails
 */
export function makePipe(): { readonly readEnd: number; readonly writeEnd: number } {
  const fds: [number, number] = [-1, -1]
  checked('pipe2', libc.pipe2(fds, O_CLOEXEC))
  return { readEnd: fds[0], writeEnd: fds[1] }
}

function connectUnix(type: number, path: string): number {
  const fd = checked('socket', libc.socket(AF_UNIX, type | SOCK_NONBLOCK | O_CLOEXEC, 0))
  try {
    const address = Buffer.alloc(110)
    address.writeUInt16LE(AF_UNIX, 0)
    if (Buffer.byteLength(path) > 107) throw systemError('connect', path, ENAMETOOLONG)
    address.write(path, 2)
    checked(`connect ${path}`, libc.connect(fd, address, 2 + Buffer.byteLength(path) + 1))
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
  checked('send', libc.send(fd, data, data.length, SEND_FLAGS))
}

/**
 * Connects to a SOCK_SEQPACKET socket and creates two handles for it: one to read, one to write. Each read returns one
 * packet, and each write sends one.
 *
 * Node refuses descriptors of unknown socket types, but can read and write them. Therefore `adopt` gets the descriptors
 * of two stream sockets. Afterwards `dup3` replaces both with the packet socket.
 *
 * @param adopt creates the handles while the descriptors are still stream sockets; it must not read
 * @throws a system error if a system call fails
 */
export function connectSeqpacket<T>(path: string, adopt: (reading: number, writing: number) => T): T {
  const packetSocket = connectUnix(SOCK_SEQPACKET, path)
  try {
    const pair = new Int32Array(2)
    checked('socketpair', libc.socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | O_CLOEXEC, 0, pair))
    const handles = adopt(pair[0] as number, pair[1] as number)
    for (const fd of pair) checked('dup3', libc.dup3(packetSocket, fd, O_CLOEXEC))
    return handles
  } finally {
    closeSync(packetSocket)
  }
}

/**
 * Creates an empty file in memory that can be executed and sealed. The name only appears in process listings.
 *
 * @throws a system error if a system call fails
 */
export function makeMemoryFile(name: string): number {
  const flags = MFD_CLOEXEC | MFD_ALLOW_SEALING
  const fd = libc.memfdCreate(name, flags | MFD_EXEC)
  return fd >= 0 ? fd : checked('memfd_create', libc.memfdCreate(name, flags))
}

/**
 * Makes the file permanently read-only.
 *
 * @throws a system error if a system call fails
 */
export function sealFile(fd: number): void {
  checked('fcntl F_ADD_SEALS', libc.fcntl(fd, F_ADD_SEALS, 'int', ALL_SEALS))
}

/** @throws the system's error */
export function mountFilesystem(source: string, target: string, type: string, flags: number, data: string): void {
  checked(`mount ${target}`, libc.mount(source, target, type, flags, data))
}

/** Unmounts lazily. Does nothing when `target` is not mounted. @throws the system's error */
export function detachMount(target: string): void {
  unlessErrno(['EINVAL', 'ENOENT', 'ENOTDIR'], () => checked(`umount ${target}`, libc.umount2(target, MNT_DETACH)))
}
