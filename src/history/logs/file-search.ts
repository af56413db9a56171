/** Searches the log files of a node: those of its containers, and those in its archive. Runs in `process.ts`. */
import { isAscii } from 'node:buffer'
import { statSync } from 'node:fs'
import { open, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { deadlineExceeded, systemErrorCode } from '../../base/errors.ts'
import type { TaskLog } from '../../engine/contract.ts'
import { openLogFiles } from '../../runtime/log/files.ts'
import { listBlocks, releaseBlock, splitBlock } from './blocks.ts'
import type { JobReport, LogJob, NodeSearch, StoredLine } from './contract.ts'
import * as layout from './layout.ts'
import { formatTime, mergeByTime, takeLines } from './merge.ts'
import { BlockScanner } from './scan.ts'
import { withTimeLimit } from './time-limit.ts'

/** Enough to search tens of gigabytes. */
const MAX_CPU_SECONDS = 60
/** Other threads decompress so many blocks while one is scanned. */
const BLOCKS_AHEAD = 2

/** The time limit starts a thread for each block. Patterns without repetitions and groups need none. */
const MAY_BACKTRACK = /[*+?{(]/

interface LogFile extends layout.LogSegment {
  readonly serviceId: string
  readonly lastMs: number
  readonly attributes?: TaskLog['attributes']
  /** Returns undefined if the file was deleted meanwhile. */
  open(): Promise<{ readonly handle: FileHandle; readonly encoding: layout.Encoding } | undefined>
}

type Send = (report: JobReport) => Promise<void>

export async function searchFiles({ folder, live, search }: LogJob & { kind: 'search' }, send: Send): Promise<void> {
  await using opened = new AsyncDisposableStack()
  const newestFirst = search.tail !== undefined
  // Files move from containers to the archive. In this order none is missed, and the map drops those seen twice.
  const found = [...(await openLive(live, opened)), ...(await listArchived(folder, search.serviceIds))]
  const files = new Map(found.toReversed().map((file) => [`${file.taskId} ${String(file.firstNs)}`, file]))
  const reader = new FileReader(search, send)
  const sources = [...files.values()]
    .map((file) => ({ file, firstMs: Number(file.firstNs / 1_000_000n) }))
    .filter(({ file, firstMs }) => file.taskId.startsWith(search.task ?? '') && reader.covers(firstMs, file.lastMs))
    .map(({ file, firstMs }) => ({
      startsAt: formatTime(newestFirst ? file.lastMs : firstMs),
      batches: reader.read(file, newestFirst),
    }))
  for (const { batches } of sources) opened.defer(() => batches.return(undefined).then(() => undefined))
  for await (const lines of takeLines(mergeByTime(sources, newestFirst), search.tail ?? Infinity)) await send({ lines })
}

async function openLive(logs: readonly TaskLog[], opened: AsyncDisposableStack): Promise<readonly LogFile[]> {
  const files: LogFile[] = []
  for (const { path, maxFiles, serviceId, taskId, slot, attributes } of logs) {
    for (const { handle, compressed } of await openLogFiles(path, maxFiles)) {
      opened.use(handle)
      const encoding = compressed ? '.gz' : ''
      const firstNs = await layout.readFirstNs(handle, compressed)
      const lastMs = (await handle.stat()).mtimeMs + layout.MTIME_LAG_MS
      if (firstNs !== undefined)
        files.push({
          serviceId,
          taskId,
          slot,
          attributes,
          encoding,
          firstNs,
          lastMs,
          open: async () => ({ handle, encoding }),
        })
    }
  }
  return files
}

async function listArchived(archive: string, serviceIds: readonly string[]): Promise<readonly LogFile[]> {
  const files: LogFile[] = []
  for (const { id: serviceId, folder } of await layout.listServices(archive)) {
    for (const name of serviceIds.includes(serviceId) ? await layout.listNames(folder) : []) {
      const segment = layout.parseSegmentName(name)
      if (segment === undefined) continue
      // The file may be compressed at any moment.
      const paths = ([segment.encoding, '.zst'] as const).map((encoding) => ({
        encoding,
        path: join(folder, layout.formatSegmentName({ ...segment, encoding })),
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
  readonly #send: Send

  constructor(search: NodeSearch, send: Send) {
    this.#search = search
    this.#scanner = new BlockScanner(search)
    this.#send = send
  }

  /** Returns false if all lines between these times are outside the search. It cannot tell if the clock went back. */
  covers(firstMs: number, lastMs: number): boolean {
    const { since = '', until = '' } = this.#search
    return !(firstMs <= lastMs && (lastMs < Date.parse(since) || firstMs > Date.parse(until)))
  }

  async *read(file: LogFile, newestFirst: boolean): AsyncGenerator<readonly StoredLine[]> {
    const { exact, grep = '' } = this.#search
    const Attributes = exact ? file.attributes : undefined
    const origin = { ServiceID: file.serviceId, TaskID: file.taskId, Slot: file.slot, Attributes }
    const scan = (piece: Buffer): readonly StoredLine[] => {
      const lines = this.#scanner.scan(piece.toString(exact || isAscii(piece) ? 'latin1' : 'utf8'), origin)
      return newestFirst ? lines.reverse() : lines
    }
    let isDamaged = false
    for await (const block of this.#readBlocks(file, newestFirst)) {
      isDamaged ||= block === undefined
      if (block === undefined) continue
      const pieces = newestFirst ? splitBlock(block).reverse() : splitBlock(block)
      yield* MAY_BACKTRACK.test(grep) ? [withTimeLimit(() => pieces.flatMap(scan))] : pieces.values().map(scan)
      releaseBlock(block)
      checkCpuTime()
      // Plain files are read synchronously, and the process must still report that it is alive.
      await setImmediate()
    }
    if (isDamaged) await this.#send({ problem: `a log file of task ${file.taskId} is damaged` })
  }

  /** Yields undefined for what cannot be read. */
  async *#readBlocks(file: LogFile, newestFirst: boolean): AsyncGenerator<Buffer | undefined> {
    let handle: FileHandle | undefined
    try {
      const opened = await file.open()
      if (opened === undefined) return
      handle = opened.handle
      const blocks = listBlocks(handle.fd, opened.encoding).filter((each) => this.covers(each.firstMs, each.lastMs))
      const reading: Promise<Buffer | undefined>[] = []
      for (const block of newestFirst ? blocks.reverse() : blocks) {
        reading.push(block.read().catch(() => undefined))
        if (opened.encoding === '' || reading.length > BLOCKS_AHEAD) yield await reading.shift()
      }
      for (const block of reading) yield await block
    } catch {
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
      `the search was stopped after ${MAX_CPU_SECONDS} s; choose a shorter time`,
    )
}
