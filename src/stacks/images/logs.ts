/**
 * The build logs of releases. The leader writes each to a file, and the other managers copy it after each build. A log
 * only grows, so the longest copy is the newest.
 */
import { appendFileSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { listIfPresent } from '../../shared/base/read-state.ts'
import { toPlainLines } from '../../shared/base/safe-text.ts'
import type { ImageComponents } from './contract.ts'

/** One build writes at most 1 MiB. Text beyond this limit is dropped. */
const MAX_LOG_BYTES = 8 << 20
/** A manager that responds later is left out. */
const ASK_TIMEOUT_MS = 3_000

export class BuildLogs {
  readonly #components: ImageComponents
  readonly #directory: string

  constructor(components: ImageComponents, directory: string) {
    this.#components = components
    this.#directory = directory
  }

  /**
   * Never throws: a full disk must not fail a release. Drops control characters, with which a build could attack a
   * terminal.
   */
  append(key: string, text: string): void {
    try {
      mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
      if (this.#sizeOf(key) + text.length <= MAX_LOG_BYTES)
        appendFileSync(join(this.#directory, key), toPlainLines(text), { mode: 0o600 })
    } catch (error) {
      this.#components.logger.warn({ reason: messageOf(error) }, 'cannot write the log of a build')
    }
  }

  readOwn(key: string, offset: number): Buffer {
    return this.#sizeOf(key) > offset ? readFileSync(join(this.#directory, key)).subarray(offset) : Buffer.alloc(0)
  }

  /** Returns the longest copy that a manager has, from the offset on. */
  async read(key: string, offset: number, signal: AbortSignal): Promise<Buffer> {
    const options = { signal, onlyManagers: true, timeoutMs: ASK_TIMEOUT_MS }
    const responses = await this.#components.peers.askAll('build.log', { key, offset }, options)
    return responses
      .map(({ reply = '' }) => Buffer.from(reply, 'base64'))
      .reduce((longest, copy) => (copy.length > longest.length ? copy : longest), this.readOwn(key, offset))
  }

  /** Replaces this manager's copy by the longest. */
  async copy(key: string, signal: AbortSignal): Promise<void> {
    const text = await this.read(key, 0, signal)
    if (text.length <= this.#sizeOf(key)) return
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    writeFileSync(join(this.#directory, key), text, { mode: 0o600 })
  }

  /** Asks the other managers to copy a log. It does not wait for them. */
  spread(key: string): void {
    void bestEffort('copy a build log to the managers', () =>
      this.#components.peers.askAll('build.copy-log', { key }, { onlyManagers: true }),
    )
  }

  /** Removes the logs that are not listed, unless they were written since this time. */
  keep(keys: readonly string[], sinceMs: number): void {
    for (const key of listIfPresent(this.#directory))
      if (!keys.includes(key) && statSync(join(this.#directory, key)).mtimeMs < sinceMs)
        rmSync(join(this.#directory, key))
  }

  #sizeOf(key: string): number {
    return statSync(join(this.#directory, key), { throwIfNoEntry: false })?.size ?? 0
  }
}
