/**
 * The one error type of the project.
 *
 * Each error has a `code`, which tests and callers match instead of the message, and the facts behind it. Its class
 * decides the transport status: `src/api/status.ts` maps classes to HTTP, `src/manager/rpc/status.ts` to gRPC. Errors
 * are for problems outside our code. Use `assert` for our own bugs.
 */

/** The classes of containerd's errdefs that the project uses. */
export const ERROR_CLASSES = [
  'invalid-argument',
  'not-found',
  'already-exists',
  'conflict',
  'failed-precondition',
  'unauthenticated',
  'permission-denied',
  'unavailable',
  'deadline-exceeded',
  'canceled',
  'not-implemented',
  'not-modified',
  'resource-exhausted',
  'out-of-range',
  'data-loss',
  'internal',
] as const
export type ErrorClass = (typeof ERROR_CLASSES)[number]

export interface ErrorDetail {
  readonly class: ErrorClass
  /** Stable and specific, such as `node-not-found` or `port-in-use`. */
  readonly code: string
  readonly message: string
  /** Facts for logs and tests. They never contain secrets. */
  readonly facts?: Readonly<Record<string, string | number | boolean>>
  /** What the user can do about the error. */
  readonly hint?: string
  /** True when the same call may succeed later without any change by the user. */
  readonly retryable?: boolean
  readonly cause?: unknown
}

export class EssaimError extends Error {
  readonly class: ErrorClass
  readonly code: string
  readonly facts: Readonly<Record<string, string | number | boolean>>
  readonly hint: string | undefined
  readonly retryable: boolean

  constructor(detail: ErrorDetail) {
    super(detail.message, detail.cause === undefined ? undefined : { cause: detail.cause })
    this.name = 'EssaimError'
    this.class = detail.class
    this.code = detail.code
    this.facts = detail.facts ?? {}
    this.hint = detail.hint
    this.retryable = detail.retryable ?? detail.class === 'unavailable'
  }
}

type Extra = Omit<ErrorDetail, 'class' | 'code' | 'message'>

const maker =
  (errorClass: ErrorClass) =>
  (code: string, message: string, extra: Extra = {}): EssaimError =>
    new EssaimError({ class: errorClass, code, message, ...extra })

export const invalidArgument = maker('invalid-argument')
export const notFound = maker('not-found')
export const alreadyExists = maker('already-exists')
export const conflict = maker('conflict')
export const failedPrecondition = maker('failed-precondition')
export const unauthenticated = maker('unauthenticated')
export const permissionDenied = maker('permission-denied')
export const unavailable = maker('unavailable')
export const deadlineExceeded = maker('deadline-exceeded')
export const canceled = maker('canceled')
export const notImplemented = maker('not-implemented')
export const resourceExhausted = maker('resource-exhausted')
export const dataLoss = maker('data-loss')
export const internalError = maker('internal')

const NETWORK_ERRORS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection reset by peer',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network is unreachable',
  ETIMEDOUT: 'connection timed out',
  ENOENT: 'no such file or directory',
  EACCES: 'permission denied',
  EPERM: 'operation not permitted',
  ENOTFOUND: 'no such host',
  EAI_AGAIN: 'the name server does not respond',
}

/** Returns the message of any thrown value, with Node's texts for system errors in plain words. */
export function messageOf(thrown: unknown): string {
  // Our own messages may quote the output of a user's program.
  if (thrown instanceof EssaimError) return thrown.message
  // A cleanup of `using` has failed too. The first failure is the cause, and Node's message names neither.
  if (thrown instanceof Error && 'suppressed' in thrown) return messageOf(thrown.suppressed)
  // If all addresses of a host fail, Node's error has no message.
  if (thrown instanceof AggregateError && thrown.message === '') return messageOf(thrown.errors[0])
  return (
    (thrown instanceof Error ? thrown.message : String(thrown))
      .replace(/(?:Error: )?\bE[A-Z]+: ([a-z /-]+), ([a-z]+)( '[^']*')?(?: -> '[^']*')?/, toFileText)
      .replace(/(?:Error: )?\b(connect|getaddrinfo) (E[A-Z_]+) (\S*[^\s.])(?: - Local \(\S*\))?/, toNetworkText)
      // For an unknown certificate, Node advises one of its own flags, which users of Essaim cannot set.
      .replace(/; if the root CA .*--use-system-ca/, '')
  )
}

const toFileText = (_: string, reason: string, call: string, path = ''): string =>
  `${call}${path.replaceAll("'", '')}: ${reason}`
const toNetworkText = (_: string, call: string, code: string, place: string): string =>
  `cannot ${call === 'connect' ? 'connect to' : 'look up'} ${place}: ${NETWORK_ERRORS[code] ?? code}`

/** Returns the message and the hint, for a text that a user reads. */
export function explainError(thrown: unknown): string {
  const hint = thrown instanceof EssaimError ? thrown.hint : undefined
  return hint === undefined ? messageOf(thrown) : `${messageOf(thrown)}: ${hint}`
}

/** Returns true for an `EssaimError` with this code. */
export function hasCode(thrown: unknown, code: string): thrown is EssaimError {
  return thrown instanceof EssaimError && thrown.code === code
}

