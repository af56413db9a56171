/** Writes tar archives. The tar programs of macOS and Windows have other options, and add files of their own. */
import { createReadStream, lstatSync, readdirSync, readlinkSync, type Stats } from 'node:fs'
import { join, sep } from 'node:path'
import { Readable } from 'node:stream'
import { Header, Pax, type HeaderData } from 'tar'
import { failedPrecondition, messageOf, systemErrorCode } from '../shared/base/errors.ts'

/** A file of this machine, or content in memory. Its name in the archive has slashes on every system. */
export type PackedFile =
  | { readonly name: string; readonly path: string }
  | { readonly name: string; readonly content?: Buffer; readonly mode: number }

const BLOCK_BYTES = 512

/** The stream fails with failed-precondition `tar` if a file cannot be read. Links are not followed. */
export function packTar(members: Iterable<PackedFile>, { keepsOwners = false } = {}): Readable {
  async function* blocks(): AsyncGenerator<Buffer> {
    const linked = new Map<string, string>()
    try {
      for (const member of members) {
        if ('path' in member) yield* packFile(member, keepsOwners, linked)
        else yield* packContent(member)
      }
    } catch (cause) {
      throw systemErrorCode(cause) === undefined ? cause : failedPrecondition('tar', messageOf(cause), { cause })
    }
    yield Buffer.alloc(2 * BLOCK_BYTES)
  }
  return Readable.from(blocks(), { objectMode: false })
}

/** Yields a path and everything below it. A directory comes before its content. */
export function* listTree(path: string, name: string): Generator<PackedFile> {
  yield { name, path }
  if (!lstatSync(path).isDirectory()) return
  for (const child of readdirSync(path).sort()) yield* listTree(join(path, child), `${name}/${child}`)
}

function formatHeader(data: HeaderData & { readonly path: string }): Buffer {
  const path = data.type === 'Directory' ? `${data.path}/` : data.path
  const fields = { uid: 0, gid: 0, size: 0, ...data, path }
  const block = Buffer.alloc(BLOCK_BYTES)
  return new Header(fields).encode(block) ? Buffer.concat([new Pax(fields).encode(), block]) : block
}

const padding = (size: number): Buffer => Buffer.alloc((BLOCK_BYTES - (size % BLOCK_BYTES)) % BLOCK_BYTES)

function* packContent({ name, content, mode }: Exclude<PackedFile, { path: string }>): Generator<Buffer> {
  const size = content?.length ?? 0
  yield formatHeader({ path: name, type: content ? 'File' : 'Directory', mode, size, mtime: new Date(0) })
  if (content && size > 0) yield Buffer.concat([content, padding(size)])
}

function typeOf(stats: Stats): HeaderData['type'] {
  if (stats.isDirectory()) return 'Directory'
  if (stats.isSymbolicLink()) return 'SymbolicLink'
  if (stats.isFIFO()) return 'FIFO'
  return stats.isFile() ? 'File' : undefined
}

/** Leaves out sockets and devices. @param linked the first name of each file that has several */
async function* packFile(
  { name, path }: Extract<PackedFile, { path: string }>,
  keepsOwners: boolean,
  linked: Map<string, string>,
): AsyncGenerator<Buffer> {
  const stats = lstatSync(path)
  const type = typeOf(stats)
  const { size, uid, gid } = stats
  if (type === undefined) return
  // Windows has no modes. Docker's client makes every file executable there.
  const mode = process.platform === 'win32' ? 0o755 : stats.mode & 0o7777
  const mtime = new Date(Math.max(0, Math.floor(stats.mtimeMs / 1_000) * 1_000))
  const fields = { path: name, type, mode, mtime, ...(keepsOwners && { uid, gid }) }
  const first = type === 'File' && stats.nlink > 1 ? findFirstName(linked, name, path) : undefined
  if (type !== 'File' || first !== undefined) {
    const linkpath = type === 'SymbolicLink' ? readlinkSync(path).replaceAll(sep, '/') : first
    yield formatHeader({ ...fields, ...(linkpath !== undefined && { linkpath }), type: first ? 'Link' : type })
    return
  }
  yield formatHeader({ ...fields, size })
  if (size === 0) return
  const content = createReadStream(path, { end: size - 1, highWaterMark: Math.min(size, 1 << 20) })
  yield* content as AsyncIterable<Buffer>
  if (content.bytesRead !== size) throw failedPrecondition('tar', `${path} has changed while it was sent; try again`)
  if (size % BLOCK_BYTES !== 0) yield padding(size)
}

/** Returns the name under which the archive already has a file with several links. Otherwise notes this one. */
function findFirstName(linked: Map<string, string>, name: string, path: string): string | undefined {
  const { dev, ino } = lstatSync(path, { bigint: true })
  const first = linked.get(`${dev} ${ino}`)
  if (first === undefined) linked.set(`${dev} ${ino}`, name)
  return first
}
