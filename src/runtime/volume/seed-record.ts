/**
 * Reads and writes the record of the files that a volume has got from its project. The record lies in the volume, so it
 * stays true through moves and restores. Tasks can change it, like all other files there.
 */
import { hash, createHash } from 'node:crypto'
import { closeSync, fstatSync, fsyncSync, openSync, renameSync, writeFileSync } from 'node:fs'
import { NO_VERSION, SeedChange } from '../../shared/api-types/seed-changes.ts'
import {
  DIRECTORY_ENTRY,
  FOREIGN_ENTRY,
  isSeedManifest,
  MANIFEST_FILE,
  MAX_SEED_FILES,
  MAX_SEED_VERSIONS,
  MAX_SHIPPED_BYTES,
  SEED_DIRECTORY,
  toFileEntry,
  toLinkEntry,
  type FileList,
  type FilePairs,
  type SeedManifest,
  type SeedVersion,
} from '../../shared/api-types/seeds.ts'
import { hasCode, invalidArgument, systemErrorCode, unlessErrno, unlessMalformed } from '../../shared/base/errors.ts'
import { parseLimitedJson } from '../../shared/base/limited-json.ts'
import { OPEN_PATH, openContent, openFileInRoot, openInRoot, readAt, readLink } from '../tree/index.ts'
import { PATH_MAX, removeEntry, RESOLVE_NO_SYMLINKS, toBytes, within } from '../tree/index.ts'
import { openDirectoryAt, openEntry } from '../tree/index.ts'
import { findRecordName } from './seed-directory.ts'

export interface SeedRecord {
  /** The volume has the first one. The plan of a rollback needs the others. */
  readonly versions: readonly SeedVersion[]
  /** The files of a write that may have been interrupted. */
  readonly pending?: FilePairs
  readonly pendingManifest?: SeedManifest | undefined
}

/** Older versions are left out. */
const MAX_EARLIER_BYTES = 4 << 20
/** A record beyond either limit counts as missing. */
const MAX_RECORD_BYTES = 32 << 20
const MAX_RECORD_VALUES = 2_000_000
/** A task can create any number of huge sparse files. Beyond this many bytes, a file counts as changed. */
const MAX_HASHED_BYTES = 4 * MAX_SHIPPED_BYTES
const MAX_MANIFEST_BYTES = 8 << 20
/** The work for a path grows with the square of its depth. */
const MAX_DEPTH = 64
const READ_BYTES = 1 << 20
const NO_RECORD: SeedRecord = { versions: [] }

/** Returns true for a path below the top of a volume, and outside the record's directory. */
export function isSeedPath(path: unknown): path is string {
  if (typeof path !== 'string' || Buffer.byteLength(path) >= PATH_MAX || path.includes('\0')) return false
  const names = path.split('/')
  const isName = (name: string): boolean => !['', '.', '..'].includes(name) && Buffer.byteLength(name) <= 255
  return names[0] !== SEED_DIRECTORY && names.length <= MAX_DEPTH && names.every(isName)
}

const isFilePairs = (value: unknown): value is FilePairs =>
  Array.isArray(value) &&
  value.length <= 2 * MAX_SEED_FILES &&
  value.every((pair) => Array.isArray(pair) && pair.length === 2 && isSeedPath(pair[0]) && typeof pair[1] === 'string')

const isOptionalManifest = (value: unknown): boolean => value === undefined || isSeedManifest(value)

function isVersion(value: unknown): value is SeedVersion {
  const { image, files, manifest, kept = [], preexisting = [] } = Object(value) as Record<string, unknown>
  if (!Array.isArray(preexisting) || !preexisting.every(isSeedPath)) return false
  return typeof image === 'string' && isFilePairs(files) && isFilePairs(kept) && isOptionalManifest(manifest)
}

function isRecord(value: unknown): value is SeedRecord {
  const { versions, pending = [], pendingManifest } = Object(value) as Record<string, unknown>
  if (!Array.isArray(versions) || versions.length > MAX_SEED_VERSIONS) return false
  return versions.every(isVersion) && isFilePairs(pending) && isOptionalManifest(pendingManifest)
}

/**
 * Returns the manifest of a seed's image, or undefined if the image is of version 0.4.0.
 * @throws invalid-argument `bad-seed`, `not-a-file`; the system's error
 */
export async function readManifest(image: number): Promise<SeedManifest | undefined> {
  const fd = unlessErrno(['ENOENT'], () => openFileInRoot(image, MANIFEST_FILE, RESOLVE_NO_SYMLINKS))
  if (fd === undefined) return undefined
  using opened = new DisposableStack()
  const { size } = fstatSync(opened.adopt(fd, closeSync))
  const content = Buffer.alloc(Math.min(size, MAX_MANIFEST_BYTES))
  await readAt(fd, content, 0)
  const manifest = unlessMalformed(() => JSON.parse(content.toString()) as Partial<SeedManifest> | null)
  if (isSeedManifest(manifest)) return manifest
  throw invalidArgument('bad-seed', `the file ${MANIFEST_FILE} of the seed's image is invalid or too large`)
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
    const record = parseLimitedJson(content, MAX_RECORD_VALUES)
    return isRecord(record) ? record : NO_RECORD
  } catch (error) {
    const isAbsent = ['ENOENT', 'ENOTDIR', 'ELOOP'].includes(systemErrorCode(error) ?? '')
    const isDestroyed =
      error instanceof SyntaxError || hasCode(error, 'not-a-file') || hasCode(error, 'too-many-values')
    if (isAbsent || isDestroyed) return NO_RECORD
    throw error
  }
}

/** Replaces the record atomically and durably. @param directory the open `SEED_DIRECTORY` */
export async function writeRecord(directory: number, { versions, ...rest }: SeedRecord): Promise<void> {
  const [current, ...earlier] = versions.slice(0, MAX_SEED_VERSIONS)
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

/** Returns the version that a volume has. After an interrupted write, that is a mix of two. */
export async function findCurrentVersion(volume: number, record: SeedRecord): Promise<SeedVersion> {
  const [recorded = NO_VERSION] = record.versions
  if (record.pending === undefined) return recorded
  const change = new SeedChange(recorded, { image: '', files: record.pending, manifest: record.pendingManifest })
  return change.toInterrupted(await new FileDescriber().list(volume, change.affected))
}
