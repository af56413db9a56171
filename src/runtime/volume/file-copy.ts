/** Writes and compares the copy of one regular file. It interprets no content. */
import { closeSync, constants, fstatSync, ftruncate, openSync } from 'node:fs'
import { basename } from 'node:path'
import { promisify } from 'node:util'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import { copyContent, copyExactAttributes, hasSameAttributes, openContent, openEntry } from '../tree/index.ts'
import { removeEntry, statEntry, toText, within } from '../tree/index.ts'
import type { TreeEntry } from '../tree/index.ts'
import { blocksOf, ChunkReader, createReader } from './blocks.ts'
import { allocatedBytes, openUnlessLeased } from './changed-files.ts'
import { awaitWrite, readFully, writeFully, type WriteBytes } from './file-io.ts'
import { startReading } from './page-cache.ts'
import type { ReadChunks, ReadOptions } from './blocks.ts'

/** The kernel breaks a lease after 45 s, but its holder can take another one. */
const LEASE = { pollMs: 20, maxWaitMs: 60_000 }
/** For the rest of a file, the kernel's own readahead is enough. */
const PREFETCHED_BYTES = 128 << 10
const MAX_SHOWN_PATH_LENGTH = 120

export const truncateFile = promisify(ftruncate)

export interface FileCopy {
  /** An open file that has no other name. */
  readonly copy: number
  /** The size of the source. */
  readonly size: number
  readonly read: (options?: Pick<ReadOptions, 'skipsHoles'>) => ReadChunks
  /** Writes to any file, within the copy's budget. */
  readonly write: WriteBytes
}

export type WriteContent = (file: FileCopy) => Promise<void>

/** Handles one file at a time. `parent` is the open directory of the file's copy. */
export class FileCopier {
  /** The bytes that were read or written so far. */
  movedBytes = 0
  readonly #reader = new ChunkReader()
  readonly #clock: Clock

  constructor(clock: Clock) {
    this.#clock = clock
  }

  async hasEqualCopy(parent: number, entry: TreeEntry, options: ReadOptions): Promise<boolean> {
    using opened = new DisposableStack()
    const found = openEntry(parent, basename(entry.path))
    if (found === undefined || !fstatSync(opened.adopt(found, closeSync)).isFile()) return false
    const copy = opened.adopt(openContent(found), closeSync)
    const source = await this.#openSource(entry, opened, options.signal)
    if (!hasSameAttributes(source, copy)) return false
    let isEqual = true
    const readSource = this.#open(source, entry, options)
    const readCopy = createReader(copy, entry.stats.size, { budget: options.budget })
    await readSource(async ({ bytes, scratch, position }) => {
      if (!bytes.equals(await readCopy(scratch, position))) isEqual = false
    })
    return isEqual
  }

  /**
   * Writes the copy of a file, with its attributes. A copy with other names is replaced, not changed.
   *
   * @param writeContent by default, all content is copied
   * @throws failed-precondition `uncopyable-file`
   */
  async write(
    parent: number,
    entry: TreeEntry,
    options: ReadOptions & { readonly privileged?: boolean },
    writeContent?: WriteContent,
  ): Promise<void> {
    using opened = new DisposableStack()
    const name = basename(entry.path)
    const source = await this.#openSource(entry, opened, options.signal)
    const present = statEntry(parent, name)
    const isReusable = writeContent !== undefined && present?.isFile() === true && present.nlink === 1
    if (present !== undefined && !isReusable) await removeEntry(parent, name)
    const flags = constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW
    const copy = opened.adopt(openSync(within(parent, name), flags, 0o600), closeSync)
    if (writeContent === undefined && options.budget === undefined) {
      // The kernel is faster, and makes reflinks where it can. But it knows no budget.
      await copyContent(source, copy, entry.stats.size, options.signal)
      this.movedBytes += 2 * allocatedBytes(entry.stats)
    } else
      await (writeContent ?? fillCopy)({
        copy,
        size: entry.stats.size,
        read: (more) => this.#open(source, entry, { ...options, ...more }),
        write: async (fd, bytes, position) => {
          await writeFully(fd, bytes, position)
          await options.budget?.flush(fd, bytes.length)
          this.movedBytes += bytes.length
        },
      })
    copyExactAttributes(source, copy, options.privileged)
  }

