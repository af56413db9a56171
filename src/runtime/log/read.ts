/**
 * Reads a container's log: the rotated files and the current one, from the start or from a tail.
 *
 * A reader needs one block of memory for each log, whatever is requested. The start of a tail is found by searching
 * backwards and remembering only its position. A follower waits for changes and continues across rotations.
 */
import type { FileHandle } from 'node:fs/promises'
import { pipeline } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { unlessErrno } from '../../shared/base/errors.ts'
import type { OutputStream } from '../container/attach-socket.ts'
import { closeAll, openLogFiles, type LogFile } from './files.ts'
import { LogFollower, type OnContainerEnd } from './follow.ts'
import type { LogLine } from './format.ts'
import { BLOCK_BYTES, LineReader, NEWLINE, type LineBatch } from './lines.ts'
import { LOOK_BACK_BYTES, MAX_LINE_BYTES, MessageAssembly } from './messages.ts'

export interface LogReadOptions {
  readonly stdout: boolean
  readonly stderr: boolean
  readonly follow: boolean
  readonly tail?: number
  readonly sinceNs?: bigint
  readonly untilNs?: bigint
}

type LinePredicate = (line: LogLine) => boolean

/**
 * Yields non-empty batches of lines. The lines are views of the reader's memory and are valid until the next batch is
 * requested. A line that has begun before the tail or before `sinceNs` is returned whole.
 *
 * @param maxFiles number of files that rotation keeps
 * @param onEnd registers a callback that is called when the container has ended and its log is complete. The follower
 * then reads the remaining lines and stops.
 */
export async function* readLog(
  path: string,
  maxFiles: number,
  options: LogReadOptions,
  onEnd: OnContainerEnd,
  signal: AbortSignal,
): AsyncGenerator<readonly LogLine[]> {
  const isSelected = (line: LogLine): boolean =>
    wants(options, line.stream) && (options.sinceNs === undefined || line.timestampNs >= options.sinceNs)
  const until = options.untilNs
  const reader = new LineReader()
  const follower = options.follow ? maybeFollow(path, maxFiles, reader, onEnd, signal) : undefined
  const atStart = { hasEnded: false }
  onEnd(() => (atStart.hasEnded = true))()
  let files: readonly LogFile[] = []
  try {
    files = await openLogFiles(path, maxFiles)
    const newest = files.at(-1)
    // The follower reads everything after this position, so that no line is returned twice.
    const whole = newest && !newest.compressed ? await wholeBytes(newest.handle) : 0
    await follower?.beginAt(newest?.compressed ? undefined : newest, whole)
    const begun = new MessageAssembly(MAX_LINE_BYTES)
    const history = { files, whole, reader, isSelected, begun, signal }
    for await (const all of chained(historyFrom(history, options), follower)) {
      if (signal.aborted) return
      const firstTooLate = until === undefined ? -1 : all.findIndex((line) => line.timestampNs > until)
      const lines = selectLines(firstTooLate < 0 ? all : all.slice(0, firstTooLate), options, history)
      if (lines.length > 0) yield lines
      if (firstTooLate >= 0) return
    }
    // These lines have ended with the container, while it was followed.
    const last = (['stdout', 'stderr'] as const).flatMap(
      (stream) => (wants(options, stream) && begun.take(stream)) || [],
    )
    if (follower && !atStart.hasEnded && !signal.aborted && last.length > 0) yield last
  } finally {
    await follower?.close()
    await closeAll(files)
  }
}

/** Returns the selected lines, each after the beginning that it had among the others. */
function selectLines(lines: readonly LogLine[], options: LogReadOptions, { isSelected, begun }: History): LogLine[] {
  const selected: LogLine[] = []
  for (const line of lines) {
    if (isSelected(line)) {
      const beginning = begun.empty ? undefined : begun.take(line.stream)
      if (beginning) selected.push(beginning)
      selected.push(line)
    } else if (wants(options, line.stream)) begun.add(line)
  }
  return selected
}

/** Returns undefined when the container and its log have been removed. */
function maybeFollow(...following: ConstructorParameters<typeof LogFollower>): LogFollower | undefined {
  return unlessErrno(['ENOENT'], () => new LogFollower(...following))
}

async function* chained(
  history: AsyncIterable<readonly LogLine[]>,
  follower: LogFollower | undefined,
): AsyncGenerator<readonly LogLine[]> {
  yield* history
  if (follower) yield* follower.batches()
}

function wants(options: LogReadOptions, stream: OutputStream): boolean {
  return stream === 'stdout' ? options.stdout : options.stderr
}

/** Returns the size of a file up to its last newline. A line that is still being written does not count. */
async function wholeBytes(handle: FileHandle): Promise<number> {
  let position = (await handle.stat()).size
  const block = Buffer.allocUnsafe(Math.min(BLOCK_BYTES, position))
  while (position > 0) {
    const size = Math.min(BLOCK_BYTES, position)
    await handle.read(block, 0, size, position - size)
    const newline = block.subarray(0, size).lastIndexOf(NEWLINE)
    if (newline >= 0) return position - size + newline + 1
    position -= size
  }
  return 0
}

interface History {
  readonly files: readonly LogFile[]
  /** Number of bytes of the newest file that belong to the history. */
  readonly whole: number
  readonly reader: LineReader
  readonly isSelected: LinePredicate
  /** Gets the lines before the selected ones, and keeps those that have not ended. */
  readonly begun: MessageAssembly
  readonly signal: AbortSignal
}

/** Start of the history: an offset in a file, and a number of whole matching lines to skip from there. */
interface Beginning {
  readonly file: number
  readonly offset: number
  readonly skipped: number
}

