/** Reads directories of this machine as trees. It assumes nothing of Linux. */
import { createHash, hash } from 'node:crypto'
import { closeSync, createReadStream, lstatSync, openSync, readdirSync, readlinkSync, readSync } from 'node:fs'
import type { Stats } from 'node:fs'
import { join, sep } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { failedPrecondition, invalidArgument, systemErrorCode } from '../../shared/base/errors.ts'
import { formatDirectory, MAX_TREE_BYTES, MAX_TREE_ENTRIES, parseDirectory, type TreeMember } from './format.ts'
import type { ObjectSource, TreeObject } from './transfer.ts'

/** @param path on this machine */
export type Visitor = (path: string, kind: 'directory' | 'file' | 'lfs-pointer') => void

export interface ScanOptions {
  /** Decides about a path below the directory, which has slashes on every system. */
  excludes(path: string): boolean
  /** Returns whether an excluded directory may still contain included files. */
  mayKeepBelow(path: string): boolean
  /** Returns whether a file is sent without its content. */
  readonly empties?: (path: string) => boolean
  /** Gives every user the right to read, and keeps only whether a file is executable. */
  readonly readable?: boolean
  readonly maxBytes?: number
  /** Is called for each file and directory of the tree. */
  readonly visit?: Visitor | undefined
  /** Says how to leave a file out, in errors. */
  readonly advice: string
}

interface Scan extends ScanOptions {
  readonly root: string
  bytes: number
  entries: number
}

interface Content {
  readonly Digest: string
  readonly Size: number
  readonly isPointer: boolean
}

/** Source: git-lfs, docs/spec.md. */
const LFS_POINTER_START = Buffer.from('version https://git-lfs.github.com/spec/v1')
const MAX_LFS_POINTER_BYTES = 1_024

/** Returns true for the small file that stands for a large file which Git LFS has not fetched. */
export const isLfsPointer = (content: Uint8Array): boolean =>
  content.length < MAX_LFS_POINTER_BYTES && LFS_POINTER_START.equals(content.subarray(0, LFS_POINTER_START.length))

const READ_BYTES = 1 << 20
/** Files are read synchronously, which is several times faster for small ones. Ctrl-C must still work. */
const ENTRIES_PER_BATCH = 500

/** By digest: the list of a directory, the content of a generated file, or the place of a file. */
export type LocalObjects = Map<string, Buffer | { readonly path: string; readonly size: number }>

export class LocalTrees implements ObjectSource {
  readonly #objects: LocalObjects
  readonly #buffer = Buffer.allocUnsafe(READ_BYTES)

  /** @param objects receives the objects that are read, so that another process can send them */
  constructor(objects: LocalObjects = new Map()) {
    this.#objects = objects
  }

  /**
   * Reads a directory, and returns the digest of its tree. Links are not followed. Sockets, pipes and devices are left
   * out.
   *
   * @throws invalid-argument `tree-too-large`, `unreadable-file`
   */
  async addDirectory(root: string, options: ScanOptions): Promise<string> {
    return this.#addEntries(await this.#entriesOf({ ...options, root, bytes: 0, entries: 0 }, ''))
  }

  /** Returns the digest of a tree that has only this file. @throws as `addDirectory` */
  async addFile(path: string, name: string, options: ScanOptions): Promise<string> {
    const entry = await this.#entryOf({ ...options, root: path, bytes: 0, entries: 0 }, '', name)
    if (entry?.Type !== 'file') throw invalidArgument('unreadable-file', `${path} is neither a file nor a directory`)
    return this.#addEntries([entry])
  }

  /** Returns the digest of a tree that has one more file, which is not on the disk. @param tree undefined if empty */
  addGeneratedFile(tree: string | undefined, Name: string, content: Buffer): string {
    const others = tree === undefined ? [] : this.listDirectory(tree)
    return this.#addEntries([...others, this.#addGenerated(Name, content)])
  }

  /** Returns the content of a file that `addGeneratedFile` has added to a tree. */
  readGeneratedFile(tree: string, name: string): Buffer | undefined {
    const member = this.listDirectory(tree).find(({ Name }) => Name === name)
    const object = member?.Type === 'file' ? this.#objects.get(member.Digest) : undefined
    return Buffer.isBuffer(object) ? object : undefined
  }

  open(digest: string): TreeObject | undefined {
    const object = this.#objects.get(digest)
    if (object === undefined) return undefined
    if (Buffer.isBuffer(object)) return { size: object.length, content: [object] }
    return { size: object.size, content: readUnchanged(object.path, object.size, digest) }
  }

  /** Returns the entries of a directory that was read. */
  listDirectory(digest: string): readonly TreeMember[] {
    const object = this.#objects.get(digest)
    return Buffer.isBuffer(object) ? parseDirectory(object) : []
  }

