/**
 * Unpacks the archive of `cp` on this machine. The archive is hostile, and the tar programs of the systems differ in
 * which links they follow. So this code creates every entry itself, by three rules:
 *
 * - The caller chooses the path of the first entry. All other entries go below it, through `preparePathBelow`.
 * - A file or link is created under a new name, and then renamed. So nothing is written through an existing link, and
 *   no file has partial content.
 * - A directory is never replaced. So a path that was checked stays safe.
 */
import { randomUUID } from 'node:crypto'
import * as fs from 'node:fs'
import { resolve, sep } from 'node:path'
import { failedPrecondition, invalidArgument, unlessErrno } from '../../shared/base/errors.ts'
import { TarParser, type TarEvent, type TarHeader } from '../../shared/tar/parser.ts'
import { quotePath } from '../../shared/tar/rewriter.ts'
import { preparePathBelow } from '../local-paths.ts'

interface UnpackOptions {
  /** The user's argument. If it is a link to a directory, that directory is meant. */
  readonly target: string
  /** Returns the path of the first entry: the target, or an entry in it. */
  placeTop(isDirectory: boolean): string
  readonly setsOwners: boolean
  warn(text: string): void
}

interface PlacedEntry {
  readonly header: TarHeader
  readonly path: Buffer
}

interface TopEntry {
  readonly names: readonly string[]
  readonly path: string
  readonly isDirectory: boolean
}

/** With this user as its owner, a file with these bits would run a stranger's code with the user's privileges. */
const SET_ID_BITS = 0o6000

const splitPath = (path: string): readonly string[] => path.split('/').filter((name) => name !== '' && name !== '.')
const badEntry = (path: string, problem: string): Error =>
  invalidArgument('bad-archive', `the engine has sent an invalid archive: ${quotePath(path)} ${problem}`)

/**
 * Returns the number of bytes in the unpacked files. After a failure, the entries that were complete stay.
 * @throws invalid-argument `bad-archive`; failed-precondition `cp`, `unsafe-path`; the errors of system calls
 */
export async function unpack(archive: AsyncIterable<Buffer>, options: UnpackOptions): Promise<number> {
  const parser = new TarParser(undefined, 'latin1')
  const unpacker = new Unpacker(options)
  try {
    for await (const chunk of archive) for (const event of parser.feed(chunk)) unpacker.handle(event)
    if (!parser.seenEntry || !parser.complete)
      throw invalidArgument('bad-archive', 'the archive has arrived incomplete; try again')
    unpacker.finishDirectories()
    return unpacker.writtenBytes
  } finally {
    unpacker.discardPending()
  }
}

class Unpacker {
  writtenBytes = 0
  readonly #options: UnpackOptions
  readonly #temporaryName = Buffer.from(`.essaim-cp-${randomUUID()}`)
  readonly #directories: PlacedEntry[] = []
  /** The files of this archive. A hard link to any other file would publish its content under a new name. */
  readonly #inodes = new Set<bigint>()
  #top: TopEntry | undefined
  /** The file or link that still has its temporary name. */
  #pending: (PlacedEntry & { readonly temporary: Buffer }) | undefined
  #descriptor: number | undefined

  constructor(options: UnpackOptions) {
    this.#options = options
  }

  handle(event: TarEvent): void {
    if (event.kind === 'entry') this.#begin(event.header)
    else if (event.kind === 'end') this.#commitPending()
    else if (this.#descriptor !== undefined) {
      fs.writeFileSync(this.#descriptor, event.chunk)
      this.writtenBytes += event.chunk.length
    }
  }

  /** This comes last, because a directory may be read-only, and each new entry changes its time. */
  finishDirectories(): void {
    for (const { path, header } of this.#directories.toReversed()) this.#setAttributes(path, header)
  }

  discardPending(): void {
    this.#closeFile()
    const temporary = this.#pending?.temporary
    this.#pending = undefined
    if (temporary !== undefined) unlessErrno(['ENOENT'], () => fs.unlinkSync(temporary))
  }

  #begin(header: TarHeader): void {
    if (this.#top === undefined) this.#beginTop(header)
    else this.#create({ header, path: this.#locate(header.path) })
  }

  #beginTop(header: TarHeader): void {
    if (header.type === 'other') throw failedPrecondition('cp', 'cannot copy a device or a named pipe')
    const isDirectory = header.type === 'directory'
    const path = resolve(this.#options.placeTop(isDirectory))
    this.#top = { names: splitPath(header.path), path, isDirectory }
    // The user's own directory keeps its mode and owner.
    if (!isDirectory || !leadsToDirectory(path)) this.#create({ header, path: Buffer.from(path) })
  }

  #locate(archivedPath: string): Buffer {
    const top = this.#top
    const names = splitPath(archivedPath)
    if (!top?.isDirectory || names.length <= top.names.length || top.names.some((name, at) => name !== names[at]))
      throw badEntry(archivedPath, 'is not in the copied directory')
    return preparePathBelow(top.path, names.slice(top.names.length))
  }

  #create(entry: PlacedEntry): void {
    const { type, path } = entry.header
    if (type === 'other') this.#options.warn(`${quotePath(path)} is a device or a named pipe, and is not copied`)
    else if (type === 'directory') this.#createDirectory(entry)
    else this.#createPending(entry)
  }

