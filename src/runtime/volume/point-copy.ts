/**
 * Writes and reads incremental restore points. `_data` has the volume's tree, and shares unchanged files with an
 * earlier point as hard links. A large file is only a hole there, with its size and attributes. Its content is in a
 * `BlockStore`.
 */
import assert from 'node:assert/strict'
import { closeSync, fstatSync, mkdirSync } from 'node:fs'
import { readFile, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import { dataLoss, ignoreErrno } from '../../shared/base/errors.ts'
import { formatSize } from '../../shared/base/units.ts'
import { runConfined, WRITE_FILES } from '../confined/index.ts'
import { entriesBelow, openContent, openDirectoryAt, sealTree, within } from '../tree/index.ts'
import type { FileFacts, TreeEntry } from '../tree/index.ts'
import { BlockStore, toFileId, ZEROS, type BlockFile } from './block-store.ts'
import { BLOCK_BYTES, blocksOf, ChunkReader, isCopiedInBlocks, isLargeFile } from './blocks.ts'
import type { ReadChunks, ReadOptions } from './blocks.ts'
import { allocatedBytes, neededBytes, openExisting, openUnlessLeased, type PassMark } from './changed-files.ts'
import type { DiskVolume } from './contract.ts'
import { CopiedVersions } from './copied-versions.ts'
import type { CopyPlan, FileAction, PassSettings } from './copy-pass.ts'
import { DirectoryCopy } from './directory-copy.ts'
import { FileCopier, hasSameData, truncateFile, uncopyable } from './file-copy.ts'
import type { FileCopy, WriteContent } from './file-copy.ts'
import { writeFully } from './file-io.ts'
import type { KeptData } from './kept-disk.ts'
import { copyDirectory, hasSameFiles } from './rsync.ts'

/** Marks a file whose checksums describe the stored blocks, but perhaps not the source. */
const UNKNOWN_TIME = -1
/** Stands for the checksum of a block while it is written. */
const UNKNOWN_CHECKSUM = '?'
/** rsync reads about a gigabyte of holes per second, so it must never get a file with more than this. */
const MAX_RSYNC_HOLE_BYTES = 4e9

const hasHugeHoles = (stats: FileFacts): boolean => stats.size - allocatedBytes(stats) > MAX_RSYNC_HOLE_BYTES
/** Only the next point reads this file. Without it, that point compares all files. */
const toVersionsPath = (dataPath: string): string => join(dirname(dataPath), 'versions')

export class PointCopy extends DirectoryCopy {
  #blocks = new BlockStore(this.target)
  /**
   * A reboot, a restore or `chown -R` makes all files look changed. So the first pass compares them before it gives up
   * their links. That is not safe if the volume had hard links, because two equal files could stay linked to each
   * other.
   */
  #comparesFiles = false
  #hasHardLinks = false

  /**
   * Starts from an earlier point instead of an empty directory. Does nothing if its index is corrupt.
   *
   * @param options.verifies reads all its blocks, and all large files. Otherwise a corrupt or stale block would be
   * passed on forever
   */
  async continueFrom(
    base: KeptData,
    { dataId }: Pick<DiskVolume, 'dataId'>,
    options: ReadOptions & { readonly verifies: boolean },
  ): Promise<void> {
    const { verifies, signal } = options
    const blocks = await BlockStore.load(base.path, this.target)
    const increment = base.point?.increment
    if (blocks === undefined || increment === undefined) return
    this.#blocks = blocks
    this.#comparesFiles = !blocks.hasHardLinks
    await blocks.create()
    const isComplete = await linkPoint(dirname(base.path), dirname(this.target), signal)
    await blocks.dropBroken(verifies, options)
    if (verifies)
      for (const [fileId, file] of blocks.files) blocks.files.set(fileId, { ...file, ctimeMs: UNKNOWN_TIME })
    // After a restore, the volume has other files, and only the checksums still apply.
    if (increment.sourceId !== dataId) return
    const versions = (await readFile(toVersionsPath(base.path)).catch(ignoreErrno('ENOENT'))) ?? Buffer.alloc(0)
    this.inherit(increment.mark, CopiedVersions.decode(versions), { checksCopies: verifies || !isComplete })
  }

  override async pass(options: PassSettings): Promise<PassMark> {
    const blocks = this.#blocks
    const files = new Map<string, BlockFile>()
    const plan: CopyPlan = {
      keeps: (path, stats) => this.#keeps(path, stats, files),
      decide: (entry) => this.#decide(entry, files),
    }
    await blocks.create()
    const mark = await super.pass(options, plan)
    for (const fileId of this.listPostponed().map(toFileId)) {
      const known = blocks.files.get(fileId)
      if (known) files.set(fileId, { ...known, ctimeMs: UNKNOWN_TIME })
    }
    for (const fileId of blocks.files.keys()) if (!files.has(fileId)) blocks.dropped.add(fileId)
    blocks.files = files
    this.#comparesFiles = false
    if (options.live) await blocks.prune()
    return mark
  }

  #keeps(path: string, stats: FileFacts, files: Map<string, BlockFile>): boolean {
    if (stats.nlink > 1) this.#hasHardLinks = true
    if (!isLargeFile(stats)) return true
    const fileId = toFileId(path)
    const known = this.#blocks.files.get(fileId)
    if (known === undefined) return !isCopiedInBlocks(stats) && !this.#blocks.dropped.has(fileId)
    if (known.ctimeMs !== stats.ctimeMs) return false
    files.set(fileId, known)
    return true
  }

  #decide({ path, stats }: TreeEntry, files: Map<string, BlockFile>): FileAction {
    if (stats.nlink > 1) this.#hasHardLinks = true
    // A restore leaves hard links to rsync.
    if (stats.nlink > 1 && hasHugeHoles(stats))
      throw uncopyable(path, `is a sparse file of ${formatSize(stats.size)} with several names`)
    if (!isLargeFile(stats)) return this.#comparesFiles && !this.#hasHardLinks ? 'copy-if-different' : 'copy'
    const fileId = toFileId(path)
    this.#blocks.dropped.delete(fileId)
    files.delete(fileId)
    if (!isCopiedInBlocks(stats)) return 'copy'
    return async (file) => {
      const checksums = await this.#writeBlocks(fileId, file)
      const written = {
        size: stats.size,
        ctimeMs: stats.ctimeMs,
        isSparse: allocatedBytes(stats) < stats.size,
        checksums,
      }
      files.set(fileId, written)
      this.#blocks.files.set(fileId, written)
    }
  }

  /** Keeps the store's checksums true for its blocks at every moment, so that the pass can be aborted. */
  async #writeBlocks(fileId: string, { copy, size, read, write }: FileCopy): Promise<readonly string[]> {
    const blocks = this.#blocks
    const stored = [...(blocks.files.get(fileId)?.checksums ?? [])]
    blocks.files.set(fileId, { size, ctimeMs: UNKNOWN_TIME, isSparse: false, checksums: stored })
    await truncateFile(copy, 0)
    await truncateFile(copy, size)
    return await compareBlocks(blocks, fileId, read(), async (index, bytes, checksum) => {
      stored[index] = UNKNOWN_CHECKSUM
      await blocks.write(fileId, index, bytes, write)
      stored[index] = checksum
    })
  }

  /** Returns how many bytes the next pass would add. It reads all changed large files. */
  async measureGrowth(options: ReadOptions): Promise<number> {
    const { signal } = options
    using volume = sealTree(this.source, 'read')
    using target = sealTree(this.target, 'read')
    const reader = new ChunkReader()
    let growth = 0
    for await (const { path, stats } of this.listChanged(signal)) {
      using opened = new DisposableStack()
      const found = isCopiedInBlocks(stats) ? openExisting(volume.fd, path) : undefined
      const isFile = found !== undefined && fstatSync(opened.adopt(found, closeSync)).isFile()
      const source = isFile ? openUnlessLeased({ fd: found }, opened) : undefined
      const fileId = toFileId(path)
      const count = (index: number, { length }: Buffer): void => {
        if (!this.#blocks.isOwn(fileId, index)) growth += length
      }
      if (source === undefined) growth += neededBytes(stats)
      else await compareBlocks(this.#blocks, fileId, reader.open(source, stats.size, options), count)
      const fd = openExisting(target.fd, path)
      const replaced = fd === undefined ? undefined : fstatSync(opened.adopt(fd, closeSync))
      if (replaced?.nlink === 1) growth -= allocatedBytes(replaced)
    }
    return growth
  }

  /** Call this after the last pass. The containers may run again. */
  async finish(): Promise<void> {
    this.#blocks.hasHardLinks = this.#hasHardLinks
    await writeFile(toVersionsPath(this.target), this.versions.encode(), { mode: 0o600 })
    await this.#blocks.prune()
    await this.#blocks.save()
  }
}

/** Returns the checksums of a file, and calls `onNew` for each block that the store would have to write. */
async function compareBlocks(
  blocks: BlockStore,
  fileId: string,
  readSource: ReadChunks,
  onNew?: (index: number, bytes: Buffer, checksum: string) => Promise<void> | void,
): Promise<readonly string[]> {
  const known = blocks.files.get(fileId)?.checksums
  const checksums: string[] = []
  await readSource(async (chunk) => {
    for (const { index, bytes } of blocksOf(chunk)) {
      const checksum = blocks.checksum(bytes)
      checksums[index] = checksum
      if (checksum !== ZEROS && checksum !== known?.[index]) await onNew?.(index, bytes, checksum)
    }
  })
  return checksums
}

/**
 * Returns false if some files may be missing. A hard link cannot cross a mount, so the program sees all points. No
 * container can change what it reads.
 */
async function linkPoint(from: string, to: string, signal: AbortSignal): Promise<boolean> {
  const sources = ['_data', 'blocks'].map((name) => join('/points', basename(from), name))
  const program = runConfined({
    command: ['cp', '--archive', '--link', '--no-dereference', ...sources, join('/points', basename(to))],
    mounts: [{ source: dirname(to), target: '/points', writable: true }],
    privileges: WRITE_FILES,
    // A file may have too many links. The next pass copies whatever is missing.
    tolerated: [1],
    signal,
  })
  program.stdout.resume()
  return (await program.ended) === 0
}

const corrupt = ({ name, point }: KeptData): Error =>
  dataLoss(
    'point-corrupt',
    `the restore point ${point?.id ?? ''} of volume ${name} is corrupt; choose another one or a backup from "essaim volume history ${name}"`,
  )

/** Returns undefined for data that is a plain directory. @throws data-loss `point-corrupt` */
async function loadBlocks(data: KeptData): Promise<BlockStore | undefined> {
  if (data.point?.increment === undefined) return undefined
  const blocks = await BlockStore.load(data.path)
  if (blocks === undefined) throw corrupt(data)
  return blocks
}

/** Makes `target` equal to kept data of any form. @throws data-loss `point-corrupt` */
export async function copyKeptData(data: KeptData, target: string, clock: Clock, signal: AbortSignal): Promise<void> {
  const blocks = await loadBlocks(data)
  await copyDirectory(
    data.path,
    target,
    { signal },
    blocks && (() => writeLargeFiles(data, blocks, target, clock, signal)),
  )
}

/** Writes the files that are stored as blocks, and those whose holes are too large for rsync. */
async function writeLargeFiles(
  data: KeptData,
  blocks: BlockStore,
  directory: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  const missing = new Set(blocks.files.keys())
  const copier = new FileCopier(clock)
  using source = sealTree(data.path, 'read')
  using target = sealTree(directory, 'write')
  for await (const entry of entriesBelow(source.fd)) {
    signal.throwIfAborted()
    const { path, stats } = entry
    if (!stats.isDirectory() && !isLargeFile(stats)) continue
    using opened = new DisposableStack()
    const parent = openDirectoryAt(target.fd, dirname(path))
    assert(parent !== undefined, 'a directory comes before its content')
    opened.adopt(parent, closeSync)
    const fileId = toFileId(path)
    if (stats.isDirectory()) mkdirSync(within(parent, basename(path)), 0o700)
    else if (missing.delete(fileId))
      await copier.write(parent, entry, { signal }, joinBlocks(data, blocks, fileId, signal))
    // The other names of such a file are in other points.
    else if (hasHugeHoles(stats)) await copier.write(parent, entry, { signal })
  }
  if (missing.size > 0) throw corrupt(data)
}

function joinBlocks(data: KeptData, blocks: BlockStore, fileId: string, signal: AbortSignal): WriteContent {
  return async ({ copy, size }) => {
    const file = blocks.files.get(fileId)
    if (size !== file?.size) throw corrupt(data)
    const buffer = Buffer.allocUnsafe(BLOCK_BYTES)
    await truncateFile(copy, size)
    for (let index = 0; index * BLOCK_BYTES < size; index += 1) {
      signal.throwIfAborted()
      const isZeros = file.checksums[index] === ZEROS
      if (isZeros && file.isSparse) continue
      const bytes = buffer.subarray(0, size - index * BLOCK_BYTES)
      if (isZeros) bytes.fill(0)
      else if (!(await blocks.read(fileId, index, bytes))) throw corrupt(data)
      await writeFully(copy, bytes, index * BLOCK_BYTES)
    }
  }
}

/** Works as `hasSameFiles`, for kept data of any form. @throws data-loss `point-corrupt` */
export async function equalsKeptData(data: KeptData, directory: string, signal: AbortSignal): Promise<boolean> {
  const blocks = await loadBlocks(data)
  if (blocks === undefined) return await hasSameFiles(directory, data.path, signal)
  const reader = new ChunkReader()
  const compared: string[] = []
  using kept = sealTree(data.path, 'read')
  using volume = sealTree(directory, 'read')
  for await (const entry of entriesBelow(volume.fd)) {
    const fileId = toFileId(entry.path)
    const file = blocks.files.get(fileId)
    if (file === undefined && !hasHugeHoles(entry.stats)) continue
    using opened = new DisposableStack()
    const source = entry.stats.isFile() ? openUnlessLeased(entry, opened) : undefined
    const copy = openExisting(kept.fd, entry.path)
    if (copy === undefined || !fstatSync(opened.adopt(copy, closeSync)).isFile()) return false
    const { size } = entry.stats
    if (source === undefined || size !== fstatSync(copy).size) return false
    if (file === undefined) {
      if (!(await hasSameData([source, opened.adopt(openContent(copy), closeSync)], reader, signal))) return false
    } else {
      const checksums = await compareBlocks(blocks, fileId, reader.open(source, size, { signal }))
      if (checksums.join() !== file.checksums.join()) return false
    }
    compared.push(entry.path)
  }
  return await hasSameFiles(directory, data.path, signal, compared)
}
