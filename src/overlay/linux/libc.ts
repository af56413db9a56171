/** Constants and errors of the kernel thread's system calls. */
import { getSystemErrorMap } from 'node:util'
import { errno, libc } from '../../shared/base/libc.ts'
import { EssaimError, type ErrorClass } from '../../shared/base/errors.ts'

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

/**
 * Returns the result of a system call.
 *
 * @throws the `kernelError` for errno if the result is negative
 */
export function check(result: number, action: string): number {
  if (result < 0) throw kernelError(action, errno())
  return result
}

/** Returns the errno of the last call. */
export function lastErrno(): number {
  return errno()
}
