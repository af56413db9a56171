/** The SQLite code that the history store and the metrics share. */
import type { DatabaseSync } from 'node:sqlite'

const SQLITE_CORRUPT = 11
const SQLITE_NOTADB = 26

/**
 * Lets a new file shrink when rows are deleted. Call it before the first table is created. Setting the option always
 * writes, so an existing file is left alone: a query must not wait for the disk, and must work on a full one.
 */
export function enableShrinking(db: DatabaseSync): void {
  if (db.prepare('PRAGMA page_count').get()?.['page_count'] === 0) db.exec('PRAGMA auto_vacuum = FULL')
}

export function isCorruption(error: unknown): boolean {
  const code = ((error as { errcode?: number }).errcode ?? 0) & 0xff
  return code === SQLITE_CORRUPT || code === SQLITE_NOTADB || error instanceof SyntaxError
}