/** Returns true for an `EssaimError` of one of these classes. */
export function hasClass(thrown: unknown, ...classes: readonly ErrorClass[]): thrown is EssaimError {
  return thrown instanceof EssaimError && classes.includes(thrown.class)
}

/** For `catch`: turns an error of the class `not-found` into undefined, and throws all others. */
export function ignoreNotFound(thrown: unknown): undefined {
  if (!hasClass(thrown, 'not-found')) throw thrown
  return undefined
}

/** Returns the result of `find`, or undefined if it throws an error of the class `not-found`. */
export function unlessNotFound<T>(find: () => T): T | undefined {
  try {
    return find()
  } catch (error) {
    if (hasClass(error, 'not-found')) return undefined
    throw error
  }
}

/** For `catch`: turns an error of one of these classes into undefined, and throws all others. */
export const ignoreClass =
  (...classes: readonly ErrorClass[]) =>
  (thrown: unknown): undefined => {
    if (!hasClass(thrown, ...classes)) throw thrown
    return undefined
  }

/**
 * For `catch` after a request to a manager, node, registry or plugin: turns its failure or timeout into undefined. The
 * caller must treat that as "unknown", never as "there is none".
 */
export function ignoreFailedRequest(thrown: unknown): undefined {
  const isAborted = thrown instanceof Error && ['AbortError', 'TimeoutError'].includes(thrown.name)
  if (!(thrown instanceof EssaimError) && !isAborted) throw thrown
  return undefined
}

/** Returns true for the error of a system call. */
export const isSystemError = (thrown: unknown): boolean => thrown instanceof Error && 'syscall' in thrown

const TRANSIENT_ERRORS = ['EIO', 'EMFILE', 'ENFILE', 'ENOMEM', 'ENOSPC', 'EAGAIN', 'EINTR', 'EBUSY']

/**
 * Throws the error of a probe if it does not show that the machine lacks a feature. Otherwise one failed system call
 * would turn a protection off until the next restart.
 */
export function throwIfTransient(thrown: unknown): void {
  for (let error = thrown; error instanceof Error; error = 'suppressed' in error ? error.suppressed : error.cause) {
    const hasNoResult = hasCode(error, 'program-failed') && error.facts['exitCode'] === -1
    if (hasNoResult || TRANSIENT_ERRORS.includes(systemErrorCode(error) ?? '')) throw thrown
  }
}

/** Returns the result of a parser, or undefined if it rejects its input. @throws the error of a system call */
export function unlessMalformed<T>(parse: () => T): T | undefined {
  try {
    return parse()
  } catch (error) {
    if (isSystemError(error)) throw error
    return undefined
  }
}

/** Returns the `code` of a Node system error (`ENOENT`), or undefined for other values. */
export function systemErrorCode(thrown: unknown): string | undefined {
  if (!(thrown instanceof Error) || !('code' in thrown)) return undefined
  return typeof thrown.code === 'string' ? thrown.code : undefined
}

const MACHINE_ERRORS: readonly string[] = ['EAGAIN', 'ENOMEM', 'ENOBUFS', 'EMFILE', 'ENFILE', 'EIO', 'EROFS', 'ENOSPC']

/**
 * Returns true if the error, or one of its causes, is a system call of this process that lacked a resource or a disk.
 */
export function isMachineError(thrown: unknown): boolean {
  if (!(thrown instanceof Error)) return false
  const errno = thrown instanceof EssaimError ? thrown.facts['errno'] : systemErrorCode(thrown)
  return MACHINE_ERRORS.includes(String(errno)) || isMachineError(thrown.cause)
}

/** Returns the result of `act`, or undefined if it throws a system error with one of these codes. */
export function unlessErrno<T>(codes: readonly string[], act: () => T): T | undefined {
  try {
    return act()
  } catch (error) {
    if (codes.includes(systemErrorCode(error) ?? '')) return undefined
    throw error
  }
}

/** For `catch`: turns a system error with one of these codes into undefined, and throws all others. */
export const ignoreErrno =
  (...codes: readonly string[]) =>
  (thrown: unknown): undefined => {
    if (!codes.includes(systemErrorCode(thrown) ?? '')) throw thrown
    return undefined
  }

/** For `catch` after a DNS lookup: turns an unknown name or a silent server into undefined. */
export const ignoreFailedLookup = ignoreErrno('ENOTFOUND', 'EAI_AGAIN', 'EAI_FAIL', 'EINVAL')

/**
 * Returns the error with its subject, such as `service shop_web`, before the message. Other values stay as they are.
 */
export function withSubject(subject: string, error: unknown): unknown {
  if (!(error instanceof EssaimError)) return error
  const { code, facts, hint, retryable } = error
  const message = `${subject}: ${error.message}`
  return new EssaimError({ class: error.class, code, message, facts, retryable, cause: error, ...(hint && { hint }) })
}

/**
 * Runs `act`, and adds the subject to its error. For requests with many objects, whose checks expect only one.
 *
 * @throws the error of `act`, with the subject added
 */
export function naming<T>(subject: string, act: () => T): T {
  try {
    return act()
  } catch (error) {
    throw withSubject(subject, error)
  }
}
