/** Provides libc calls that Node lacks. They are synchronous, and only the kernel thread calls them. */
import koffi from 'koffi'
import { getSystemErrorMap } from 'node:util'
import { EssaimError, type ErrorClass } from '../../base/errors.ts'

const lib = koffi.load('libc.so.6')

type Call<Arguments extends readonly unknown[]> = (...args: Arguments) => number

/** Declares a libc call. koffi does not know `ssize_t`, so such results are declared as `intptr_t`. */
const declare = <Arguments extends readonly unknown[]>(prototype: string): Call<Arguments> => lib.func(prototype)

export const libc = {
  setns: declare<[fd: number, kind: number]>('int setns(int fd, int nstype)'),
  unshare: declare<[flags: number]>('int unshare(int flags)'),
  mount: declare<[source: string | null, target: string, type: string | null, flags: number, data: string | null]>(
    'int mount(const char *source, const char *target, const char *type, unsigned long flags, const char *data)',
  ),
  umount2: declare<[target: string, flags: number]>('int umount2(const char *target, int flags)'),
  socket: declare<[family: number, type: number, protocol: number]>('int socket(int domain, int type, int protocol)'),
  bind: declare<[fd: number, address: Uint8Array, length: number]>(
    'int bind(int fd, const uint8_t *addr, unsigned int len)',
  ),
  listen: declare<[fd: number, backlog: number]>('int listen(int fd, int backlog)'),
  setsockopt: declare<[fd: number, level: number, name: number, value: Uint8Array, length: number]>(
    'int setsockopt(int fd, int level, int name, const uint8_t *value, unsigned int len)',
  ),
  getsockname: declare<[fd: number, address: Uint8Array, length: Uint8Array]>(
    'int getsockname(int fd, uint8_t *addr, uint8_t *len)',
  ),
  send: declare<[fd: number, data: Uint8Array, length: number, flags: number]>(
    'intptr_t send(int fd, const uint8_t *data, size_t len, int flags)',
  ),
  sendto: declare<
    [fd: number, data: Uint8Array, length: number, flags: number, address: Uint8Array, addressLength: number]
  >('intptr_t sendto(int fd, const uint8_t *data, size_t len, int flags, const uint8_t *addr, unsigned int addrlen)'),
  recv: declare<[fd: number, data: Uint8Array, length: number, flags: number]>(
    'intptr_t recv(int fd, uint8_t *data, size_t len, int flags)',
  ),
  close: declare<[fd: number]>('int close(int fd)'),
  socketpair: declare<[family: number, type: number, protocol: number, fds: Uint8Array]>(
    'int socketpair(int domain, int type, int protocol, uint8_t *fds)',
  ),
  sendmsg: declare<[fd: number, header: Uint8Array, flags: number]>(
    'intptr_t sendmsg(int fd, const uint8_t *msg, int flags)',
  ),
  recvmsg: declare<[fd: number, header: Uint8Array, flags: number]>(
    'intptr_t recvmsg(int fd, uint8_t *msg, int flags)',
  ),
  syscall: declare<[number: number, first: number, second: number, third: number]>(
    'long syscall(long number, long a, long b, long c)',
  ),
  pthreadSigmask: declare<[how: number, set: Uint8Array, old: null]>(
    'int pthread_sigmask(int how, const uint8_t *set, uint8_t *old)',
  ),
}

const SIG_SETMASK = 2
/** Size of sigset_t. */
const SIGNAL_SET_BYTES = 128

/**
 * Blocks all signals for the calling thread. A signal for the process, such as SIGCHLD, can be delivered to any thread.
 * On this thread, it could make a system call fail with EINTR after the kernel has already made the change.
 */
export function blockSignals(): void {
  libc.pthreadSigmask(SIG_SETMASK, new Uint8Array(SIGNAL_SET_BYTES).fill(0xff), null)
}

export const CLONE_NEWNET = 0x4000_0000
export const MS_BIND = 4096
export const MS_REC = 16_384
export const MS_PRIVATE = 1 << 18
export const MNT_DETACH = 2

export const AF_UNIX = 1
export const AF_INET = 2
export const AF_INET6 = 10
export const AF_NETLINK = 16
export const AF_BRIDGE = 7
export const SOCK_STREAM = 1
export const SOCK_DGRAM = 2
export const SOCK_RAW = 3
export const SOCK_SEQPACKET = 5
export const SOCK_CLOEXEC = 0o2000000
export const SOCK_NONBLOCK = 0o4000
export const SOL_SOCKET = 1
export const SO_REUSEADDR = 2
export const SO_RCVTIMEO = 20
export const SO_SNDBUFFORCE = 32
export const SO_MARK = 36
export const MSG_DONTWAIT = 0x40
export const EAGAIN = 11
export const SOL_NETLINK = 270
export const NETLINK_EXT_ACK = 11
export const NETLINK_CAP_ACK = 10
export const IPPROTO_SCTP = 132
export const IPPROTO_IPV6 = 41
export const IPV6_V6ONLY = 26
export const IPPROTO_RAW = 255
/** The numbers are the same on every architecture. glibc has functions for these calls only since 2.36. */
export const SYS_PIDFD_OPEN = 434
export const SYS_PIDFD_GETFD = 438

const errorMap = getSystemErrorMap()

/** Returns the name of an errno, for example `EEXIST` for 17. */
export function errorName(errno: number): string {
  const name = errorMap.get(-errno)?.[0] ?? `errno ${errno}`
  // Linux has two names for this number. The kernel uses EOPNOTSUPP.
  return name === 'ENOTSUP' ? 'EOPNOTSUPP' : name
}

const CLASSES: Readonly<Record<string, ErrorClass>> = {
  EEXIST: 'already-exists',
  EADDRINUSE: 'conflict',
  ENOENT: 'not-found',
  ENODEV: 'not-found',
  ESRCH: 'not-found',
  EPERM: 'permission-denied',
  EACCES: 'permission-denied',
  EOPNOTSUPP: 'not-implemented',
}

/**
 * Returns an error for a failed system call, with the name of its errno as the fact `errno`.
 *
 * @param detail the kernel's own error message, if there is one
 */
export function kernelError(action: string, errno: number, detail?: string): EssaimError {
  const name = errorName(errno)
  const words = errorMap.get(-errno)?.[1] ?? name
  return new EssaimError({
    class: CLASSES[name] ?? 'internal',
    code: 'kernel-refused',
    message: `${action}: ${words}${detail === undefined ? '' : ` (${detail})`}`,
    facts: { errno: name, action },
  })
}

/** Returns the result of a call. Throws its error when the result is negative. */
export function check(result: number, action: string): number {
  if (result < 0) throw kernelError(action, koffi.errno())
  return result
}

/** Returns the errno of the last call. */
export function lastErrno(): number {
  return koffi.errno()
}
