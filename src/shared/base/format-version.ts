/** Keeps a build away from the files of a later one, which it could misread or corrupt. */
import { failedPrecondition } from './errors.ts'

/**
 * Checks the format version of stored data.
 *
 * @param what the data as the subject of a sentence: "the agent's database"
 * @throws failed-precondition `format-too-new`
 */
export function requireKnownFormat(what: string, found: number, supported: number): void {
  if (found <= supported) return
  const problem = `${what} was written by a later version of Essaim (format ${found}; this version supports ${supported})`
  throw failedPrecondition('format-too-new', `${problem}: install that version again`, { facts: { found, supported } })
}
