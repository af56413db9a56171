/**
 * Writes the files of a project into the volume that stands for their directory. See docs/design/volumes.md#seeds.
 *
 * Promises: only paths that have changed in the project are touched. What a task has put at such a path is kept in the
 * record's directory. Each file changes atomically, and the next call completes or reverts an interrupted one. No link
 * is followed, although tasks may change the volume at the same time.
 */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { closeSync, fchmodSync, fchownSync, fstatSync, fsyncSync, lchownSync, lstatSync, mkdirSync } from 'node:fs'
import { openSync, renameSync, rmdirSync, symlinkSync, unlinkSync } from 'node:fs'
import { posix } from 'node:path'
import type { CopyAttributes } from '../../shared/api-types/copies.ts'
import { NO_VERSION, SeedChange } from '../../shared/api-types/seed-changes.ts'
import {
  DIRECTORY_ENTRY,
  FOREIGN_ENTRY,
  MAX_SEED_FILES,
  SEED_DIRECTORY,
  type FileList,
  type SeedVersion,
} from '../../shared/api-types/seeds.ts'
import { invalidArgument, unlessErrno } from '../../shared/base/errors.ts'
import { syncFilesystem } from '../layers/linux/syscalls.ts'
import { copyContent, entriesBelow, ON_PATH, OPEN_DIRECTORY, openContent, openDirectoryAt } from '../tree/index.ts'
import { openEntry, openInRoot, readLink, removeEntry, RESOLVE_NO_SYMLINKS, sealTree } from '../tree/index.ts'
import { toBytes, toText, within, type Owner } from '../tree/index.ts'
import { finishCopy } from './seed-copy.ts'
import { protectSeedDirectory } from './seed-directory.ts'
import {
  FileDescriber,
  findCurrentVersion,
  isSeedPath,
  readManifest,
  readRecord,
  writeRecord,
  type SeedRecord,
} from './seed-record.ts'

export interface SeedRequest {
  /** The volume's directory, whose files have the owners that containers see. */
  readonly target: string
  /** The mounted image with the project's files. Absent if the project has none. */
  readonly source?: { readonly image: string; readonly directory: string } | undefined
  /** The directory within the volume that the task mounts. It is created if it is missing. */
  readonly subpath?: string | undefined
  /** The task's user, if the task may write. If the mounted directory is root's, the user gets it with its files. */
  readonly writer?: Owner | undefined
  /** Of the copy that fills a new volume. If it is personal, the writer also gets the files that are not recorded. */
  readonly copy?: CopyAttributes | undefined
}

/** In the record's directory: the file that is being written. */
const INCOMING = 'incoming'

/**
 * Returns the directory in which it has kept the files of tasks, if it has replaced any.
 *
 * @throws invalid-argument `bad-seed`; the system's error
 */
export async function writeSeed(request: SeedRequest): Promise<string | undefined> {
  const { source, subpath = '', writer, copy } = request
  using volume = sealTree(request.target, 'write')
  if (copy !== undefined) await finishCopy(volume.fd, copy)
  const { files, keptIn } = await updateFiles(volume.fd, source)
  const prefix = posix.join(subpath, './').replace(/^\.\/$/, '')
  const isOfProject = (path: string): boolean =>
    copy?.isPersonal === true ? prefix + path !== SEED_DIRECTORY : files.has(prefix + path)
  using opened = new DisposableStack()
  // A task may have put a link there. The mount then decides whether it may be followed.
  const mounted = unlessErrno(['ENOTDIR', 'ELOOP'], () => openDirectories(volume.fd, subpath))
  if (mounted !== undefined) opened.adopt(mounted, closeSync)
  if (mounted !== undefined && writer !== undefined) await giveAway(mounted, writer, isOfProject)
  await protectSeedDirectory(volume.fd)
  return keptIn
}

/** Brings the volume to the source's version. Also returns all files that releases have sent to it. */
async function updateFiles(
  volume: number,
  source: SeedRequest['source'],
): Promise<{ readonly files: FileList; readonly keptIn?: string | undefined }> {
  const record = await readRecord(volume)
  const [current = NO_VERSION] = record.versions
  const earlierFiles = new Map([...(current.kept ?? []), ...current.files])
  if (record.pending === undefined && current.image === (source?.image ?? '')) return { files: earlierFiles }

  using image = source && sealTree(source.directory, 'read')
  const next = image ? await readVersion(source.image, image.fd) : NO_VERSION
  const files = new Map([...earlierFiles, ...next.files])
  // A database refuses to initialise a directory that has a record.
  if (files.size === 0 && record.versions.length === 0) return { files }
  using update = await SeedUpdate.begin(volume)
  return { files, keptIn: await update.apply(record, next, image?.fd) }
}

