/** Tells a wait that ran out of time from a wrong result. Only the first may be caused by a busy machine. */

const TIMED_OUT = 'test-timed-out'

/** Returns the error of a wait that has reached its limit. */
export function timedOut(message: string, cause?: unknown): Error {
  return Object.assign(new Error(message, { cause }), { code: TIMED_OUT })
}

/** Returns true for the errors of `timedOut` and of Playwright's waits, also if another error adds details to them. */
export function isTimeOut(error: unknown): boolean {
  if (typeof error !== 'object' || error === null) return false
  const { code, name, cause } = error as { code?: unknown; name?: unknown; cause?: unknown }
  return code === TIMED_OUT || name === 'TimeoutError' || isTimeOut(cause)
}
