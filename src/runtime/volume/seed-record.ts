/**
 * Reads and writes the record of the files that a volume has got from its project. The record lies in the volume, so it
 * stays true through moves, restores and copies. Tasks can change it, like all other files there.
 */
import { hash, createHash } from 'node:crypto'
import { closeSync, fstatSync, fsyncSync, openSync, renameSync, writeFileSync } from 'node:fs'
import {
  DIRECTORY_ENTRY,
  FOREIGN_ENTRY,
  MAX_SEED_FILES,
  MAX_SHIPPED_BYTES,
  SEED_DIRECTORY,
  toFileEntry,
  toLinkEntry,
  type FileList,
  type FilePairs,
} from '../../shared/api-types/seeds.ts'
import { hasCode, systemErrorCode } from '../../shared/base/errors.ts'
import { OPEN_PATH, openContent, openFileInRoot, openInRoot, readAt, readLink } from '../tree/index.ts'
import { PATH_MAX, removeEntry, RESOLVE_NO_SYMLINKS, sealTree, toBytes, within } from '../tree/index.ts'
import { openDirectoryAt, openEntry } from '../tree/index.ts'
import { findRecordName } from './seed-directory.ts'

export interface SeedVersion {
  /** '' for a version without files, or a mix of two versions. */
  readonly image: string
  readonly files: FilePairs
}

export interface SeedRecord {
  /** The volume has the first one. The plan of a rollback needs the others. */
  readonly versions: readonly SeedVersion[]
  /** The files of a write that may have been interrupted. */
  readonly pending?: FilePairs
}

/** As many as a stack keeps releases. */
const MAX_VERSIONS = 10
/** The versions must fit into a reply to a manager. Older ones are left out, and a larger record counts as missing. */
const MAX_EARLIER_BYTES = 4 << 20
const MAX_RECORD_BYTES = 32 << 20
/** A task can create any number of huge sparse files. Beyond this many bytes, a file counts as changed. */
const MAX_HASHED_BYTES = 4 * MAX_SHIPPED_BYTES
const READ_BYTES = 1 << 20
const NO_RECORD: SeedRecord = { versions: [] }

/** Returns true for a path below the top of a volume, and outside the record's directory. */
export function isSeedPath(path: unknown): path is string {
  if (typeof path !== 'string' || Buffer.byteLength(path) >= PATH_MAX || path.includes('\0')) return false
  const names = path.split('/')
  const isName = (name: string): boolean => !['', '.', '..'].includes(name) && Buffer.byteLength(name) <= 255
  return names[0] !== SEED_DIRECTORY && names.every(isName)
}

const isFilePairs = (value: unknown): value is FilePairs =>
  Array.isArray(value) &&
  value.length <= 2 * MAX_SEED_FILES &&
  value.every((pair) => Array.isArray(pair) && pair.length === 2 && isSeedPath(pair[0]) && typeof pair[1] === 'string')

function isRecord(value: unknown): value is SeedRecord {
  const { versions, pending = [] } = Object(value) as Record<string, unknown>
  const isVersion = ({ image, files }: Record<string, unknown>): boolean =>
    typeof image === 'string' && isFilePairs(files)
  if (!Array.isArray(versions) || versions.length > MAX_VERSIONS) return false
  return versions.every((each) => isVersion(Object(each) as Record<string, unknown>)) && isFilePairs(pending)
}

/** Returns a record without versions if it is missing, or if a task has destroyed it. @throws the system's error */
export async function readRecord(volume: number): Promise<SeedRecord> {
  using opened = new DisposableStack()
  try {
    const directory = openDirectoryAt(volume, SEED_DIRECTORY)
    if (directory === undefined) return NO_RECORD
    const name = await findRecordName(opened.adopt(directory, closeSync))
    const fd = opened.adopt(openFileInRoot(directory, name, RESOLVE_NO_SYMLINKS), closeSync)
    const { size } = fstatSync(fd)
    if (size > MAX_RECORD_BYTES) return NO_RECORD
    const content = Buffer.alloc(size)
    await readAt(fd, content, 0)
    const record = JSON.parse(content.toString()) as Partial<SeedRecord> | null
    return isRecord(record) ? record : NO_RECORD
  } catch (error) {
    const isAbsent = ['ENOENT', 'ENOTDIR', 'ELOOP'].includes(systemErrorCode(error) ?? '')
    if (isAbsent || error instanceof SyntaxError || hasCode(error, 'not-a-file')) return NO_RECORD
    throw error
  }
}

