import { invalidArgument, type EssaimError } from '../base/errors.ts'

/** Returns an error about a place in the project (places.ts). `toRelease` adds the file and line. */
export const errorAt = (place: string, message: string, { cause }: { readonly cause?: unknown } = {}): EssaimError =>
  invalidArgument('compose-file', message, { facts: { place }, cause })
