/** Maps error classes to HTTP statuses. Where dockerd sends another status, an error has it in the fact `status`. */
import { EssaimError, explainError, messageOf, type ErrorClass } from '../shared/base/errors.ts'
import { toPlainLines } from '../shared/base/safe-text.ts'

const STATUS_OF_CLASS: Readonly<Record<ErrorClass, number>> = {
  'invalid-argument': 400,
  'out-of-range': 400,
  unauthenticated: 401,
  'permission-denied': 403,
  'not-found': 404,
  'already-exists': 409,
  conflict: 409,
  'failed-precondition': 412,
  'not-modified': 304,
  canceled: 499,
  'not-implemented': 501,
  unavailable: 503,
  'resource-exhausted': 507,
  'deadline-exceeded': 504,
  'data-loss': 500,
  internal: 500,
}

export interface ErrorReply {
  readonly status: number
  readonly message: string
}

/** Returns the status and the message for a client. The hint follows the message. */
export function replyOfError(thrown: unknown): ErrorReply {
  if (!(thrown instanceof EssaimError)) return { status: 500, message: toPlainLines(messageOf(thrown)) }
  const status = typeof thrown.facts['status'] === 'number' ? thrown.facts['status'] : STATUS_OF_CLASS[thrown.class]
  return { status, message: toPlainLines(explainError(thrown)) }
}
