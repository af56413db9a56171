/**
 * Remembers the host directories that removed containers could write to. The links that they have left are still there.
 */
import { open } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import pLimit from 'p-limit'
import { writeDurably } from '../../shared/base/durable-file.ts'
import { messageOf, unlessMalformed } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { quarantined, toQuarantineRetry } from '../../shared/base/quarantine.ts'
import { readRecordAsync } from '../../shared/base/read-state.ts'
import type { RetryList } from '../../shared/base/retry-list.ts'

/** Beyond this number, the paths that were used longest ago are forgotten. They take about 1 MB. */
const MAX_PATHS = 10_000
const RECORD_NAME = 'the list of former bind mounts'

/** A line of the file. A later line for the same path and access replaces it. */
type Entry = readonly [access: 'rw' | 'ro', path: string, removedMs: number]

export interface MountedDirectories {
  readonly writable: readonly string[]
  /** Parts of the writable directories that are mounted read-only. */
  readonly readOnly: readonly string[]
}

export class FormerDirectories {
  readonly #file: string
  readonly #logger: Logger
  readonly #limit: number
  /** By access and path, the oldest first. */
  readonly #entries = new Map<string, Entry>()
  readonly #writes = pLimit(1)
  /** Number of entries in the file. Infinite if it lacks some. */
  #written = 0
  #isLoaded = false

  constructor(dataRoot: string, logger: Logger, limit = MAX_PATHS) {
    this.#file = join(dataRoot, 'former-folders.jsonl')
    this.#logger = logger
    this.#limit = limit
  }

  /** Reads the file, or quarantines it until a retry succeeds. */
  start(retries: RetryList): Promise<void> {
    const subject = { name: RECORD_NAME, path: this.#file, fix: 'delete it' }
    const load = (): Promise<void> => this.#writes(() => this.#load())
    return retries.run(this.#file, toQuarantineRetry(subject, load))
  }

  async #load(): Promise<void> {
    const { value: stored = [] } = await readRecordAsync(this.#file, (text) => text.split('\n').flatMap(parseLine))
    const added = [...this.#entries.values()]
    for (const entry of [...stored, ...added]) this.#put(entry)
    this.#written = added.length > 0 ? Infinity : stored.length
    this.#isLoaded = true
  }

  /**
   * Remembers the directories of a container, and resolves when they would survive a power failure. A full disk must
   * not prevent the removal that makes room. So a failure is only logged, and the next call writes everything.
   *
   * @param removedMs milliseconds since the epoch
   */
  async add({ writable, readOnly }: MountedDirectories, removedMs: number): Promise<void> {
    const entries = [
      ...writable.map((path): Entry => ['rw', path, removedMs]),
      ...readOnly.map((path): Entry => ['ro', path, removedMs]),
    ].map((entry) => this.#put(entry))
    if (entries.length === 0) return
    await this.#writes(() =>
      this.#write(entries).catch((error: unknown) => {
        this.#written = Infinity
        this.#logger.warn({ reason: messageOf(error) }, 'cannot save the directories of a removed container')
      }),
    )
  }

  /**
   * Returns the innermost directory around a link that a container could write to at `madeMs` or later.
   * @throws failed-precondition `record-quarantined`
   */
  around(link: string, madeMs: number): string | undefined {
    if (!this.#isLoaded) throw quarantined(RECORD_NAME)
    if (link === '/') return undefined
    const directory = dirname(link)
    const removedMs = this.#entries.get(`rw${directory}`)?.[2]
    return removedMs !== undefined && madeMs <= removedMs ? directory : this.around(directory, madeMs)
  }

  readOnlyParts(): readonly string[] {
    return [...this.#entries.values()].flatMap(([access, path]) => (access === 'ro' ? path : []))
  }

  #put([access, path, removedMs]: Entry): Entry {
    const key = access + path
    // The clock may have been set back.
    const entry: Entry = [access, path, Math.max(removedMs, this.#entries.get(key)?.[2] ?? 0)]
    this.#entries.delete(key)
    this.#entries.set(key, entry)
    const [oldest = ''] = this.#entries.keys()
    if (this.#entries.size > this.#limit) this.#entries.delete(oldest)
    return entry
  }

  async #write(added: readonly Entry[]): Promise<void> {
    if (this.#isLoaded && this.#written + added.length > 2 * this.#limit) {
      const all = [...this.#entries.values()]
      await writeDurably(this.#file, formatLines(all))
      this.#written = all.length
      return
    }
    await using handle = await open(this.#file, 'a', 0o600)
    await handle.writeFile(formatLines(added))
    await handle.sync()
    this.#written += added.length
  }
}

/** Each entry starts a line, so that an incomplete one does not corrupt the next. */
const formatLines = (entries: readonly Entry[]): string => entries.map((entry) => `\n${JSON.stringify(entry)}`).join('')

/** Returns nothing for a corrupt line, such as an interrupted write leaves. */
function parseLine(line: string): readonly Entry[] {
  const [access, path, removedMs] = unlessMalformed(() => [...(JSON.parse(line) as Partial<Entry>)]) ?? []
  const isEntry = (access === 'rw' || access === 'ro') && typeof path === 'string' && typeof removedMs === 'number'
  return isEntry ? [[access, path, removedMs]] : []
}