async function* historyFrom(history: History, { tail, sinceNs }: LogReadOptions): AsyncGenerator<readonly LogLine[]> {
  const { files, reader, isSelected, begun } = history
  const {
    file: first,
    offset,
    skipped,
  } = tail === undefined ? await findTime(history, sinceNs) : await findTail(history, tail)
  await lookBack(history, first, offset)
  let toSkip = skipped
  const isPastSkipped = (line: LogLine): boolean => {
    if (toSkip === 0) return true
    if (isSelected(line) && isWhole(line)) toSkip -= 1
    begun.add(line)
    return false
  }
  for (const [index, file] of files.entries()) {
    if (index < first) continue
    const batches = file.compressed
      ? compressedLines(file.handle, reader)
      : reader.forward(file.handle, index === first ? offset : 0, limitOf(history, file))
    for await (const { lines } of batches) yield toSkip === 0 ? lines : lines.filter(isPastSkipped)
  }
}

/** Passes the lines just before an offset in a file to `begun`. */
async function lookBack(history: History, first: number, offset: number): Promise<void> {
  const { files, reader, begun } = history
  const parts: AsyncIterable<Pick<LineBatch, 'lines'>>[] = []
  let missing = LOOK_BACK_BYTES
  for (const [index, file] of [...files.slice(0, first + 1).entries()].reverse()) {
    if (missing <= 0) break
    const end = index === first ? offset : Math.min(await plainBytes(file), limitOf(history, file))
    const start = Math.max(0, end - missing)
    missing -= end - start
    if (end > 0)
      parts.unshift(
        file.compressed ? compressedLines(file.handle, reader, start) : reader.forward(file.handle, start, end),
      )
  }
  for (const batches of parts) for await (const { lines } of batches) for (const line of lines) begun.add(line)
}

/** A gzip file ends with the size of its content (RFC 1952, 2.3.1). */
async function plainBytes({ handle, compressed }: LogFile): Promise<number> {
  const { size } = await handle.stat()
  return compressed ? (await handle.read(Buffer.alloc(4), 0, 4, Math.max(0, size - 4))).buffer.readUInt32LE() : size
}

const isWhole = ({ line }: LogLine): boolean => line.at(-1) === NEWLINE
const START: Beginning = { file: 0, offset: 0, skipped: 0 }

/** A long line has several parts, so the tail begins after the end of the line before it. */
async function findTail(history: History, count: number): Promise<Beginning> {
  if (count === 0) return { ...START, file: history.files.length }
  // Output without a final newline is a line too.
  let isLast = true
  const endsLine = (line: LogLine): boolean => {
    if (!history.isSelected(line)) return false
    const counts = isLast || isWhole(line)
    isLast = false
    return counts
  }
  const before = await beginningOf({ ...history, isSelected: endsLine }, count + 1)
  return before === undefined ? START : { ...before, skipped: before.skipped + 1 }
}

function limitOf({ files, whole }: History, file: LogFile): number {
  return file === files.at(-1) ? whole : Number.MAX_SAFE_INTEGER
}

/**
 * Returns where the last line before `sinceNs` is. It searches backwards, because most requests are for recent lines.
 */
async function findTime(history: History, sinceNs: bigint | undefined): Promise<Beginning> {
  if (sinceNs === undefined) return START
  const found = await beginningOf({ ...history, isSelected: ({ timestampNs }) => timestampNs < sinceNs }, 1)
  return { ...START, ...found, skipped: 0 }
}

/** Returns where the last `count` matching lines start, or undefined if there are fewer. */
async function beginningOf(history: History, count: number): Promise<Beginning | undefined> {
  const { files, reader, isSelected, whole, signal } = history
  let missing = count
  for (let index = files.length - 1; index >= 0 && !signal.aborted; index -= 1) {
    const file = files[index]
    if (file === undefined) break
    if (file.compressed) {
      // A compressed file can only be read from its start.
      const found = await countLines(file, reader, isSelected, signal)
      if (found >= missing) return { file: index, offset: 0, skipped: found - missing }
      missing -= found
      continue
    }
    const place = await reader.nthFromEnd(
      file.handle,
      index === files.length - 1 ? whole : (await file.handle.stat()).size,
      missing,
      isSelected,
      signal,
    )
    if ('offset' in place) return { file: index, offset: place.offset, skipped: 0 }
    missing -= place.found
  }
  return signal.aborted ? { ...START, file: files.length } : undefined
}

async function countLines(
  file: LogFile,
  reader: LineReader,
  isSelected: LinePredicate,
  signal: AbortSignal,
): Promise<number> {
  let found = 0
  for await (const { lines } of compressedLines(file.handle, reader)) {
    if (signal.aborted) break
    found += lines.filter(isSelected).length
  }
  return found
}

/** Yields the lines from about the offset `start` of the content. */
async function* compressedLines(
  handle: FileHandle,
  reader: LineReader,
  start = 0,
): AsyncGenerator<Pick<LineBatch, 'lines'>> {
  let rest = Buffer.alloc(0)
  let position = 0
  // `pipeline` destroys both streams when the reader stops early, and passes their errors to the reader.
  const plain = pipeline(handle.createReadStream({ autoClose: false, start: 0 }), createGunzip(), () => undefined)
  for await (const block of plain as AsyncIterable<Buffer>) {
    position += block.length
    if (position <= start) continue
    const data = rest.length === 0 ? block : Buffer.concat([rest, block])
    const whole = data.lastIndexOf(NEWLINE) + 1
    if (whole > 0) yield { lines: reader.parse(data.subarray(0, whole)) }
    // conmon never writes a line that is longer than a block.
    rest = data.length - whole > BLOCK_BYTES ? Buffer.alloc(0) : Buffer.from(data.subarray(whole))
  }
}
