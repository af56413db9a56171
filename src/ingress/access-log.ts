/** The access logs of a node: one file of JSON lines for each service or container, and one for each stack. */
import { appendFile, mkdir, readdir, readFile, rename, rm, stat, utimes } from 'node:fs/promises'
import { join } from 'node:path'
import type { DateRange } from '../shared/base/clock.ts'
import { isImpossibleDate } from '../shared/base/dates.ts'
import { ignoreErrno, messageOf, unlessMalformed } from '../shared/base/errors.ts'
import { SerialQueue } from '../shared/base/lifecycle.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { AccessLogEntry } from '../shared/api-types/http.ts'

/** A larger file is renamed to `<name>.log.1`, which replaces the previous one. */
const FILE_LIMIT_BYTES = 10 * 1024 * 1024
/** At most this many entries wait for the disk. Further entries are dropped, so a slow disk cannot fill the memory. */
const PENDING_LIMIT = 50_000
/** A file is deleted this long after its last write. This removes the logs of removed services. */
const RETENTION_MS = 14 * 24 * 3_600_000

export class AccessLog {
  readonly #directory: string
  readonly #logger: Logger
  readonly #queue = new SerialQueue()
  #pending: { readonly name: string; readonly entry: AccessLogEntry }[] = []
  #isFailing = false

  constructor(directory: string, logger: Logger) {
    this.#directory = directory
    this.#logger = logger
  }

  append(name: string, entry: AccessLogEntry): void {
    if (this.#pending.length === 0) void this.#queue.run(() => this.#flush())
    if (this.#pending.length < PENDING_LIMIT) this.#pending.push({ name, entry })
  }

  /** Returns the last entries, oldest first. Skips lines that a full disk or a crash has cut. */
  tail(name: string, count: number): Promise<readonly AccessLogEntry[]> {
    return this.#queue.run(async () => {
      let lines: string[] = []
      for (const file of [this.#fileOf(name), `${this.#fileOf(name)}.1`]) {
        if (lines.length >= count) break
        const text = (await unlessMissing(readFile(file, 'utf8'))) ?? ''
        lines = text.split('\n').slice(0, -1).concat(lines)
      }
      return lines.slice(-count).flatMap(parseEntry)
    })
  }

  deleteOld(date: DateRange): Promise<void> {
    return this.#queue.run(async () => {
      for (const name of (await unlessMissing(readdir(this.#directory))) ?? []) {
        const file = join(this.#directory, name)
        const { mtimeMs } = await stat(file)
        if (isImpossibleDate(mtimeMs, date)) await utimes(file, date.latestMs / 1_000, date.latestMs / 1_000)
        else if (date.earliestMs - mtimeMs > RETENTION_MS) await rm(file)
      }
    })
  }

  #fileOf(name: string): string {
    return join(this.#directory, `${encodeURIComponent(name).slice(0, 200)}.log`)
  }

  async #flush(): Promise<void> {
    const byFile = Map.groupBy(this.#pending, ({ name }) => this.#fileOf(name))
    this.#pending = []
    try {
      await mkdir(this.#directory, { recursive: true, mode: 0o700 })
      for (const [file, entries] of byFile) {
        await appendFile(file, entries.map(({ entry }) => `${JSON.stringify(entry)}\n`).join(''), { mode: 0o600 })
        if ((await stat(file)).size > FILE_LIMIT_BYTES) await rename(file, `${file}.1`)
      }
      this.#isFailing = false
    } catch (error) {
      if (!this.#isFailing) this.#logger.warn({ error: messageOf(error) }, 'access logs cannot be written')
      this.#isFailing = true
    }
  }
}

function parseEntry(line: string): readonly AccessLogEntry[] {
  return unlessMalformed(() => [JSON.parse(line) as AccessLogEntry]) ?? []
}

function unlessMissing<T>(reading: Promise<T>): Promise<T | undefined> {
  return reading.catch(ignoreErrno('ENOENT'))
}