async function readVersion(name: string, image: number): Promise<SeedVersion> {
  return { image: name, files: [...(await listFiles(image))], manifest: await readManifest(image) }
}

/** @throws invalid-argument `bad-seed` */
async function listFiles(image: number): Promise<FileList> {
  const describer = new FileDescriber()
  const files = new Map<string, string>()
  for await (const { path: bytes, fd } of entriesBelow(image, '', (_stats, path) => path !== SEED_DIRECTORY)) {
    const path = toText(bytes)
    if (path === SEED_DIRECTORY) continue
    const entry = await describer.describe(fd)
    if (entry === FOREIGN_ENTRY || !isSeedPath(path) || toBytes(path) !== bytes)
      throw invalidArgument('bad-seed', `a volume cannot get ${path.slice(0, 200)}, because of its type, size or name`)
    if (files.set(path, entry).size > MAX_SEED_FILES)
      throw invalidArgument('bad-seed', `a volume can get ${MAX_SEED_FILES} files of a project`)
  }
  return files
}

/** Changes the owner of the directory last, so that the next start repeats an interrupted call. */
async function giveAway(directory: number, { uid, gid }: Owner, isGiven: (path: string) => boolean): Promise<void> {
  if (uid === 0 || fstatSync(directory).uid !== 0) return
  for await (const { path, fd, stats } of entriesBelow(directory, '', (_stats, path) => isGiven(toText(path))))
    if (stats.uid === 0 && isGiven(toText(path))) ON_PATH.chown(fd, uid, gid)
  ON_PATH.chown(directory, uid, gid)
}

/**
 * Opens a directory, and creates what is missing of its path. A new directory gets the owner of its parent.
 *
 * @param clear is called for each name on the path, and removes what is in the way
 * @throws the system's ENOTDIR or ELOOP if something else is in the way
 */
function openDirectories(root: number, path: string, clear?: (parent: number, path: string) => void): number {
  const names = path.split('/').filter((name) => name !== '' && name !== '.')
  let directory = openInRoot(root, '', OPEN_DIRECTORY)
  for (const [index, name] of names.entries()) {
    using opened = new DisposableStack()
    const parent = opened.adopt(directory, closeSync)
    clear?.(parent, names.slice(0, index + 1).join('/'))
    directory = openOrCreate(parent, name, 0o755)
  }
  return directory
}

function openOrCreate(parent: number, name: string, mode: number): number {
  const path = within(parent, toBytes(name))
  if (lstatSync(path, { throwIfNoEntry: false }) === undefined) {
    const { uid, gid } = fstatSync(parent)
    mkdirSync(path, mode)
    lchownSync(path, uid, gid)
  }
  return openInRoot(parent, name, OPEN_DIRECTORY, RESOLVE_NO_SYMLINKS)
}

const entryIn = (parent: number, path: string): Buffer => within(parent, toBytes(posix.basename(path)))

/** One change of a volume from its recorded version to another. */
class SeedUpdate implements Disposable {
  readonly #volume: number
  /** The record's directory. */
  readonly #own: number
  /** The name is random, because a web server may publish the volume. */
  readonly #keptName = `replaced-${randomUUID()}`
  readonly #keptPaths: string[] = []

  private constructor(volume: number, own: number) {
    this.#volume = volume
    this.#own = own
  }

  static async begin(volume: number): Promise<SeedUpdate> {
    const found = lstatSync(within(volume, SEED_DIRECTORY), { throwIfNoEntry: false })
    if (found?.isDirectory() === false) await removeEntry(volume, SEED_DIRECTORY)
    return new SeedUpdate(volume, openOrCreate(volume, SEED_DIRECTORY, 0o700))
  }

