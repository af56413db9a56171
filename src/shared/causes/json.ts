/** Causes in the API. */
import type { Cause } from '../api-types/routes/causes.ts'
import { findTaskError } from './task-sentences.ts'
import type { TaskError } from './tasks.ts'

export const toCauseJson = ({ code, ...facts }: { readonly code: string }): Cause => ({ Code: code, Facts: facts })

/** Returns the error in a task's status, as Essaim or Docker has sent it; undefined if it has none. */
export function parseTaskError({
  Err = '',
  Cause,
}: {
  readonly Err?: string
  readonly Cause?: Cause
}): TaskError | undefined {
  return findTaskError({ error: Err, cause: Cause && { ...Cause.Facts, code: Cause.Code } })
}
