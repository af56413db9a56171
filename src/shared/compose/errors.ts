import { invalidArgument, type EssaimError } from '../base/errors.ts'

interface Details {
  readonly cause?: unknown
  /** The name of an env file that is missing. */
  readonly envFile?: string
}

/** Returns an error about a place in the project (places.ts). `toRelease` adds the file and line. */
export const errorAt = (place: string, message: string, { cause, ...facts }: Details = {}): EssaimError =>
  invalidArgument('compose-file', message, { facts: { place, ...facts }, cause })
