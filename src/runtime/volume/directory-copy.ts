/**
 * Copies a directory within this node, in passes. Each pass updates the changed blocks of large files, and removes
 * other outdated entries. rsync then adds what is missing, and sets all attributes. essaimd itself interprets no
 * content, and reaches both directories only as sealed trees.
 */
import { closeSync, constants, fstatSync, ftruncate, lstatSync, mkdirSync, openSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { basename, dirname } from 'node:path'
import { promisify } from 'node:util'
import type { Clock } from '../../shared/base/clock.ts'
import { unlessErrno } from '../../shared/base/errors.ts'
import {
  attributeNames,
  getAttribute,
  openContent,
  openEntry,
  removeEntry,
  sealTree,
  setTimes,
  within,
} from '../tree/index.ts'
import { blocksOf, ChunkReader, isCopiedInBlocks, readFully, writeFully, type ReadChunks } from './blocks.ts'
import { identifyDirectory, markPass, openExisting, scanChanges } from './changed-files.ts'
import type { PassMark, ScannedEntry } from './changed-files.ts'
import { completeCopy, maybeShareBlocks, type PassOptions } from './rsync.ts'

/** A new mark syncs the whole file system. Within this time, the old one causes less work than that. */
const MARK_REUSED_MS = 5_000
/** The files in further directories may be copied again without need. */
const MAX_KNOWN_DIRECTORIES = 100_000

export const truncateFile = promisify(ftruncate)

/** @param copy an open file that has no other name */
type WriteContent = (copy: number, size: number, readSource: ReadChunks) => Promise<void>
/** Decides what happens to the copy of an entry that is no directory. */
export type PlanFile = (entry: ScannedEntry) => 'keep' | 'remove' | 'remove-if-different' | WriteContent

/** The state that the last successful pass has seen. */
export interface CopyState {
  readonly mark: PassMark
  /** See `identifyDirectory`. */
  readonly directories: ReadonlySet<number>
}

/** After a failed pass, the target is incomplete, and this object must not be used again. */
export class DirectoryCopy {
  readonly source: string
  readonly target: string
  /** Without it, no file in the target is trusted. */
  state: CopyState | undefined
  readonly #clock: Clock
  readonly #reader = new ChunkReader()
  /** Monotonic. */
  #markedAtMs = -Infinity

  constructor(source: string, target: string, clock: Clock) {
    this.source = source
    this.target = target
    this.#clock = clock
  }

  /** Makes the target equal to the source. Only a pass that is not `live` completes it. */
  async pass(options: PassOptions, plan?: PlanFile): Promise<PassMark> {
    const { source, target } = this
    const mark = await this.#mark(options)
    const isFirst = plan === undefined && this.state === undefined && (await readdir(target)).length === 0
    if (isFirst) await maybeShareBlocks(source, target, options)
    const directories = isFirst ? new Set<number>() : await this.#updateChanged(plan ?? planPatch, options.signal)
    await completeCopy(source, target, options)
    this.state = { mark, directories }
    return mark
  }

  /** Yields the entries of the source, and whether the next pass would update them. */
  scan(): AsyncGenerator<ScannedEntry> {
    return scanChanges(this.source, this.state?.mark, this.#clock, this.state?.directories)
  }

  /** Frozen containers must not wait for a new mark. An old one stays valid. */
  async #mark({ live }: PassOptions): Promise<PassMark> {
    const nowMs = this.#clock.monotonicMs()
    if (this.state && (!live || nowMs - this.#markedAtMs < MARK_REUSED_MS)) return this.state.mark
    this.#markedAtMs = nowMs
    return await markPass(this.source, this.#clock)
  }

  async #updateChanged(plan: PlanFile, signal: AbortSignal): Promise<ReadonlySet<number>> {
    using target = sealTree(this.target, 'write')
    const directories = new Set<number>()
    for await (const entry of this.scan()) {
      signal.throwIfAborted()
      const isDirectory = entry.stats.isDirectory()
      if (isDirectory && directories.size < MAX_KNOWN_DIRECTORIES) directories.add(identifyDirectory(entry))
      if (isDirectory && !entry.isChanged) continue
      const action = isDirectory ? 'make-directory' : plan(entry)
      if (action === 'keep') continue
      const parent = openExisting(target.fd, `${dirname(entry.path)}/`)
      // A directory was renamed during the last pass. rsync copies it as a whole.
      if (parent === undefined) continue
      try {
        if (action === 'make-directory') await provideDirectory(parent, basename(entry.path))
        else if (action === 'remove') await removeEntry(parent, basename(entry.path))
        else if (action === 'remove-if-different') await this.#removeIfDifferent(parent, entry, signal)
        else await this.#write(parent, entry, action, signal)
      } finally {
        closeSync(parent)
      }
    }
    return directories
  }

  async #removeIfDifferent(parent: number, entry: ScannedEntry, signal: AbortSignal): Promise<void> {
    if (!(await this.#hasEqualCopy(parent, entry, signal))) await removeEntry(parent, basename(entry.path))
  }

  async #hasEqualCopy(parent: number, entry: ScannedEntry, signal: AbortSignal): Promise<boolean> {
    using opened = new DisposableStack()
    const found = openEntry(parent, basename(entry.path))
    if (found === undefined || !fstatSync(opened.adopt(found, closeSync)).isFile()) return false
    const copy = opened.adopt(openContent(found), closeSync)
    const source = openUnlessLeased(entry, opened)
    if (source === undefined || !hasSameAttributes(source, copy)) return false
    let isEqual = true
    const readSource = this.#reader.open(source, entry.stats.size, signal)
    await readSource(async ({ bytes, scratch, position }) => {
      if (!bytes.equals(await readFully(copy, scratch, position))) isEqual = false
    })
    return isEqual
  }

  async #write(parent: number, entry: ScannedEntry, write: WriteContent, signal: AbortSignal): Promise<void> {
    using opened = new DisposableStack()
    const name = basename(entry.path)
    const source = openUnlessLeased(entry, opened)
    const present = lstatSync(within(parent, name), { throwIfNoEntry: false })
    const isReusable = present?.isFile() === true && present.nlink === 1
    if (!isReusable || source === undefined) await removeEntry(parent, name)
    if (source === undefined) return
    const flags = constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW
    const copy = opened.adopt(openSync(within(parent, name), flags, 0o600), closeSync)
    const { atimeNs, mtimeNs } = fstatSync(source, { bigint: true })
    await write(copy, entry.stats.size, this.#reader.open(source, entry.stats.size, signal))
    // With the same size and time, rsync skips the content.
    setTimes(copy, atimeNs, mtimeNs)
  }
}

/** Returns undefined if a process holds a lease on the file. Only rsync may wait for that. */
export const openUnlessLeased = ({ fd }: ScannedEntry, opened: DisposableStack): number | undefined =>
  unlessErrno(['EAGAIN'], () => opened.adopt(openContent(fd), closeSync))

function hasSameAttributes(left: number, right: number): boolean {
  const describe = (fd: number): string => {
    const { mode, uid, gid, size, mtimeNs } = fstatSync(fd, { bigint: true })
    return [mode, uid, gid, size, mtimeNs, ...attributeNames(fd).toSorted()].join('\0')
  }
  const hasSameValue = (name: string): boolean => getAttribute(left, name) === getAttribute(right, name)
  return describe(left) === describe(right) && attributeNames(left).every(hasSameValue)
}

async function provideDirectory(parent: number, name: string): Promise<void> {
  if (lstatSync(within(parent, name), { throwIfNoEntry: false })?.isDirectory() === true) return
  await removeEntry(parent, name)
  mkdirSync(within(parent, name), 0o700)
}

const planPatch: PlanFile = ({ isChanged, stats }) => {
  if (!isChanged) return 'keep'
  return isCopiedInBlocks(stats) ? patch : 'remove'
}

async function patch(copy: number, size: number, readSource: ReadChunks): Promise<void> {
  await truncateFile(copy, size)
  await readSource(async (chunk) => {
    await readFully(copy, chunk.scratch, chunk.position)
    for (const { bytes, scratch, position } of blocksOf(chunk))
      if (!bytes.equals(scratch)) await writeFully(copy, bytes, position)
  })
}

/**
 * Makes one pass, and returns the mark for the next one.
 *
 * @param options.since the mark of the last pass that succeeded. Without it, all files in `target` are compared.
 */
export function copyDirectory(
  source: string,
  target: string,
  options: PassOptions & { readonly since: PassMark | undefined; readonly clock: Clock },
): Promise<PassMark> {
  const copy = new DirectoryCopy(source, target, options.clock)
  copy.state = options.since && { mark: options.since, directories: new Set() }
  return copy.pass(options)
}
