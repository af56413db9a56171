/** The SQLite file of the history store. All calls block, so only `thread.ts` uses it. */
import { randomBytes } from 'node:crypto'
import { mkdirSync, renameSync, rmSync } from 'node:fs'
import { dirname } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import TinyQueue from 'tinyqueue'
import type { DateRange } from '../../shared/base/clock.ts'
import { toPossibleDates } from '../../shared/base/dates.ts'
import {
  MAX_QUERY_BYTES,
  MAX_QUERY_RECORDS,
  MAX_RECORD_BYTES,
  type NewRecord,
  type CopyProgress,
  type RecordResponse,
  type RecordQuery,
  type HistoryRecord,
} from './contract.ts'
import { prepareFile } from './sqlite.ts'

/** See docs/design/records.md#format-versions. */
const FORMAT = 1
const SCHEMA = `
  PRAGMA journal_mode = WAL;
  PRAGMA journal_size_limit = 1000000;
  -- Nothing reads expired_until_ms, but the files of format 1 require a value.
  CREATE TABLE IF NOT EXISTS own (origin TEXT NOT NULL, expired_until_ms INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS progress (origin TEXT PRIMARY KEY, sequence INTEGER NOT NULL);
  CREATE TABLE IF NOT EXISTS records (
    origin TEXT NOT NULL, sequence INTEGER NOT NULL, atMs INTEGER NOT NULL, keepMs INTEGER NOT NULL,
    kind TEXT NOT NULL, subject TEXT NOT NULL, stack TEXT NOT NULL, user TEXT NOT NULL,
    share TEXT NOT NULL, bytes INTEGER NOT NULL, data TEXT NOT NULL,
    UNIQUE (origin, sequence));
  CREATE INDEX IF NOT EXISTS by_time ON records (atMs);
  CREATE INDEX IF NOT EXISTS by_kind ON records (kind, atMs);
  CREATE INDEX IF NOT EXISTS by_subject ON records (subject, atMs);
  CREATE INDEX IF NOT EXISTS by_share ON records (share, atMs, bytes);`
const COLUMNS = 'origin, sequence, atMs, keepMs, kind, subject, stack, user, data'

/** The size is checked whenever this part of the limit has been added. */
const SIZE_CHECKS = 100
/** The previous thread may still be closing the file. */
const LOCK_TIMEOUT_MS = 5_000

type Row = Omit<HistoryRecord, 'data'> & { readonly data: string }
const toRecord = (row: Row): HistoryRecord => ({ ...row, data: JSON.parse(row.data) as unknown })
const sizeOf = (record: unknown): number => Buffer.byteLength(JSON.stringify(record))

export interface HistorySettings {
  readonly path: string
  /** Limit for the records as JSON. With its indexes, the file is up to twice as large. */
  readonly maxBytes: number
}

export class HistoryDatabase {
  readonly #db: DatabaseSync
  readonly #origin: string
  readonly #maxBytes: number
  #uncheckedBytes = Infinity

