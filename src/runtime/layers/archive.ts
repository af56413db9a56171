/**
 * Packs trees as tar archives: root filesystems, parts of them, and writable layers.
 *
 * A container may change the tree meanwhile. Header and content of an entry come from one descriptor, so they belong to
 * the same file. A file that shrinks is filled with zeros, and a file that grows is cut.
 */
import { closeSync, fstatSync, type Stats } from 'node:fs'
import { Readable } from 'node:stream'
import { invalidArgument } from '../../shared/base/errors.ts'
import {
  isAcl,
  entriesBelow,
  keptAttributes,
  openContent,
  openSealed,
  PATH_MAX,
  readAt,
  readIdentity,
  readLink,
  toText,
  type Owner,
  type TreeEntry,
} from '../tree/index.ts'
import { isOpaque, isWhiteout } from './changes.ts'
import { TAR_END, tarHeader, tarPadding, type TarMember } from '../../shared/tar/writer.ts'
import { OPAQUE_MARK, WHITEOUT_PREFIX } from './whiteouts.ts'

export interface PackOptions {
  /** Maps the owner of a file to its owner in the archive. */
  readonly owner?: ((owner: Owner) => Owner) | undefined
  /** Decides whether the content of a directory is packed. */
  readonly enters?: (directory: Stats) => boolean
}

interface LayerOptions extends PackOptions {
  /** Converts the whiteouts of overlayfs to the format of the OCI image specification. */
  readonly isLayer?: boolean
  readonly keepsAcls?: boolean
}

/** Large chunks need few system calls, here and in the client. */
const CHUNK_BYTES = 512 << 10
/** Memory for the first paths of files with hard links. Beyond it, further links are packed as copies. */
const MAX_LINK_BYTES = 64 << 20
const LINK_OVERHEAD_BYTES = 100

/**
 * Packs everything in a directory, except sockets. The stream fails with the system's error, or with invalid-argument
 * `tree-too-deep`.
 *
 * @param directory a path that only the host can change
 */
export function directoryTar(directory: string, options: PackOptions = {}): Readable {
  return pack(openSealed(directory, 'read'), entriesBelow, options)
}

/** Packs the upper directory of an overlayfs as a layer. */
export function layerTar(upperDir: string): Readable {
  return pack(openSealed(upperDir, 'read'), entriesBelow, { isLayer: true, keepsAcls: true })
}

/**
 * Packs one file, or one directory with its content.
 *
 * @param fd a descriptor (OPEN_PATH), which the stream closes
 * @param name its name in the archive, as a byte string
 */
export function entryTar(fd: number, name: string, options: PackOptions): Readable {
  async function* entries(): AsyncGenerator<TreeEntry> {
    const stats = fstatSync(fd)
    yield { path: name, fd, stats }
    if (stats.isDirectory() && options.enters?.(stats) !== false) yield* entriesBelow(fd, `${name}/`, options.enters)
  }
  return pack(fd, entries, options)
}

/**
 * Packs the given entries, in their order.
 *
 * @param fd a descriptor that is passed to `entries`, and that the stream closes
 */
export function entriesTar(fd: number, entries: (fd: number) => AsyncIterable<TreeEntry>): Readable {
  return pack(fd, entries, { keepsAcls: true })
}

function pack(fd: number, entries: (fd: number) => AsyncIterable<TreeEntry>, options: LayerOptions): Readable {
  const chunks = new Packer(options).pack(entries(fd))
  // The stream closes only after the generator has ended.
  return Readable.from(chunks, { objectMode: false }).once('close', () => closeSync(fd))
}

class Packer {
  readonly #options: LayerOptions
  /** First paths of files with several hard links, by identity. */
  readonly #firstPaths = new Map<string, string>()
  #linkBytes = 0
  readonly #full: Buffer[] = []
  #chunk = Buffer.allocUnsafe(CHUNK_BYTES)
  #used = 0

  constructor(options: LayerOptions) {
    this.#options = options
  }

