/**
 * Unpacks an archive directly into a directory of a container whose processes may change files at the same time.
 *
 * `extract` is only safe for directories that no other process writes to. With it, `docker cp` would need a second copy
 * and write each byte twice. Here all operations are relative to open directories, as in `copyTree`.
 */
import { closeSync, constants, fstatSync, lchownSync, lstatSync, mkdirSync, openSync, symlinkSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { Allowance } from '../../shared/base/allowance.ts'
import { invalidArgument, systemErrorCode } from '../../shared/base/errors.ts'
import {
  isAcl,
  ENTRIES_PER_BATCH,
  FileWriter,
  KEPT_ATTRIBUTE,
  linkFile,
  makeNodeIn,
  ON_FILE,
  ON_PATH,
  OPEN_PATH,
  removeEntry,
  setAttribute,
  toText,
  within,
  type NodeMaker,
  type Owner,
} from '../tree/index.ts'
import { TarParser, type TarDetails, type TarHeader } from '../../shared/tar/parser.ts'
import { replaced, TargetDirectories } from './target-directories.ts'

export interface ExtractIntoOptions {
  /** Maps the owner in the archive to the owner of the new file. */
  readonly owner: (source: Owner) => Owner
  /** Fails instead of replacing a directory with a non-directory, or a non-directory with a directory. */
  readonly noOverwriteDirNonDir: boolean
  /** A file that replaces a file gets that file's owner, and an existing directory keeps its owner. */
  readonly keepsOwners?: boolean
  /** By default, this process creates pipes and devices itself. */
  readonly makeNode?: NodeMaker
}

const { O_WRONLY, O_CREAT, O_EXCL, O_NOFOLLOW, S_IFMT, S_IFLNK, S_IFCHR, S_IFBLK, S_IFIFO } = constants
const SET_ID_BITS = 0o6000
const MAX_ENTRIES = 10_000_000
/** The names and attributes of directories stay in memory until the end. One header can have a megabyte of them. */
const MAX_DIRECTORY_BYTES = 64 << 20
/** Memory for an extended attribute or a number of a sparse map, besides its text. */
const RECORD_BYTES = 64

/**
 * Unpacks an uncompressed archive into the directory at `path`. Restores owners, permissions, times and extended
 * attributes. Replaces existing files and merges directories. After an error, the entries that were already unpacked
 * stay, as in Docker.
 *
 * @param openPath opens a directory (OPEN_DIRECTORY) by its path in the container, and decides which links are followed
 * @param path path as a byte string (latin1)
 * @throws invalid-argument `bad-archive`, `overwrite-refused`; conflict `replaced-meanwhile`; the system's error
 */
export async function extractInto(
  archive: Readable,
  openPath: (path: string) => number,
  path: string,
  options: ExtractIntoOptions,
): Promise<void> {
  const parser = new TarParser(MAX_ENTRIES, 'latin1')
  const writer = new EntryWriter(openPath, path, options)
  try {
    for await (const chunk of archive as AsyncIterable<Buffer>) {
      for (const event of parser.feed(chunk)) {
        if (event.kind === 'entry') await writer.begin(event.header)
        else if (event.kind === 'data') await writer.add(event.chunk)
        else await writer.end()
      }
    }
    if (!parser.complete && parser.missingPadding === 0)
      throw invalidArgument('bad-archive', 'unexpected EOF: the archive ends within a file')
    await writer.finish()
  } finally {
    await writer.close()
  }
}

interface Attributes {
  readonly isLink: boolean
  readonly mode: number
  readonly details: TarDetails
  /** Takes precedence over the owner in `details`. */
  readonly keptOwner: Owner | undefined
}

const attributesOf = (header: TarHeader, keptOwner: Owner | undefined): Attributes => ({
  isLink: header.type === 'symlink',
  // A program must not gain the privileges of an owner that the archive has not named.
  mode: keptOwner && header.type === 'file' ? header.mode & ~SET_ID_BITS : header.mode,
  keptOwner,
  details: header.details(),
})

function estimateBytes({ attributes, sparse }: TarDetails): number {
  const textBytes = [...attributes].reduce((sum, [name, value]) => sum + name.length + value.length, 0)
  return textBytes + RECORD_BYTES * (attributes.size + (sparse?.map?.length ?? 0))
}

class EntryWriter {
  readonly #options: ExtractIntoOptions
  readonly #directories: TargetDirectories<Attributes>
  /** Owns each entry until it is complete. Otherwise an interrupted copy would leave files of the helper's user. */
  readonly #root: Owner
  #file: { readonly fd: number; readonly writer: FileWriter; readonly attributes: Attributes } | undefined
  #steps = 0
  readonly #memory = new Allowance(MAX_DIRECTORY_BYTES, () =>
    invalidArgument('bad-archive', "the names and attributes of the archive's directories are too large"),
  )

  constructor(openPath: (path: string) => number, path: string, options: ExtractIntoOptions) {
    this.#options = options
    this.#root = options.owner({ uid: 0, gid: 0 })
    this.#directories = new TargetDirectories(openPath, path, this.#root)
  }

  async begin(header: TarHeader): Promise<void> {
    await this.#letOthersRun()
    const parents = splitEntryPath(header.path, header)
    const name = parents.pop()
    // The target directory keeps its attributes, as in Docker.
    if (name === undefined) return
    if (header.type === 'hardlink') await this.#link(parents, name, header)
    else if (header.type === 'directory') await this.#makeDirectory(parents, name, header)
    else {
      try {
        await this.#make(this.#directories.open(parents), name, header)
      } catch (error) {
        if (systemErrorCode(error) !== 'EEXIST') throw error
        const keptOwner = this.#findKeptOwner(parents, name, header)
        await this.#clear(parents, name)
        await this.#make(this.#directories.open(parents), name, header, keptOwner)
      }
    }
  }

  async add(chunk: Buffer): Promise<void> {
    await this.#file?.writer.add(chunk)
  }

  async end(): Promise<void> {
    if (this.#file === undefined) return
    const { fd, writer, attributes } = this.#file
    await writer.flush()
    this.#setAttributes(fd, attributes, ON_FILE)
    this.#file = undefined
    closeSync(fd)
  }

  /** Sets the attributes of directories. This comes last, because new entries change their times. */
  async finish(): Promise<void> {
    for (const [fd, attributes] of this.#directories.notes()) {
      this.#setAttributes(fd, attributes, ON_PATH)
      await this.#letOthersRun()
    }
  }

  async close(): Promise<void> {
    this.#directories.close()
    if (this.#file === undefined) return
    await this.#file.writer.settle()
    closeSync(this.#file.fd)
  }

  async #letOthersRun(): Promise<void> {
    this.#steps += 1
    if (this.#steps % ENTRIES_PER_BATCH === 0) await setImmediate()
  }

  #findKeptOwner(parents: readonly string[], name: string, { type }: TarHeader): Owner | undefined {
    if (this.#options.keepsOwners !== true) return undefined
    const present = lstatSync(within(this.#directories.open(parents), name), { throwIfNoEntry: false })
    if (present === undefined) return undefined
    const isSameType = type === 'directory' ? present.isDirectory() : type === 'file' && present.isFile()
    return isSameType ? { uid: present.uid, gid: present.gid } : undefined
  }

  async #makeDirectory(parents: readonly string[], name: string, header: TarHeader): Promise<void> {
    const keptOwner = this.#findKeptOwner(parents, name, header)
    const present = lstatSync(within(this.#directories.open(parents), name), { throwIfNoEntry: false })
    if (present?.isDirectory() === false && this.#options.noOverwriteDirNonDir)
      throw invalidArgument('overwrite-refused', `cannot overwrite non-directory "${toText(name)}" with directory`)
    if (present?.isDirectory() !== true) {
      const target = await this.#clear(parents, name)
      mkdirSync(target, 0o700)
      lchownSync(target, this.#root.uid, this.#root.gid)
    }
    const attributes = attributesOf(header, keptOwner)
    this.#memory.spend(header.path.length + estimateBytes(attributes.details))
    this.#directories.list(name, attributes)
  }

  /** Removes the entry that has this name, if any, and returns its path. */
  async #clear(parents: readonly string[], name: string): Promise<Buffer> {
    const directory = this.#directories.open(parents)
    const target = within(directory, name)
    const present = lstatSync(target, { throwIfNoEntry: false })
    if (present?.isDirectory() && this.#options.noOverwriteDirNonDir)
      throw invalidArgument('overwrite-refused', `cannot overwrite directory "${toText(name)}" with non-directory`)
    if (present !== undefined) await removeEntry(directory, name)
    this.#directories.forget(name)
    return target
  }

  async #make(directory: number, name: string, header: TarHeader, keptOwner?: Owner): Promise<void> {
    const target = within(directory, name)
    const attributes = attributesOf(header, keptOwner)
    const { typeFlag, sparse, device } = attributes.details
    if (sparse !== undefined) throw badArchive(header.path, 'sparse files are not supported: pack it without --sparse')
    if (header.type === 'file') {
      const fd = openSync(target, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW, 0o600)
      this.#file = { fd, writer: new FileWriter(fd), attributes }
      // If this copy is interrupted, the next attempt must still find the owner to keep.
      const { uid, gid } = keptOwner ?? this.#root
      ON_FILE.chown(fd, uid, gid)
      return
    }
    const kind = { 2: S_IFLNK, 3: S_IFCHR, 4: S_IFBLK, 6: S_IFIFO }[typeFlag]
    if (kind === undefined) throw badArchive(header.path, `its type ${JSON.stringify(typeFlag)} is unknown`)
    const makeNode = this.#options.makeNode ?? makeNodeIn
    if (kind === S_IFLNK) symlinkSync(Buffer.from(header.linkPath, 'latin1'), target)
    else await makeNode(directory, name, kind, device)
    const made = openSync(target, OPEN_PATH | O_NOFOLLOW)
    try {
      if ((fstatSync(made).mode & S_IFMT) !== kind) throw replaced(header.path)
      this.#setAttributes(made, attributes, ON_PATH)
    } finally {
      closeSync(made)
    }
  }

  async #link(parents: readonly string[], name: string, header: TarHeader): Promise<void> {
    const original = splitEntryPath(header.linkPath, header)
    // Removing the target of a hard link to itself would lose the file.
    if (original.join('/') === [...parents, name].join('/')) return
    const originalName = original.pop() ?? '.'
    const fd = openSync(within(this.#directories.open(original), originalName), OPEN_PATH | O_NOFOLLOW)
    try {
      linkFile(fd, await this.#clear(parents, name))
    } finally {
      closeSync(fd)
    }
  }

  #setAttributes(fd: number, { isLink, mode, details, keptOwner }: Attributes, calls: typeof ON_FILE): void {
    const { uid, gid, mtime, attributes } = details
    const owner = keptOwner ?? this.#options.owner({ uid, gid })
    calls.chown(fd, owner.uid, owner.gid)
    if (!isLink) {
      // After the owner: changing the owner clears the setuid bit and capabilities.
      calls.chmod(fd, mode & 0o7777)
      for (const [name, value] of attributes)
        if (KEPT_ATTRIBUTE.test(name) && !isAcl(name)) setAttribute(fd, name, value)
    }
    calls.utimes(fd, mtime, mtime)
  }
}

/** Splits the path or the link of an entry. */
function splitEntryPath(path: string, header: TarHeader): string[] {
  const names = path.split('/').filter((name) => name !== '' && name !== '.')
  if (names.includes('..')) throw badArchive(header.path, `${toText(path)} leads out of the directory`)
  return names
}

function badArchive(path: string, why: string): Error {
  return invalidArgument('bad-archive', `cannot unpack ${JSON.stringify(toText(path))}: ${why}`)
}