  #addGenerated(Name: string, content: Buffer): TreeMember {
    const Digest = `sha256:${hash('sha256', content)}`
    this.#objects.set(Digest, content)
    return { Name, Type: 'file', Mode: 0o644, Digest, Size: content.length }
  }

  #addEntries(entries: readonly TreeMember[]): string {
    const content = formatDirectory(entries)
    const digest = `sha256:${hash('sha256', content)}`
    this.#objects.set(digest, content)
    return digest
  }

  async #entriesOf(scan: Scan, directory: string): Promise<readonly TreeMember[]> {
    const entries: TreeMember[] = []
    for (const name of readdirSync(join(scan.root, directory))) {
      const entry = await this.#entryOf(scan, directory === '' ? name : `${directory}/${name}`, name)
      if (entry !== undefined) entries.push(entry)
    }
    return entries
  }

  async #entryOf(scan: Scan, path: string, Name: string): Promise<TreeMember | undefined> {
    const isExcluded = scan.excludes(path)
    if (isExcluded && !scan.mayKeepBelow(path)) return undefined
    const whole = join(scan.root, path)
    try {
      const stats = lstatSync(whole)
      const Mode = toMode(stats, scan)
      if (stats.isDirectory()) {
        const entries = await this.#entriesOf(scan, path)
        if (isExcluded && entries.length === 0) return undefined
        await count(scan, 0)
        scan.visit?.(whole, 'directory')
        return { Name, Type: 'folder', Mode, Digest: this.#addEntries(entries) }
      }
      if (isExcluded) return undefined
      await count(scan, stats.size)
      if (scan.empties?.(path) === true) return this.#addGenerated(Name, Buffer.alloc(0))
      if (stats.isSymbolicLink()) return { Name, Type: 'link', Target: readlinkSync(whole).replaceAll(sep, '/') }
      if (!stats.isFile()) return undefined
      const { Digest, Size, isPointer } = this.#addContent(whole, stats.size)
      scan.visit?.(whole, isPointer ? 'lfs-pointer' : 'file')
      return { Name, Type: 'file', Mode, Digest, Size }
    } catch (error) {
      const code = error instanceof Error && 'syscall' in error ? systemErrorCode(error) : undefined
      if (code === undefined) throw error
      throw invalidArgument('unreadable-file', `cannot read ${whole} (${code}); ${scan.advice}`, { cause: error })
    }
  }

  #addContent(path: string, expectedBytes: number): Content {
    const fd = openSync(path, 'r')
    try {
      const start = this.#buffer.subarray(0, readSync(fd, this.#buffer))
      // Most files are small. For them, a second read and a `Hash` object would cost as much as all the rest.
      const isWhole = start.length === expectedBytes && start.length < READ_BYTES
      const { hex, size } = isWhole ? { hex: hash('sha256', start), size: start.length } : this.#hashRest(fd, start)
      const Digest = `sha256:${hex}`
      this.#objects.set(Digest, { path, size })
      return { Digest, Size: size, isPointer: isLfsPointer(this.#buffer.subarray(0, size)) }
    } finally {
      closeSync(fd)
    }
  }

  #hashRest(fd: number, start: Buffer): { readonly hex: string; readonly size: number } {
    const sum = createHash('sha256').update(start)
    let size = start.length
    for (let length; (length = readSync(fd, this.#buffer)) > 0; size += length)
      sum.update(this.#buffer.subarray(0, length))
    return { hex: sum.digest('hex'), size }
  }
}

/** Windows has no modes. Docker's client makes every file executable there. */
function toMode(stats: Stats, { readable = false }: ScanOptions): number {
  if (process.platform === 'win32') return 0o755
  if (!readable) return stats.mode & 0o777
  return stats.isDirectory() || (stats.mode & 0o100) !== 0 ? 0o755 : 0o644
}

async function count(scan: Scan, bytes: number): Promise<void> {
  const { root, advice, maxBytes = MAX_TREE_BYTES } = scan
  scan.bytes += bytes
  scan.entries += 1
  const limit = scan.bytes > maxBytes ? `${maxBytes / 2 ** 20} MiB` : `${MAX_TREE_ENTRIES} files`
  if (scan.bytes > maxBytes || scan.entries > MAX_TREE_ENTRIES)
    throw invalidArgument('tree-too-large', `${root} has more than ${limit}; ${advice}`)
  if (scan.entries % ENTRIES_PER_BATCH === 0) await setImmediate()
}

function readStart(path: string, size: number): Buffer {
  const buffer = Buffer.allocUnsafe(size)
  const fd = openSync(path, 'r')
  try {
    return buffer.subarray(0, readSync(fd, buffer))
  } finally {
    closeSync(fd)
  }
}

/** Yields at most `size` bytes. @throws failed-precondition `file-changed` */
async function* readUnchanged(path: string, size: number, digest: string): AsyncGenerator<Buffer> {
  if (size === 0) return
  const changed = (cause?: unknown): Error =>
    failedPrecondition('file-changed', `${path} has changed while it was sent; try again`, { cause })
  const sum = createHash('sha256')
  let last: Buffer | undefined
  try {
    // For a small file, a stream costs ten times as much as the reading.
    const chunks =
      size <= READ_BYTES
        ? [readStart(path, size)]
        : createReadStream(path, { end: size - 1, highWaterMark: READ_BYTES })
    for await (const chunk of chunks as AsyncIterable<Buffer>) {
      if (last !== undefined) yield last
      sum.update((last = chunk))
    }
  } catch (error) {
    throw changed(error)
  }
  // The last chunk waits for the check. The receiver would otherwise refuse the object first, without the file's name.
  if (last === undefined || `sha256:${sum.digest('hex')}` !== digest) throw changed()
  yield last
}
