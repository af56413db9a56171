/** The SQLite code that the history store and the metrics share. */
import type { DatabaseSync } from 'node:sqlite'
import { requireKnownFormat } from '../../shared/base/format-version.ts'

const SQLITE_CORRUPT = 11
const SQLITE_NOTADB = 26

/**
 * Checks the format version of a file. A new file gets `format`, and will shrink when rows are deleted. Call this
 * before the first table is created. Setting an option always writes, so an existing file is left alone: a query must
 * not wait for the disk, and must work on a full one. A file without a version has format 1.
 *
 * @throws failed-precondition `format-too-new`
 */
export function prepareFile(db: DatabaseSync, format: number): void {
  const read = (pragma: string): number => Number(db.prepare(`PRAGMA ${pragma}`).get()?.[pragma])
  if (read('page_count') === 0) db.exec(`PRAGMA auto_vacuum = FULL; PRAGMA user_version = ${format}`)
  else requireKnownFormat(`the database ${db.location() ?? ''}`, read('user_version'), format)
}

export function isCorruption(error: unknown): boolean {
  const code = ((error as { errcode?: number }).errcode ?? 0) & 0xff
  return code === SQLITE_CORRUPT || code === SQLITE_NOTADB || error instanceof SyntaxError
}
