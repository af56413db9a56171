/**
 * Follows one log across rotations. Each new file is opened immediately and is read after the files before it, even
 * when the reader is slow.
 */
import { basename, dirname } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { watchDirectory } from '../../shared/base/directory-watch.ts'
import { closeAll, openLogFile, type LogFile } from './files.ts'
import type { LogLine } from './format.ts'
import type { LineReader } from './lines.ts'

/**
 * Registers a callback for the end of the container, and calls it immediately when the container has already ended.
 * Returns a function that removes the callback.
 */
export type OnContainerEnd = (ended: () => void) => () => void

/**
 * Minimum number of files that stay open for a slow reader. Normally `max-file` applies, so that a slow reader gets as
 * many files as rotation keeps.
 */
const MIN_OPEN_FILES = 2
/** Maximum number of open files, because each needs a descriptor. A reader that falls further behind loses lines. */
const MAX_OPEN_FILES = 64

/** A file begins with the time of its first line, so these bytes change if it is truncated and written again. */
const HEAD_BYTES = 29

/**
 * The pause after reading to the end of a log. Without it, each line of a busy log would cost its own reads, and its
 * own message to the reader. A line that follows a silence is not delayed.
 */
const PAUSE_MS = 10

/** No file has this inode number. */
const NO_INODE = 0

/** Lines with the position of the first one. */
export interface PlacedBatch {
  readonly lines: readonly LogLine[]
  readonly inode: number
  readonly offset: number
}

export class LogFollower {
  readonly #path: string
  readonly #maxOpenFiles: number
  readonly #reader: LineReader
  readonly #signal: AbortSignal
  /** The file being read, followed by newer files. */
  readonly #files: LogFile[] = []
  /** Inode of the newest opened file. Undefined until `beginAt` is called, and no file is opened before that. */
  #inode: number | undefined
  #offset = 0
  /** The beginning of the file being read. */
  #head = ''
  #opening: Promise<void> = Promise.resolve()
  #wake: (() => void) | undefined
  #changed = false
  #ended = false
  #closed = false
  readonly #unwatch: () => void

  /** Starts to watch the log immediately. */
  constructor(path: string, maxFiles: number, reader: LineReader, onEnd: OnContainerEnd, signal: AbortSignal) {
    this.#path = path
    this.#reader = reader
    this.#maxOpenFiles = Math.min(Math.max(MIN_OPEN_FILES, maxFiles), MAX_OPEN_FILES)
    this.#signal = signal
    const notify = (): void => {
      this.#changed = true
      this.#wake?.()
    }
    const name = basename(path)
    const onChange = (kind: 'change' | 'rename', changed: string | null): void => {
      if (changed !== null && changed !== name) return
      if (kind === 'rename') this.#openNewest()
      else notify()
    }
    const unwatch = watchDirectory(dirname(path), onChange, path)
    signal.addEventListener('abort', notify, { once: true })
    const forgetEnd = onEnd(() => {
      this.#ended = true
      notify()
    })
    this.#unwatch = () => {
      unwatch()
      forgetEnd()
      signal.removeEventListener('abort', notify)
    }
  }

  /**
   * Starts to read after `offset` in a file that the caller has opened. The caller closes its file. Without a file, all
   * files that appear are new. Call it once.
   *
   * If the log was rotated after the file was opened, the files in between are read as well.
   */
  async beginAt(file: LogFile | undefined, offset: number): Promise<void> {
    // Opened by its descriptor, because another file may have its path by now.
    const own = file === undefined ? undefined : await openLogFile(`/proc/self/fd/${file.handle.fd}`, false)
    if (own) this.#files.push(own)
    this.#inode = own?.inode ?? NO_INODE
    this.#offset = offset
    if (own) await this.#noticeTruncation(own)
    this.#openNewest()
  }

  /** Returns to the start of a file that logrotate's `copytruncate` or an admin has emptied. */
  async #noticeTruncation({ handle }: LogFile): Promise<void> {
    const { buffer, bytesRead } = await handle.read(Buffer.allocUnsafe(HEAD_BYTES), 0, HEAD_BYTES, 0)
    const head = buffer.toString('latin1', 0, bytesRead)
    if (!head.startsWith(this.#head) || head === '') this.#offset = 0
    this.#head = head
  }

  #openNewest(): void {
    this.#opening = this.#opening
      .then(() => bestEffort('open a rotated log', () => this.#maybeAdd()))
      .then(() => {
        this.#changed = true
        this.#wake?.()
      })
  }

  async #maybeAdd(): Promise<void> {
    if (this.#closed || this.#inode === undefined) return
    const found = await this.#unseen()
    this.#inode = found.at(-1)?.inode ?? this.#inode
    this.#files.push(...found)
    // Never close the first file: it is being read.
    while (this.#files.length > this.#maxOpenFiles) await closeAll(this.#files.splice(1, 1))
  }

  /**
   * Opens the file at the log's path and all files that are newer than the newest known one. Two rotations can be
   * reported as one event, so there can be several. Returns the oldest first.
   */
  async #unseen(): Promise<readonly LogFile[]> {
    const found: LogFile[] = []
    for (let index = 0; index < this.#maxOpenFiles; index += 1) {
      const file = await openLogFile(index === 0 ? this.#path : `${this.#path}.${index}`, false)
      // Between the rename and the creation of the new file, there is no file at the path.
      if (!file && index > 0) break
      if (!file) continue
      if (file.inode === this.#inode) {
        await file.handle.close()
        break
      }
      if (found.some(({ inode }) => inode === file.inode)) await file.handle.close()
      else found.unshift(file)
    }
    return found
  }

  /** True while a newer file waits to be read. */
  get behind(): boolean {
    return this.#files.length > 1
  }

  /** Yields lines. Each batch is valid until the next one is requested. */
  async *batches(): AsyncGenerator<readonly LogLine[]> {
    for await (const { lines } of this.placedBatches()) yield lines
  }

  /** Yields lines with their positions. A batch without lines marks the start of a file. */
  async *placedBatches(): AsyncGenerator<PlacedBatch> {
    this.#openNewest()
    let begun: LogFile | undefined
    while (!this.#signal.aborted) {
      // Checked before reading, so that everything written before the end is read.
      const last = this.#ended
      this.#changed = false
      await this.#opening
      const file = this.#files[0]
      // When a newer file exists, this file is complete.
      const finished = this.#files.length > 1
      if (file) {
        await this.#noticeTruncation(file)
        if (file !== begun) yield { lines: [], inode: file.inode, offset: this.#offset }
        begun = file
        for await (const { lines, end } of this.#reader.forward(file.handle, this.#offset)) {
          const offset = this.#offset
          this.#offset = end
          yield { lines, inode: file.inode, offset }
        }
        if (finished) {
          this.#files.shift()
          this.#offset = 0
          this.#head = ''
          await file.handle.close()
          continue
        }
      }
      if (last) {
        this.#openNewest()
        await this.#opening
        if (this.#files.length <= (file ? 1 : 0)) return
        continue
      }
      await delay(PAUSE_MS)
      await this.#nextChange()
    }
  }

  /** Waits for the next change. Returns immediately if something has changed since the last read started. */
  async #nextChange(): Promise<void> {
    if (!this.#changed) await new Promise<void>((resolve) => (this.#wake = resolve))
    this.#wake = undefined
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#unwatch()
    await this.#opening
    await closeAll(this.#files.splice(0))
  }
}
