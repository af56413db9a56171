/**
 * Converts the history store to and from the file in a backup, which has one record on each line. That file changes
 * little between two backups, so restic uploads little of it.
 */
import type { Readable } from 'node:stream'
import type { HistoryRecord } from './contract.ts'
import type { ManagerHistoryStore } from './store.ts'

/** All methods throw the errors of `HistoryStore.query`. */
export class HistoryArchive {
  readonly #store: ManagerHistoryStore

  constructor(store: ManagerHistoryStore) {
    this.#store = store
  }

  async *export(): AsyncGenerator<string> {
    for await (const records of this.#store.readAll())
      yield records.map((record) => `${JSON.stringify(record)}\n`).join('')
  }

  /** Adds the records that the store has not had yet. */
  async import(file: Readable): Promise<void> {
    // `readline` would also split at U+2028, which JSON does not escape.
    let rest = ''
    for await (const text of file.setEncoding('utf8')) {
      const lines = (rest + String(text)).split('\n')
      rest = lines.pop() ?? ''
      await this.#store.restore(lines.map((line) => JSON.parse(line) as HistoryRecord))
    }
  }

  async hasAuditSince(sinceMs: number): Promise<boolean> {
    const { records } = await this.#store.query({ kinds: ['audit', 'audit-failure'], sinceMs, limit: 1 })
    return records.length > 0
  }
}
