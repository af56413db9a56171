/** Stores the agent's database on the disk with LevelDB. */
import { chmod, rm } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { Level } from 'level'
import { dataLoss, messageOf, unavailable } from '../../shared/base/errors.ts'

/**
 * Prefix of the key that holds the checksum of another key's value. These checksums are needed because `level`
 * has no option that makes LevelDB verify its own. Earlier versions ignore these keys.
 */
const CHECKSUM = 'crc:'
const computeChecksum = (value: Uint8Array): Buffer => Buffer.from(crc32(value).toString(36))

export class LevelDatabase implements AgentDatabase {
  readonly #directory: string
  readonly #level: Level<string, Uint8Array>

  /** @param directory created if missing; it must contain nothing else */
  constructor(directory: string) {
    this.#directory = directory
    this.#level = new Level<string, Uint8Array>(directory, { valueEncoding: 'view' })
  }

  /** @throws `agent-database`, with LevelDB's error as its cause */
  async open(): Promise<void> {
    try {
      await this.#level.open()
      // LevelDB makes its files readable for all users, but environment variables of tasks may contain passwords.
      await chmod(this.#directory, 0o700)
    } catch (error) {
      const cause = (error as Error).cause ?? error
      throw unavailable(
        'agent-database',
        `cannot open the database of the agent in ${this.#directory}: ${messageOf(cause)}`,
        { cause },
      )
    }
  }

  /** Yields nothing unless all values match their checksums. @throws `wrong-checksum` */
  async *iterator(): AsyncIterable<[string, Uint8Array]> {
    const entries = new Map(await this.#level.iterator().all())
    for (const [key, checksum] of entries) {
      if (!key.startsWith(CHECKSUM)) continue
      const value = entries.get(key.slice(CHECKSUM.length))
      if (value === undefined || !computeChecksum(value).equals(checksum))
        throw dataLoss('wrong-checksum', `a value in ${this.#directory} does not match its checksum`)
      entries.delete(key)
    }
    yield* entries
  }

  batch(operations: Operation[], options: { readonly sync: boolean }): Promise<void> {
    const checksums = operations.map((operation): Operation => {
      const key = `${CHECKSUM}${operation.key}`
      return operation.type === 'del'
        ? { type: 'del', key }
        : { type: 'put', key, value: computeChecksum(operation.value) }
    })
    return this.#level.batch([...operations, ...checksums], options)
  }

  /** Deletes the files instead of the keys. This also works on a full disk and with a corrupt database. */
  async remove(): Promise<void> {
    await this.#level.close()
    await rm(this.#directory, { recursive: true, force: true })
  }

  close(): Promise<void> {
    return this.#level.close()
  }

  /**
   * Detects a wrong checksum, an incomplete file or a missing file. A full disk also counts, because LevelDB writes
   * when it opens a database, and so cannot read it.
   */
  isCorruption(error: unknown): boolean {
    for (let each = error; each instanceof Error; each = each.cause) {
      const { code } = each as { readonly code?: unknown }
      if (code === 'LEVEL_CORRUPTION' || code === 'wrong-checksum') return true
      if (code === 'LEVEL_IO_ERROR' && /No such file|No space left/.test(each.message)) return true
    }
    return false
  }
}

export type Operation =
  | { readonly type: 'put'; readonly key: string; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: string }

/** An ordered key-value store. Production uses `LevelDatabase`. A batch is written completely or not at all. */
export interface AgentDatabase {
  open(): Promise<void>
  iterator(): AsyncIterable<[string, Uint8Array]>
  batch(operations: Operation[], options: { readonly sync: boolean }): Promise<void>
  /** Closes the database and deletes its content. `open` then creates an empty one. */
  remove(): Promise<void>
  close(): Promise<void>
  /** Returns whether `open` or the iterator failed because the stored data is permanently unreadable. */
  isCorruption(error: unknown): boolean
}