  async *pack(entries: AsyncIterable<TreeEntry>): AsyncGenerator<Buffer> {
    for await (const entry of entries) {
      const fd = entry.stats.isFile() && entry.stats.size > 0 ? openContent(entry.fd) : entry.fd
      try {
        const size = this.#begin({ path: entry.path, stats: entry.stats, fd })
        for (let position = 0; position < size;) {
          position += await this.#read(fd, position, size - position)
          if (this.#full.length > 0) yield* this.#full.splice(0)
        }
        this.#append(tarPadding(size))
      } finally {
        if (fd !== entry.fd) closeSync(fd)
      }
      if (this.#full.length > 0) yield* this.#full.splice(0)
    }
    this.#append(TAR_END)
    yield* this.#full
    if (this.#used > 0) yield this.#chunk.subarray(0, this.#used)
  }

  /** Adds the header of an entry. Returns the size of the content that must follow. */
  #begin(entry: TreeEntry): number {
    const member = this.#memberOf(entry)
    if (member === undefined) return 0
    this.#append(tarHeader(member))
    if (this.#options.isLayer && member.type === 'directory' && isOpaque(entry.fd))
      this.#append(tarHeader(mark(`${entry.path}/${OPAQUE_MARK}`)))
    return member.size
  }

  #memberOf(entry: TreeEntry): TarMember | undefined {
    const { path, fd, stats } = entry
    if (path.length >= PATH_MAX)
      throw invalidArgument('tree-too-deep', `cannot pack ${toText(path.slice(0, 100))}…: the path is too long`)
    if (stats.isSocket()) return undefined
    if (this.#options.isLayer && isWhiteout(stats)) return whiteout(path)
    const first = this.#firstPath(entry)
    const type = first === undefined ? toType(stats) : 'hardlink'
    const attributes = type === 'file' || type === 'directory' ? keptAttributes(fd) : []
    return {
      path,
      type,
      size: type === 'file' ? stats.size : 0,
      mode: stats.mode & 0o7777,
      mtimeSeconds: Math.floor(stats.mtimeMs / 1000),
      owner: this.#options.owner?.(stats) ?? stats,
      linkPath: first ?? (type === 'symlink' ? readLink(fd).toString('latin1') : ''),
      device: stats.rdev,
      attributes: attributes.filter(([name]) => this.#options.keepsAcls === true || !isAcl(name)),
    }
  }

  /** Returns the path under which the archive has this file already. */
  #firstPath({ path, fd, stats }: TreeEntry): string | undefined {
    if (stats.nlink < 2 || !stats.isFile()) return undefined
    const identity = readIdentity(fd)
    const first = this.#firstPaths.get(identity)
    if (first === undefined && this.#linkBytes < MAX_LINK_BYTES) {
      this.#firstPaths.set(identity, path)
      this.#linkBytes += path.length + LINK_OVERHEAD_BYTES
    }
    return first
  }

  /** Reads up to `maxBytes` bytes of a file directly into the chunk, and returns how many it read. */
  async #read(fd: number, position: number, maxBytes: number): Promise<number> {
    const space = this.#chunk.subarray(this.#used, Math.min(CHUNK_BYTES, this.#used + maxBytes))
    const length = (await readAt(fd, space, position)) || space.fill(0).length
    this.#advance(length)
    return length
  }

  #append(bytes: Buffer): void {
    for (let at = 0; at < bytes.length;) {
      const length = bytes.copy(this.#chunk, this.#used, at)
      at += length
      this.#advance(length)
    }
  }

  #advance(length: number): void {
    this.#used += length
    if (this.#used < CHUNK_BYTES) return
    this.#full.push(this.#chunk)
    this.#chunk = Buffer.allocUnsafe(CHUNK_BYTES)
    this.#used = 0
  }
}

const mark = (path: string): TarMember => ({ path, type: 'file', size: 0, mode: 0o600, mtimeSeconds: 0 })

function whiteout(path: string): TarMember {
  const name = path.lastIndexOf('/') + 1
  return mark(path.slice(0, name) + WHITEOUT_PREFIX + path.slice(name))
}

/** Returns the entry of a layer that deletes a path, which is a byte string. */
export const toWhiteout = (path: string): Buffer => tarHeader(whiteout(path))

function toType(stats: Stats): TarMember['type'] {
  if (stats.isFile()) return 'file'
  if (stats.isDirectory()) return 'directory'
  if (stats.isSymbolicLink()) return 'symlink'
  if (stats.isFIFO()) return 'pipe'
  return stats.isBlockDevice() ? 'block-device' : 'character-device'
}