  [Symbol.dispose](): void {
    closeSync(this.#own)
  }

  /**
   * Returns as `writeSeed`.
   * @param image the open image; undefined if there are no files
   */
  async apply(record: SeedRecord, next: SeedVersion, image: number | undefined): Promise<string | undefined> {
    const current = await findCurrentVersion(this.#volume, record)
    const change = new SeedChange(current, next)
    const present = await new FileDescriber().list(this.#volume, change.affected)
    const listEarlier = (newest: SeedVersion): readonly SeedVersion[] =>
      record.versions
        .filter((version) => version.image !== '' && version.image !== newest.image)
        .map((version) => ({ ...version, kept: undefined, preexisting: undefined }))
    await writeRecord(this.#own, {
      versions: [{ ...current, preexisting: change.listPreexisting(present) }, ...listEarlier(current)],
      pending: next.files,
      pendingManifest: next.manifest,
    })

    for (const path of change.deleted.toReversed())
      if (present.has(path)) this.#remove(path, !change.wasFile(path), change.canDiscard(path, present))
    for (const path of change.listWrites(present)) {
      const entry = change.after.get(path)
      assert(entry !== undefined && image !== undefined, 'only files of the image are written')
      await this.#write(image, path, entry, change.canDiscard(path, present))
    }

    await syncFilesystem(`/proc/self/fd/${this.#own}`)
    await writeRecord(this.#own, { versions: [change.toResult(present), ...listEarlier(next)] })
    return this.#keptPaths.length > 0 ? `${SEED_DIRECTORY}/${this.#keptName}` : undefined
  }

  /** A directory stays while it has files of tasks. */
  #remove(path: string, wasDirectory: boolean, isUnchanged: boolean): void {
    const parent = openDirectoryAt(this.#volume, toBytes(posix.dirname(path)))
    if (parent === undefined) return
    using opened = new DisposableStack()
    const entry = entryIn(opened.adopt(parent, closeSync), path)
    if (!isUnchanged) this.#keep(parent, path)
    else unlessErrno(['ENOENT', 'ENOTEMPTY'], () => (wasDirectory ? rmdirSync : unlinkSync)(entry))
  }

  /** @param mayDiscard whether the file at the path is one that the project has or had */
  async #write(image: number, path: string, entry: string, mayDiscard: boolean): Promise<void> {
    using opened = new DisposableStack()
    const clear = (parent: number, above: string): void => {
      if (lstatSync(entryIn(parent, above), { throwIfNoEntry: false })?.isDirectory() !== false) return
      if (above === path && mayDiscard) unlinkSync(entryIn(parent, above))
      else this.#keep(parent, above)
    }
    const directory = entry === DIRECTORY_ENTRY ? path : posix.dirname(path)
    const parent = opened.adopt(openDirectories(this.#volume, directory, clear), closeSync)
    if (entry === DIRECTORY_ENTRY) return

    const target = entryIn(parent, path)
    const old = lstatSync(target, { throwIfNoEntry: false })
    // Entrypoints give files to their own user, and restrict the mode of keys.
    const { uid, gid } = old?.isFile() ? old : fstatSync(parent)
    const readable = old?.isFile() ? old.mode & 0o666 : 0o644
    const mode = entry.startsWith('x') ? readable | ((readable & 0o444) >> 2) : readable
    await this.#stage(image, path, { uid, gid, mode, isReplacing: old !== undefined })
    if (!mayDiscard) this.#keep(parent, path)
    else if (old?.isDirectory()) {
      unlessErrno(['ENOTEMPTY'], () => rmdirSync(target))
      this.#keep(parent, path)
    }
    renameSync(within(this.#own, INCOMING), target)
  }

  /** Copies a file or a link of the image to `INCOMING`. */
  async #stage(image: number, path: string, as: Owner & { mode: number; isReplacing: boolean }): Promise<void> {
    using opened = new DisposableStack()
    const parent = opened.adopt(openInRoot(image, posix.dirname(path), OPEN_DIRECTORY, RESOLVE_NO_SYMLINKS), closeSync)
    const found = openEntry(parent, toBytes(posix.basename(path)))
    if (found === undefined) throw invalidArgument('bad-seed', `the image has lost ${path}`)
    const stats = fstatSync(opened.adopt(found, closeSync))
    const staged = within(this.#own, INCOMING)
    await removeEntry(this.#own, INCOMING)
    if (stats.isSymbolicLink()) {
      symlinkSync(readLink(found), staged)
      lchownSync(staged, as.uid, as.gid)
      return
    }
    const file = opened.adopt(openSync(staged, 'wx', 0o600), closeSync)
    await copyContent(opened.adopt(openContent(found), closeSync), file, stats.size)
    fchownSync(file, as.uid, as.gid)
    fchmodSync(file, as.mode)
    // After a power cut, a file must have one of its versions.
    if (as.isReplacing) fsyncSync(file)
  }

  /** Moves what a task has put at the path to the record's directory. */
  #keep(parent: number, path: string): void {
    const isDirectory = lstatSync(entryIn(parent, path), { throwIfNoEntry: false })?.isDirectory()
    if (isDirectory === undefined) return
    using opened = new DisposableStack()
    // What is kept of a directory must not be in the way of the directory itself.
    const name = isDirectory && this.#keptPaths.some((kept) => kept.startsWith(`${path}/`)) ? `${path}.rest` : path
    const kept = posix.join(this.#keptName, name)
    const directory = opened.adopt(openDirectories(this.#own, posix.dirname(kept)), closeSync)
    renameSync(entryIn(parent, path), entryIn(directory, kept))
    this.#keptPaths.push(path)
  }
}
