/** Searches the log files of a node, in its containers and in its archive. Runs in `process.ts`. */
import { isAscii } from 'node:buffer'
import { statSync } from 'node:fs'
import { open, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { deadlineExceeded, isSystemError, messageOf, systemErrorCode } from '../../../shared/base/errors.ts'
import type { TaskLog } from '../../../engine/contract.ts'
import { openLogFiles } from '../../../runtime/log/files.ts'
import { LOOK_BACK_BYTES } from '../../../runtime/log/messages.ts'
import { listBlocks, releaseBlock, splitBlock, type Block } from './blocks.ts'
import type { JobReport, LogJob, NodeSearch, StoredLine } from './contract.ts'
import * as layout from './layout.ts'
import { formatTime, mergeByTime, takeLines, type LineSource } from './merge.ts'
import { BlockScanner } from './scan.ts'
import { withTimeout } from './timeout.ts'
import { createFilterTest } from './trigrams.ts'
import { joinBackwards, joinForwards, type BlockText } from './whole-lines.ts'

/** Enough to search tens of gigabytes. */
const MAX_CPU_SECONDS = 60
/** Other threads decompress so many blocks while one is scanned. */
const BLOCKS_AHEAD = 2

/** The timeout starts a thread for each block. Patterns without repetitions and groups need none. */
const MAY_BACKTRACK = /[*+?{(]/

interface LogFile extends layout.LogSegment {
  readonly serviceId: string
  readonly lastMs: number
  readonly bytes: number
  /** Undefined in the archive. */
  readonly log?: TaskLog
  /** Returns undefined if the file was deleted meanwhile. */
  open(): Promise<{ readonly handle: FileHandle; readonly encoding: layout.Encoding } | undefined>
}

const firstMsOf = ({ firstNs }: LogFile): number => Number(firstNs / 1_000_000n)

type Send = (report: JobReport) => Promise<void>

export async function searchFiles({ directory, live, search }: LogJob & { kind: 'search' }, send: Send): Promise<void> {
  await using opened = new AsyncDisposableStack()
  const newestFirst = search.tail !== undefined
  // Files move from containers to the archive. In this order none is missed, and the map drops those seen twice.
  const found = [...(await openLive(live, opened)), ...(await listArchived(directory, search.serviceIds))]
  const files = new Map(found.toReversed().map((file) => [`${file.taskId} ${String(file.firstNs)}`, file]))
  const reader = new FileReader(search, send)
  const inOrder = [...files.values()].sort((a, b) => Number(a.firstNs - b.firstNs))
  const sources = [...Map.groupBy(inOrder, ({ taskId }) => taskId)]
    .filter(([taskId]) => taskId.startsWith(search.task ?? ''))
    .flatMap(([, ofTask]) => reader.toSource(ofTask) ?? [])
  for (const { batches } of sources)
    opened.adopt(batches, async (each) => {
      await each.return?.()
    })
  for await (const lines of takeLines(mergeByTime(sources, newestFirst), search.tail ?? Infinity)) await send({ lines })
}

async function openLive(logs: readonly TaskLog[], opened: AsyncDisposableStack): Promise<readonly LogFile[]> {
  const files: LogFile[] = []
  for (const log of logs) {
    const { path, maxFiles, serviceId, taskId, slot } = log
    for (const { handle, compressed } of await openLogFiles(path, maxFiles)) {
      opened.use(handle)
      const encoding = compressed ? '.gz' : ''
      const firstNs = await layout.readFirstNs(handle, compressed)
      const { size: bytes, mtimeMs } = await handle.stat()
      if (firstNs !== undefined)
        files.push({
          serviceId,
          taskId,
          slot,
          log,
          encoding,
          firstNs,
          lastMs: mtimeMs + layout.MTIME_LAG_MS,
          bytes,
          open: async () => ({ handle, encoding }),
        })
    }
  }
  return files
}

async function listArchived(archive: string, serviceIds: readonly string[]): Promise<readonly LogFile[]> {
  const files: LogFile[] = []
  for (const { id: serviceId, directory } of await layout.listServices(archive)) {
    for (const name of serviceIds.includes(serviceId) ? await layout.listNames(directory) : []) {
      const segment = layout.parseSegmentName(name)
      if (segment === undefined) continue
      // The file may be compressed at any moment.
      const paths = ([segment.encoding, '.zst'] as const).map((encoding) => ({
        encoding,
        path: join(directory, layout.formatSegmentName({ ...segment, encoding })),
      }))
      const status = paths
        .values()
        .map(({ path }) => statSync(path, { throwIfNoEntry: false }))
        .find(Boolean)
      if (status)
        files.push({
          ...segment,
          serviceId,
          lastMs: status.mtimeMs + layout.MTIME_LAG_MS,
          bytes: status.size,
          open: () => openFirst(paths),
        })
    }
  }
  return files
}

async function openFirst(paths: readonly { path: string; encoding: layout.Encoding }[]): ReturnType<LogFile['open']> {
  for (const { path, encoding } of paths) {
    try {
      return { handle: await open(path), encoding }
    } catch (error) {
      if (systemErrorCode(error) !== 'ENOENT') throw error
    }
  }
  return undefined
}

class FileReader {
  readonly #search: NodeSearch
  readonly #scanner: BlockScanner
  readonly #passes: (filter: Uint8Array) => boolean
  readonly #send: Send

  constructor(search: NodeSearch, send: Send) {
    this.#search = search
    this.#scanner = new BlockScanner(search)
    this.#passes = createFilterTest(search.grep ?? '')
    this.#send = send
  }

  /**
   * Returns the lines of one task's files, which are sorted by time. Returns undefined if none is in the search's time.
   */
  toSource(files: readonly LogFile[]): LineSource<StoredLine> | undefined {
    const covered = files.filter((file) => this.#covers(firstMsOf(file), file.lastMs))
    const first = covered[0]
    const last = covered.at(-1)
    if (first === undefined || last === undefined) return undefined
    // The first line may have begun in earlier files.
    let start = files.indexOf(first)
    for (let bytes = 0; start > 0 && bytes < LOOK_BACK_BYTES; bytes += files[start]?.bytes ?? 0) start -= 1
    const { tail, until } = this.#search
    // A running task ends its last line later than now.
    const withRest = last === files.at(-1) && !(until && last.log?.isRunning)
    const blocks = this.#readFiles(files.slice(start, files.indexOf(last) + 1))
    const lastMs = covered.reduce((latest, file) => Math.max(latest, file.lastMs), 0)
    return tail === undefined
      ? { startsAt: formatTime(firstMsOf(first)), batches: this.#scan(joinForwards(blocks, withRest), last) }
      : { startsAt: formatTime(lastMs), batches: this.#scan(joinBackwards(blocks, withRest), last) }
  }

  /** Returns false if all lines between these times are outside the search. It cannot tell if the clock went back. */
  #covers(firstMs: number, lastMs: number): boolean {
    const { since = '', until = '' } = this.#search
    return !(firstMs <= lastMs && (lastMs < Date.parse(since) || firstMs > Date.parse(until)))
  }

  #mayMatch(block: Block): boolean {
    if (!this.#covers(block.firstMs, block.lastMs)) return false
    const filter = this.#search.grep ? block.readFilter?.() : undefined
    return filter === undefined || this.#passes(filter)
  }

  #inReadingOrder<T>(items: T[]): T[] {
    return this.#search.tail === undefined ? items : items.reverse()
  }

  async *#scan(blocks: AsyncIterable<Buffer>, file: LogFile): AsyncGenerator<readonly StoredLine[]> {
    const { exact, grep = '' } = this.#search
    const Attributes = exact ? file.log?.attributes : undefined
    const origin = { ServiceID: file.serviceId, TaskID: file.taskId, Slot: file.slot, Attributes }
    const scan = (piece: Buffer): readonly StoredLine[] =>
      this.#inReadingOrder(this.#scanner.scan(piece.toString(exact || isAscii(piece) ? 'latin1' : 'utf8'), origin))
    for await (const block of blocks) {
      if (block.length === 0) continue
      const pieces = this.#inReadingOrder(splitBlock(block))
      yield* MAY_BACKTRACK.test(grep) ? [withTimeout(() => pieces.flatMap(scan))] : pieces.values().map(scan)
      releaseBlock(block)
      checkCpuTime()
      // Plain files are read synchronously, and the process must still report that it is alive.
      await setImmediate()
    }
  }

  async *#readFiles(files: LogFile[]): AsyncGenerator<BlockText> {
    for (const file of this.#inReadingOrder(files)) {
      const errors: unknown[] = []
      yield* this.#readBlocks(file, (error) => void errors.push(error))
      const fault = isSystemError(errors[0]) ? `cannot be read: ${messageOf(errors[0])}` : 'is corrupt'
      if (errors.length > 0) await this.#send({ problem: `a log file of task ${file.taskId} ${fault}` })
    }
  }

  async *#readBlocks(file: LogFile, onFailure: (error: unknown) => undefined): AsyncGenerator<BlockText> {
    let handle: FileHandle | undefined
    try {
      const opened = await file.open()
      if (opened === undefined) return
      handle = opened.handle
      const blocks = listBlocks(handle.fd, opened.encoding)
      const isCovered = this.#covers(firstMsOf(file), file.lastMs)
      const reading: Promise<BlockText>[] = []
      for (const [index, block] of this.#inReadingOrder([...blocks.entries()])) {
        const hasParts = Number.isNaN(block.firstMs)
        // Lines of the neighbouring files may end in the first block, and begin in the last ones.
        const isAtEdge = index === 0 || (hasParts && index >= blocks.length - 2)
        const shouldRead = isAtEdge || (isCovered && this.#mayMatch(block))
        reading.push(
          shouldRead ? block.read().then((text) => ({ text, hasParts }), onFailure) : Promise.resolve(undefined),
        )
        if (opened.encoding === '' || reading.length > BLOCKS_AHEAD) yield await reading.shift()
      }
      for (const block of reading) yield await block
    } catch (error) {
      onFailure(error)
      yield undefined
    } finally {
      await handle?.close()
    }
  }
}

function checkCpuTime(): void {
  const { user, system } = process.cpuUsage()
  if (user + system > MAX_CPU_SECONDS * 1e6)
    throw deadlineExceeded(
      'search-too-long',
      `the search was stopped after ${MAX_CPU_SECONDS} s; choose a shorter time with --since and --until`,
    )
}