/** Replaces the record atomically and durably. @param directory the open `SEED_DIRECTORY` */
export async function writeRecord(directory: number, { versions, ...rest }: SeedRecord): Promise<void> {
  const [current, ...earlier] = versions.slice(0, MAX_VERSIONS)
  while (JSON.stringify(earlier).length > MAX_EARLIER_BYTES) earlier.pop()
  const name = await findRecordName(directory)
  const temporary = `${name}.new`
  await removeEntry(directory, temporary)
  using opened = new DisposableStack()
  const fd = opened.adopt(openSync(within(directory, temporary), 'wx', 0o600), closeSync)
  writeFileSync(fd, JSON.stringify({ ...rest, versions: current ? [current, ...earlier] : [] }))
  fsyncSync(fd)
  try {
    renameSync(within(directory, temporary), within(directory, name))
  } catch (error) {
    if (systemErrorCode(error) !== 'EISDIR') throw error
    await removeEntry(directory, name)
    renameSync(within(directory, temporary), within(directory, name))
  }
  fsyncSync(opened.adopt(openContent(directory), closeSync))
}

/** Describes files in the form of a `FileList`. It follows no link, and reads a limited number of bytes in all. */
export class FileDescriber {
  readonly #buffer = Buffer.allocUnsafe(READ_BYTES)
  #bytesLeft = MAX_HASHED_BYTES

  /** Returns what a tree has at these paths. A path that leads through a link or a file is `FOREIGN_ENTRY`. */
  async list(root: number, paths: readonly string[]): Promise<FileList> {
    const found = new Map<string, string>()
    for (const path of paths) {
      const entry = await this.#describePath(root, path)
      if (entry !== undefined) found.set(path, entry)
    }
    return found
  }

  /** @param fd opened with OPEN_PATH and O_NOFOLLOW */
  async describe(fd: number): Promise<string> {
    const stats = fstatSync(fd)
    if (stats.isDirectory()) return DIRECTORY_ENTRY
    if (stats.isSymbolicLink()) return toLinkEntry(hash('sha256', readLink(fd)))
    if (!stats.isFile() || stats.size > Math.min(MAX_SHIPPED_BYTES, this.#bytesLeft)) return FOREIGN_ENTRY
    this.#bytesLeft -= stats.size
    using opened = new DisposableStack()
    const content = opened.adopt(openContent(fd), closeSync)
    const sum = createHash('sha256')
    for (let position = 0; position < stats.size; position += READ_BYTES) {
      const part = this.#buffer.subarray(0, Math.min(READ_BYTES, stats.size - position))
      sum.update(part.subarray(0, await readAt(content, part, position)))
    }
    return toFileEntry(stats.mode, sum.digest('hex'))
  }

  async #describePath(root: number, path: string): Promise<string | undefined> {
    using opened = new DisposableStack()
    const slash = path.lastIndexOf('/')
    let parent: number
    try {
      const directory = `${path.slice(0, slash + 1)}.`
      parent = opened.adopt(openInRoot(root, directory, OPEN_PATH, RESOLVE_NO_SYMLINKS), closeSync)
    } catch (error) {
      if (systemErrorCode(error) === 'ENOENT') return undefined
      if (['ENOTDIR', 'ELOOP'].includes(systemErrorCode(error) ?? '')) return FOREIGN_ENTRY
      throw error
    }
    const fd = openEntry(parent, toBytes(path.slice(slash + 1)))
    return fd === undefined ? undefined : await this.describe(opened.adopt(fd, closeSync))
  }
}

/** Returns the versions that a volume has recorded, the current one first. @throws the system's error */
export async function readSeedVersions(target: string): Promise<readonly SeedVersion[]> {
  using volume = sealTree(target, 'read')
  return (await readRecord(volume.fd)).versions
}

/** Returns what a volume has at these paths. @throws the system's error */
export async function describeFiles(request: {
  readonly target: string
  readonly paths: readonly string[]
}): Promise<FilePairs> {
  using volume = sealTree(request.target, 'read')
  return [...(await new FileDescriber().list(volume.fd, request.paths.filter(isSeedPath)))]
}
