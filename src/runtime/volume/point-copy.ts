/**
 * Writes and reads incremental restore points. `_data` has the volume's tree, and shares unchanged files with an
 * earlier point as hard links. A large file is only a hole there, with its size and attributes. Its content is in a
 * `BlockStore`.
 */
import { closeSync, fstatSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import type { Clock } from '../../shared/base/clock.ts'
import { dataLoss } from '../../shared/base/errors.ts'
import { runConfined, WRITE_FILES } from '../confined/index.ts'
import { sealTree } from '../tree/index.ts'
import { BlockStore, toFileId, ZEROS, type BlockFile } from './block-store.ts'
import { BLOCK_BYTES, blocksOf, ChunkReader, isCopiedInBlocks, writeFully, type ReadChunks } from './blocks.ts'
import { allocatedBytes, openExisting, scanChanges, type PassMark, type ScannedEntry } from './changed-files.ts'
import type { DiskVolume } from './contract.ts'
import { DirectoryCopy, openUnlessLeased, truncateFile, type PlanFile } from './directory-copy.ts'
import type { KeptData } from './kept-disk.ts'
import { hasSameFiles, type PassOptions } from './rsync.ts'

export class PointCopy extends DirectoryCopy {
  #blocks = new BlockStore(this.target)
  #rereadsAll = false
  /**
   * A reboot, a restore or `chown -R` makes all files look changed. So the first pass compares them before it gives up
   * their links. That is not safe if the volume had hard links, because two equal files could stay linked to each
   * other.
   */
  #comparesFiles = false

  /**
   * Starts from an earlier point instead of an empty directory. Does nothing if its index is corrupt.
   *
   * @param options.verifies reads all its blocks, and all large files. Otherwise a corrupt or stale block would be
   * passed on forever
   */
  async continueFrom(
    base: KeptData,
    { dataId }: Pick<DiskVolume, 'dataId'>,
    { verifies, signal }: { readonly verifies: boolean; readonly signal: AbortSignal },
  ): Promise<void> {
    const blocks = await BlockStore.load(base.path, this.target)
    const increment = base.point?.increment
    if (blocks === undefined || increment === undefined) return
    this.#blocks = blocks
    this.#rereadsAll = verifies
    this.#comparesFiles = !blocks.hasHardLinks
    await blocks.create()
    await linkPoint(dirname(base.path), dirname(this.target), signal)
    await blocks.dropBroken(verifies, signal)
    // After a restore, the volume has other files, and only the checksums still apply.
    if (increment.sourceId === dataId) this.state = { mark: increment.mark, directories: blocks.directories }
  }

  override async pass(options: PassOptions): Promise<PassMark> {
    const files = new Map<string, BlockFile>()
    await this.#blocks.create()
    this.#blocks.hasHardLinks = false
    const mark = await super.pass(options, (entry) => this.#plan(entry, files))
    this.#blocks.files = files
    this.#rereadsAll = false
    this.#comparesFiles = false
    if (options.live) await this.#blocks.prune()
    return mark
  }

  #plan({ path, stats, isChanged }: ScannedEntry, files: Map<string, BlockFile>): ReturnType<PlanFile> {
    if (stats.nlink > 1) this.#blocks.hasHardLinks = true
    // If this was a large file, rsync replaces its hole, because the size differs.
    if (stats.size < BLOCK_BYTES && !isChanged) return 'keep'
    const fileId = toFileId(path)
    const known = this.#blocks.files.get(fileId)
    if (known?.ctimeMs === stats.ctimeMs && !isChanged && !this.#rereadsAll) {
      files.set(fileId, known)
      return 'keep'
    }
    const hasHole = known !== undefined || this.#blocks.dropped.has(fileId)
    if (!isCopiedInBlocks(stats)) {
      if (!isChanged && !hasHole) return 'keep'
      const isComparable = this.#comparesFiles && !hasHole && stats.isFile() && stats.nlink === 1
      return isComparable ? 'remove-if-different' : 'remove'
    }
    return async (copy, size, readSource) => {
      await truncateFile(copy, 0)
      await truncateFile(copy, size)
      const write = (index: number, bytes: Buffer): Promise<void> => this.#blocks.write(fileId, index, bytes)
      const checksums = await compareBlocks(this.#blocks, fileId, readSource, write)
      files.set(fileId, { size, ctimeMs: stats.ctimeMs, isSparse: allocatedBytes(stats) < size, checksums })
    }
  }

  /** Returns how many bytes the next pass would add. It reads all changed large files. */
  async measureGrowth(signal: AbortSignal): Promise<number> {
    using target = sealTree(this.target, 'read')
    const reader = new ChunkReader()
    let growth = 0
    for await (const entry of this.scan()) {
      signal.throwIfAborted()
      const { path, stats, isChanged } = entry
      if (!isChanged || stats.isDirectory()) continue
      using opened = new DisposableStack()
      const source = isCopiedInBlocks(stats) ? openUnlessLeased(entry, opened) : undefined
      const fileId = toFileId(path)
      const count = (index: number, { length }: Buffer): void => {
        if (!this.#blocks.isOwn(fileId, index)) growth += length
      }
      if (source === undefined) growth += allocatedBytes(stats) / Math.max(1, stats.nlink)
      else await compareBlocks(this.#blocks, fileId, reader.open(source, stats.size, signal), count)
      const fd = openExisting(target.fd, path)
      const replaced = fd === undefined ? undefined : fstatSync(opened.adopt(fd, closeSync))
      if (replaced?.nlink === 1) growth -= allocatedBytes(replaced)
    }
    return growth
  }

  /** Call this after the last pass. The containers may run again. */
  async finish(): Promise<void> {
    this.#blocks.directories = this.state?.directories ?? new Set()
    await this.#blocks.prune()
    await this.#blocks.save()
  }
}

/** Returns the checksums of a file, and calls `onNew` for each block that the store would have to write. */
async function compareBlocks(
  blocks: BlockStore,
  fileId: string,
  readSource: ReadChunks,
  onNew?: (index: number, bytes: Buffer) => Promise<void> | void,
): Promise<readonly string[]> {
  const known = blocks.files.get(fileId)?.checksums
  const checksums: string[] = []
  await readSource(async (chunk) => {
    for (const { index, bytes } of blocksOf(chunk)) {
      const checksum = blocks.checksum(bytes)
      checksums[index] = checksum
      if (checksum !== ZEROS && checksum !== known?.[index]) await onNew?.(index, bytes)
    }
  })
  return checksums
}

/** A hard link cannot cross a mount, so the program sees all points. No container can change what it reads. */
async function linkPoint(from: string, to: string, signal: AbortSignal): Promise<void> {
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
  await program.ended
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
  const missing = new Set(blocks?.files.keys())
  const buffer = Buffer.allocUnsafe(BLOCK_BYTES)
  const plan: PlanFile = ({ path }) => {
    const fileId = toFileId(path)
    const file = blocks?.files.get(fileId)
    if (blocks === undefined || file === undefined) return 'remove'
    return async (copy, size) => {
      if (size !== file.size) throw corrupt(data)
      await truncateFile(copy, 0)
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
      missing.delete(fileId)
    }
  }
  await new DirectoryCopy(data.path, target, clock).pass({ live: false, signal }, blocks && plan)
  if (missing.size > 0) throw corrupt(data)
}

/** Works as `hasSameFiles`, for kept data of any form. @throws data-loss `point-corrupt` */
export async function equalsKeptData(
  data: KeptData,
  directory: string,
  clock: Clock,
  signal: AbortSignal,
): Promise<boolean> {
  const blocks = await loadBlocks(data)
  if (blocks === undefined) return await hasSameFiles(directory, data.path, signal)
  const reader = new ChunkReader()
  const compared: string[] = []
  for await (const entry of scanChanges(directory, undefined, clock)) {
    const fileId = toFileId(entry.path)
    const file = blocks.files.get(fileId)
    if (file === undefined) continue
    using opened = new DisposableStack()
    const source = entry.stats.isFile() ? openUnlessLeased(entry, opened) : undefined
    if (source === undefined || entry.stats.size !== file.size) return false
    const checksums = await compareBlocks(blocks, fileId, reader.open(source, file.size, signal))
    if (checksums.join() !== file.checksums.join()) return false
    compared.push(entry.path)
  }
  return await hasSameFiles(directory, data.path, signal, compared)
}