  constructor(path: string, maxBytes: number) {
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
    this.#maxBytes = maxBytes
    this.#db = new DatabaseSync(path, { timeout: LOCK_TIMEOUT_MS })
    try {
      // Otherwise SQLite needs a further file for shared memory, which it cannot create on a full disk.
      this.#db.exec('PRAGMA locking_mode = EXCLUSIVE')
      prepareFile(this.#db, FORMAT)
      this.#db.exec(SCHEMA)
      this.#db
        .prepare('INSERT INTO own SELECT ?, 0 WHERE NOT EXISTS (SELECT 1 FROM own)')
        .run(randomBytes(12).toString('base64url'))
      this.#origin = String(this.#db.prepare('SELECT origin FROM own').get()?.['origin'])
    } catch (error) {
      this.#db.close()
      throw error
    }
  }

  /** Stores records of this node. */
  add(records: readonly Required<NewRecord>[]): void {
    let sequence = this.progress().sequences[this.#origin] ?? 0
    // With the time in it, a number is not used again after the machine has been reset to a snapshot.
    const next = (atMs: number): number => (sequence = Math.max(sequence + 1, Math.floor(atMs) * 1_000))
    this.#insert(records.map((record) => ({ ...record, origin: this.#origin, sequence: next(record.atMs) })))
  }

  /**
   * Stores the records that `missing` has returned on another node. Records that were chosen for an earlier file would
   * leave a gap.
   */
  receive(forOrigin: string, records: readonly HistoryRecord[]): CopyProgress {
    if (forOrigin === this.#origin) this.#insert(records)
    return this.progress()
  }

  progress(): CopyProgress {
    const rows = this.#db.prepare('SELECT * FROM progress').all() as { origin: string; sequence: number }[]
    return { origin: this.#origin, sequences: Object.fromEntries(rows.map((row) => [row.origin, row.sequence])) }
  }

  /** Returns the next records that another file lacks, as many as fit into one call between nodes. */
  missing({ sequences }: CopyProgress): readonly HistoryRecord[] {
    const after = this.#db.prepare(`SELECT ${COLUMNS} FROM records WHERE origin = ? AND sequence > ? ORDER BY sequence`)
    const records: HistoryRecord[] = []
    let bytes = 0
    for (const origin of Object.keys(this.progress().sequences)) {
      for (const row of after.iterate(origin, sequences[origin] ?? 0)) {
        bytes += sizeOf(records[records.push(toRecord(row as unknown as Row)) - 1])
        if (bytes >= MAX_RECORD_BYTES) return records
      }
    }
    return records
  }

  query(query: RecordQuery): RecordResponse {
    const { kinds, subjects, stacks, users, nodes, visibleStacks, sinceMs, untilMs, limit } = query
    const isListed = 'IN (SELECT value FROM json_each(?))'
    const lists = Object.entries({
      [`kind ${isListed}`]: kinds,
      [`subject ${isListed}`]: subjects,
      [`stack ${isListed}`]: stacks,
      [`user ${isListed}`]: users,
      [`(stack ${isListed} OR subject GLOB 'node/*')`]: visibleStacks,
      [`data ->> 'Node' ${isListed}`]: nodes,
    }).filter(([, values]) => values !== undefined)
    const conditions = ['atMs BETWEEN ? AND ?', ...lists.map(([condition]) => condition)].join(' AND ')
    const select = this.#db.prepare(
      `SELECT ${COLUMNS}, bytes FROM records WHERE ${conditions} ORDER BY atMs DESC, sequence DESC`,
    )
    const parameters = lists.map(([, values]) => JSON.stringify(values))
    const records: HistoryRecord[] = []
    let total = 0
    for (const { bytes, ...row } of select.iterate(sinceMs ?? 0, untilMs ?? Number.MAX_SAFE_INTEGER, ...parameters)) {
      total += Number(bytes)
      if (records.length >= Math.min(limit, MAX_QUERY_RECORDS) || total > MAX_QUERY_BYTES)
        return { records: records.reverse(), isTruncated: true }
      records.push(toRecord(row as unknown as Row))
    }
    return { records: records.reverse(), isTruncated: false }
  }

  /** Gives the current date to records from a wrong clock. Their sequence numbers keep them in order. */
  correctDates(date: DateRange): void {
    const { firstMs, lastMs } = toPossibleDates(date)
    this.#db
      .prepare('UPDATE records SET atMs = ? WHERE atMs < ? OR atMs > ?')
      .run(Math.floor(date.latestMs), firstMs, lastMs)
  }

  /** Deletes the records whose time is over. */
  expire(nowMs: number): void {
    this.#db.prepare('DELETE FROM records WHERE atMs + keepMs < ?').run(nowMs)
  }

  close(): void {
    this.#db.close()
  }

  #insert(records: readonly HistoryRecord[]): void {
    if (records.length === 0) return
    const advance = this.#db.prepare(
      'INSERT INTO progress VALUES (:origin, :sequence) ON CONFLICT DO UPDATE SET sequence = :sequence WHERE sequence < :sequence',
    )
    const insert = this.#db.prepare(`INSERT INTO records (${COLUMNS}, share, bytes) VALUES (?,?,?,?,?,?,?,?,?,?,?)`)
    this.#db.exec('BEGIN')
    try {
      for (const record of records) {
        const { origin, sequence, atMs, keepMs, kind, subject, stack, user, data } = record
        if (advance.run({ origin, sequence }).changes === 0) continue
        const share = `${kind} ${user || subject}`
        const bytes = sizeOf(record)
        insert.run(origin, sequence, atMs, keepMs, kind, subject, stack, user, JSON.stringify(data), share, bytes)
        this.#uncheckedBytes += bytes
      }
      if (this.#uncheckedBytes > this.#maxBytes / SIZE_CHECKS) this.#shrink()
      this.#db.exec('COMMIT')
    } finally {
      if (this.#db.isTransaction) this.#db.exec('ROLLBACK')
    }
  }

  /**
   * Deletes the oldest records of the largest share, so that one user or service cannot push out the records of others.
   * A node or a deployer gets a new share with each new name. So the subjects of one type first count together.
   */
  #shrink(): void {
    const shares = this.#db
      .prepare('SELECT share, count(*) AS count, sum(bytes) AS bytes, min(atMs) AS firstMs FROM records GROUP BY share')
      .all() as unknown as Share[]
    const remove = this.#db.prepare(
      'DELETE FROM records WHERE rowid IN (SELECT rowid FROM records WHERE share = ? ORDER BY atMs LIMIT ?) RETURNING bytes',
    )
    const groups = [...Map.groupBy(shares, ({ share }) => share.split('/')[0]).values()].map((members) => ({
      bytes: sumBytes(members),
      largestFirst: new TinyQueue(members, (a, b) => b.bytes - a.bytes || a.firstMs - b.firstMs),
    }))
    while (sumBytes(groups) > this.#maxBytes) {
      const group = groups.reduce((a, b) => (b.bytes > a.bytes ? b : a))
      const largest = group.largestFirst.pop()
      if (largest === undefined) break
      const removed = remove.all(largest.share, Math.ceil(largest.count / 10)) as { bytes: number }[]
      const count = largest.count - removed.length
      const bytes = largest.bytes - sumBytes(removed)
      group.bytes -= largest.bytes - bytes
      if (count > 0 && removed.length > 0) group.largestFirst.push({ ...largest, count, bytes })
    }
    this.#uncheckedBytes = 0
  }
}

interface Share {
  /** The kind of its records, and their user or subject: `history service/web`. */
  readonly share: string
  readonly count: number
  readonly bytes: number
  readonly firstMs: number
}

const sumBytes = (items: readonly Pick<Share, 'bytes'>[]): number => items.reduce((sum, { bytes }) => sum + bytes, 0)

/** Makes room for a new file, which the other managers fill. The last corrupt file is kept for repairs by hand. */
export function setAside(path: string): void {
  for (const suffix of ['-wal', '-shm']) rmSync(path + suffix, { force: true })
  renameSync(path, `${path}.damaged`)
}
