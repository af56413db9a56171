/** Tells a wait that ran out of time from a wrong result. Only the first may be caused by a busy machine. */

export const TIMED_OUT = 'test-timed-out'

/** Returns the error of a wait that has reached its limit. */
export function timedOut(message: string, cause?: unknown): Error {
  return Object.assign(new Error(message, { cause }), { code: TIMED_OUT })
}
