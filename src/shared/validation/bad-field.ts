import { invalidArgument } from '../base/errors.ts'

/** Returns an error for an invalid field. `field` is its path in the Engine API's JSON. */
export function badField(field: string, message: string, hint?: string): Error {
  return invalidArgument('bad-spec', message, { facts: { field }, ...(hint && { hint }) })
}
