/** Recognises the files of databases, which a release must never write over those of production. */
import { unlessMalformed } from '../base/errors.ts'
import { basename } from './files.ts'

/** Signatures in the first 16 bytes, with one character for each byte. */
const SIGNATURES = [
  { offset: 0, bytes: 'SQLite format 3\0' },
  // SQLite's write-ahead log in both byte orders, and its rollback journal.
  { offset: 0, bytes: '\x37\x7f\x06\x82' },
  { offset: 0, bytes: '\x37\x7f\x06\x83' },
  { offset: 0, bytes: '\xd9\xd5\x05\xf9\x20\xa1\x63\xd7' },
  // The snapshots of Redis and Valkey, and their append-only file.
  { offset: 0, bytes: 'REDIS00' },
  { offset: 0, bytes: 'VALKEY0' },
  { offset: 0, bytes: '*2\r\n$6\r\nSELECT' },
  { offset: 0, bytes: 'H:2,block' },
  { offset: 8, bytes: 'DUCK\x40' },
]
const DATABASE_NAME = /\.(db|sqlite3?|rdb|aof|duckdb)([-.](wal|shm|journal))?$/i
/** Traefik keeps the certificates that it has ordered there. */
const CERTIFICATE_STORE = 'acme.json'

/**
 * Returns whether a file is a database, or holds the certificates of a proxy. A name such as `example.org.db` counts
 * only if the content is no text: encrypted and new databases have no signature.
 *
 * @param start the first bytes; undefined if the file is missing or unreadable
 */
export function isDataFile(path: string, start: Uint8Array | undefined): boolean {
  const name = basename(path)
  const hasSignature = SIGNATURES.some(({ offset, bytes }) =>
    Array.from(bytes).every((byte, index) => start?.[offset + index] === byte.charCodeAt(0)),
  )
  return hasSignature || name === CERTIFICATE_STORE || (DATABASE_NAME.test(name) && !isText(start))
}

function isText(start: Uint8Array | undefined): boolean {
  // The last character may be cut off, which `stream` allows.
  const decoded = unlessMalformed(() => new TextDecoder('utf-8', { fatal: true }).decode(start, { stream: true }))
  return decoded !== undefined && /^[\P{Cc}\t\r\n]+$/u.test(decoded)
}