  #createDirectory(entry: PlacedEntry): void {
    const { path } = entry
    const present = fs.lstatSync(path, { throwIfNoEntry: false })
    if (present?.isFile()) throw failedPrecondition('cp', `cannot overwrite file ${path.toString()} with a directory`)
    if (present?.isSymbolicLink()) fs.unlinkSync(path)
    if (!present?.isDirectory()) fs.mkdirSync(path, { mode: 0o700 })
    this.#directories.push(entry)
  }

  #createPending({ header, path }: PlacedEntry): void {
    if (fs.lstatSync(path, { throwIfNoEntry: false })?.isDirectory())
      throw failedPrecondition('cp', `cannot overwrite directory ${path.toString()} with a file`)
    // Neither Essaim nor Docker sends this format.
    if (header.details().sparse !== undefined) throw badEntry(header.path, 'is in a sparse format')
    const parent = path.subarray(0, path.lastIndexOf(sep) + 1)
    const temporary = Buffer.concat([parent, this.#temporaryName])
    this.#pending = { header, path, temporary }
    if (header.type === 'file') this.#descriptor = fs.openSync(temporary, 'wx', 0o600)
    else if (header.type === 'hardlink') fs.linkSync(this.#findLinkedFile(header), temporary)
    else fs.symlinkSync(Buffer.from(header.linkPath, 'latin1'), temporary)
  }

  #findLinkedFile({ path, linkPath }: TarHeader): Buffer {
    const file = this.#locate(linkPath)
    const stats = fs.lstatSync(file, { bigint: true, throwIfNoEntry: false })
    // On other systems, link(2) follows a symbolic link.
    const isLinkable = stats?.isFile() === true || process.platform === 'linux'
    if (stats === undefined || !isLinkable || !this.#inodes.has(stats.ino))
      throw badEntry(path, 'is a hard link to no file of the archive')
    return file
  }

  #commitPending(): void {
    if (this.#pending === undefined) return
    const { header, path, temporary } = this.#pending
    const { target } = this.#options
    this.#closeFile()
    // The same command would take this link for the user's own next time, and write into that directory.
    if (path.toString() === resolve(target) && leadsToDirectory(temporary))
      throw failedPrecondition('cp', `${target} would be a link to a directory of this machine; use --follow-link`)
    if (header.type !== 'hardlink') this.#setAttributes(temporary, header)
    this.#inodes.add(fs.lstatSync(temporary, { bigint: true }).ino)
    fs.renameSync(temporary, path)
    // rename(2) keeps both names if they are links to the same file.
    if (header.type === 'hardlink') this.discardPending()
    this.#pending = undefined
  }

  #closeFile(): void {
    const descriptor = this.#descriptor
    this.#descriptor = undefined
    if (descriptor !== undefined) fs.closeSync(descriptor)
  }

  #setAttributes(path: Buffer, header: TarHeader): void {
    const { setsOwners } = this.#options
    const { uid, gid, mtime } = header.details()
    const time = new Date(mtime * 1_000)
    const droppedBits = setsOwners || header.type === 'directory' ? 0 : SET_ID_BITS
    if (setsOwners) fs.lchownSync(path, uid, gid)
    fs.lutimesSync(path, time, time)
    if (header.type !== 'symlink') fs.chmodSync(path, header.mode & 0o7777 & ~droppedBits)
  }
}

function leadsToDirectory(path: fs.PathLike): boolean {
  return unlessErrno(['ENOENT', 'ENOTDIR', 'ELOOP', 'EACCES'], () => fs.statSync(path).isDirectory()) === true
}
