/**
 * Writes the format of Debian packages: an ar archive that holds two tar archives. Source: deb(5).
 *
 * The content is a list in memory, so the host's umask, user, extended attributes and case folding cannot affect it.
 */
import { posix } from 'node:path'
import { constants, gzipSync, zstdCompressSync } from 'node:zlib'
import { Header, type HeaderData } from 'tar'

const TAR_BLOCK_BYTES = 512
const ZSTD_LEVELS = { fast: 6, best: 19 }
export const COMPRESSIONS = ['fast', 'best', 'none'] as const
export type Compression = (typeof COMPRESSIONS)[number]

export interface FileEntry {
  /** Relative, with slashes. Parent directories are implied. */
  readonly path: string
  readonly content: Buffer
  readonly isExecutable?: boolean
}

export type Entry = FileEntry | { readonly path: string; readonly linkTarget: string }

export interface DebianPackage {
  /** The file `control` and the maintainer scripts. */
  readonly control: readonly Entry[]
  readonly data: readonly Entry[]
  /** The modification time of all entries. */
  readonly mtime: Date
}

/**
 * Returns the bytes of a .deb file, in which root owns everything.
 * @throws if a path is too long or not ASCII
 */
export function formatDeb({ control, data, mtime }: DebianPackage, compression: Compression): Buffer {
  const archive = formatTar(data, mtime)
  return Buffer.concat([
    Buffer.from('!<arch>\n'),
    ...formatArMember('debian-binary', Buffer.from('2.0\n')),
    // With gzip, even a dpkg without zstd can identify the package.
    ...formatArMember('control.tar.gz', gzipSync(formatTar(control, mtime))),
    ...(compression === 'none'
      ? formatArMember('data.tar', archive)
      : formatArMember('data.tar.zst', compress(archive, ZSTD_LEVELS[compression]))),
  ])
}

/** Returns the value of the field Installed-Size. Source: deb-substvars(5). */
export function measureInstalledKiB(entries: readonly Entry[]): number {
  const sizes = entries.map((entry) => ('content' in entry ? Math.ceil(entry.content.length / 1024) : 1))
  return sizes.reduce((sum, size) => sum + size, listDirectories(entries).length)
}

function compress(bytes: Buffer, level: number): Buffer {
  // The checksum lets dpkg notice a corrupt file.
  const params = { [constants.ZSTD_c_compressionLevel]: level, [constants.ZSTD_c_checksumFlag]: 1 }
  return zstdCompressSync(bytes, { params })
}

function formatArMember(name: string, content: Buffer): readonly Buffer[] {
  const mtime = '0'.padEnd(12)
  const owner = '0'.padEnd(6)
  const group = owner
  const mode = '100644'.padEnd(8)
  const header = [name.padEnd(16), mtime, owner, group, mode, String(content.length).padEnd(10), '`\n']
  return [Buffer.from(header.join('')), content, Buffer.alloc(content.length % 2, '\n')]
}

function formatTar(entries: readonly Entry[], mtime: Date): Buffer {
  // dpkg does not create missing parent directories.
  const directories = listDirectories(entries).map((path) =>
    formatTarHeader({ path, mtime, type: 'Directory', mode: 0o755 }),
  )
  const sorted = entries.toSorted((a, b) => (a.path < b.path ? -1 : 1))
  const endMarker = Buffer.alloc(2 * TAR_BLOCK_BYTES)
  return Buffer.concat([...directories, ...sorted.flatMap((entry) => formatTarEntry(entry, mtime)), endMarker])
}

function formatTarEntry(entry: Entry, mtime: Date): readonly Buffer[] {
  const path = `./${entry.path}`
  if ('linkTarget' in entry)
    return [formatTarHeader({ path, mtime, type: 'SymbolicLink', mode: 0o777, linkpath: entry.linkTarget })]
  const size = entry.content.length
  const header = formatTarHeader({ path, mtime, type: 'File', mode: entry.isExecutable ? 0o755 : 0o644, size })
  const padding = Buffer.alloc(Math.ceil(size / TAR_BLOCK_BYTES) * TAR_BLOCK_BYTES - size)
  return [header, entry.content, padding]
}

function formatTarHeader(fields: HeaderData & { readonly path: string }): Buffer {
  const block = Buffer.alloc(TAR_BLOCK_BYTES)
  const needsPax = new Header({ uid: 0, gid: 0, uname: 'root', gname: 'root', size: 0, ...fields }).encode(block)
  // dpkg refuses the extended headers of pax.
  if (needsPax) throw new Error(`cannot pack ${fields.path}: the path is too long or not ASCII`)
  return block
}

/** Returns the directories that contain the entries, parents first, such as `./` and `./usr/`. */
function listDirectories(entries: readonly Entry[]): readonly string[] {
  const directories = new Set(['./'])
  for (const { path } of entries)
    for (let parent = posix.dirname(path); parent !== '.'; parent = posix.dirname(parent))
      directories.add(`./${parent}/`)
  return [...directories].sort()
}