  async #openSource(entry: TreeEntry, opened: DisposableStack, signal: AbortSignal): Promise<number> {
    const source = openUnlessLeased(entry, opened) ?? (await this.#awaitLease(entry, opened, signal))
    await awaitWrite(source, entry.stats.size)
    return source
  }

  /** Each attempt to open the file asks the holder of the lease to give it up. */
  async #awaitLease(entry: TreeEntry, opened: DisposableStack, signal: AbortSignal): Promise<number> {
    const deadlineMs = this.#clock.monotonicMs() + LEASE.maxWaitMs
    while (this.#clock.monotonicMs() < deadlineMs) {
      await sleep(this.#clock, LEASE.pollMs, signal)
      const source = openUnlessLeased(entry, opened)
      if (source !== undefined) return source
    }
    throw uncopyable(entry.path, 'cannot be opened, because a process keeps a lease on it')
  }

  #open(source: number, { stats }: TreeEntry, options: ReadOptions): ReadChunks {
    const readChunks = this.#reader.open(source, stats.size, options)
    return (visit) =>
      readChunks((chunk) => {
        this.movedBytes += chunk.bytes.length
        return visit(chunk)
      })
  }
}

/** Lets the disk fetch the start of a file that will soon be copied. Does nothing for other entries. */
export function prefetchFile(directory: number, name: string): void {
  using opened = new DisposableStack()
  const fd = openEntry(directory, name)
  if (fd === undefined || !fstatSync(opened.adopt(fd, closeSync)).isFile()) return
  const source = openUnlessLeased({ fd }, opened)
  if (source !== undefined) startReading(source, { position: 0, length: PREFETCHED_BYTES })
}

/** @param path a hostile byte string */
export function formatPath(path: string): string {
  const text = toPlainText(toText(path))
  return text.length > MAX_SHOWN_PATH_LENGTH ? `${text.slice(0, MAX_SHOWN_PATH_LENGTH).toWellFormed()}…` : text
}

/** @param problem continues a sentence whose subject is the file */
export const uncopyable = (path: string, problem: string): Error =>
  failedPrecondition('uncopyable-file', `the file ${formatPath(path)} ${problem}`)

/** Writes the blocks that differ. */
export async function patchBlocks({ copy, size, read, write }: FileCopy): Promise<void> {
  await truncateFile(copy, size)
  await read()(async (chunk) => {
    await readFully(copy, chunk.scratch, chunk.position)
    for (const { bytes, scratch, position } of blocksOf(chunk))
      if (!bytes.equals(scratch)) await write(copy, bytes, position)
  })
}

/** Fills an empty file. It does not read holes, which can be terabytes. */
async function fillCopy({ copy, size, read, write }: FileCopy): Promise<void> {
  await truncateFile(copy, size)
  await read({ skipsHoles: true })(({ bytes, position }) => write(copy, bytes, position))
}

/** Compares two open files of the same size, without reading the holes that they have in common. */
export async function hasSameData(
  [left, right]: readonly [number, number],
  reader: ChunkReader,
  signal: AbortSignal,
): Promise<boolean> {
  let isSame = true
  const compareDataOf = (one: number, other: number): Promise<void> =>
    reader.open(one, fstatSync(one).size, { signal, skipsHoles: true })(async ({ bytes, scratch, position }) => {
      if (!bytes.equals(await readFully(other, scratch, position))) isSame = false
    })
  await compareDataOf(left, right)
  await compareDataOf(right, left)
  return isSame
}
