/**
 * Makes one pass of a `DirectoryCopy`: walks the source once, and updates the entries whose version the copy lacks.
 *
 * The invariant: if `versions` has a version of a path, the target has exactly that version there. So a path is
 * forgotten before its copy is touched, and added when the copy is complete. A directory's version stands for its
 * attributes, and says that its copy has no surplus names.
 *
 * Each entry is copied from the descriptor that gave its version, so a rename cannot put one file in another's place.
 * Both directories are sealed trees, and no content is interpreted.
 */
import assert from 'node:assert/strict'
import { closeSync, constants, fstatSync, mkdirSync, symlinkSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import type { Clock } from '../../shared/base/clock.ts'
import { copyExactAttributes, linkFile, listNames, listTree, makeNodeIn, openEntry } from '../tree/index.ts'
import { openDirectoryAt, PATH_MAX, readLink, removeEntry, sealTree, statEntry, within } from '../tree/index.ts'
import type { FileFacts, TreeEntry } from '../tree/index.ts'
import { isLargeFile } from './blocks.ts'
import { openExisting } from './changed-files.ts'
import type { CopiedVersions } from './copied-versions.ts'
import type { CopyBudget } from './copy-budget.ts'
import { prefetchFile, uncopyable, type FileCopier, type WriteContent } from './file-copy.ts'
import type { PassOptions } from './rsync.ts'

/** The rsync of a restore needs a few bytes of its own in a path. */
const MAX_PATH_BYTES = PATH_MAX - 16
/** The memory for the files of which a pass has seen some names, but not all. Beyond it, the pass fails. */
const LINK_MEMORY = { maxBytes: 200e6, bytesPerFile: 150 }
/** The limit of ext4 for the names of one file. Btrfs allows a few more. */
const MAX_LINKS = 65_000
/** Small files are copied on this thread. After this time, other work can run. */
const MAX_BLOCKED_MS = 5

export type FileAction = 'copy' | 'copy-if-different' | WriteContent

/** Decides how the entries that are no directories are stored. */
export interface CopyPlan {
  /** Returns false to copy an entry again although it has not changed. */
  keeps(path: string, stats: FileFacts): boolean
  decide(entry: TreeEntry): FileAction
}

export interface PassSettings extends PassOptions {
  readonly budget?: CopyBudget | undefined
  /**
   * For a live pass: the time that the last pass will have. A file that takes longer to read is postponed while it is
   * being written, because it would have to be read again.
   */
  readonly maxPauseMs?: number
}

export interface PassParts extends PassSettings {
  readonly clock: Clock
  readonly files: FileCopier
  readonly plan: CopyPlan
  readonly versions: CopiedVersions
  /** A file with a later change time could change again and keep it. So its version is not remembered. */
  readonly busySinceMs: number
  /** The target may lack files that `versions` has. */
  readonly checksCopies: boolean
  /** Is told of each file that has changed. Returns false to leave it to a later pass. */
  admits(entry: TreeEntry, isBusy: boolean): boolean
}

interface OpenDirectory {
  readonly source: number
  readonly target: number
  /** Its path with a slash at the end, or '' for the top. Its version is kept under this name. */
  readonly prefix: string
  readonly checksCopies: boolean
  /** Its copy needs the attributes of the source again. */
  isTouched: boolean
}

/** The copy of a file with several names. */
interface LinkedCopy {
  readonly path: string
  readonly ino: number
  unseenNames: number
}

export class CopyPass {
  entries = 0
  /** The time that it has spent on changed entries. */
  contentMs = 0
  readonly #parts: PassParts
  readonly #linked = new Map<string, LinkedCopy>()
  #linkedBytes = 0
  #targetRoot = -1
  #yieldedAtMs = -Infinity

  constructor(parts: PassParts) {
    this.#parts = parts
  }

  /** @throws failed-precondition `uncopyable-file`; the system's error; the signal's reason */
  async run(sourcePath: string, targetPath: string): Promise<void> {
    using source = sealTree(sourcePath, 'read')
    using target = sealTree(targetPath, 'write')
    this.#targetRoot = target.fd
    const { checksCopies } = this.#parts
    await this.#updateDirectory({ source: source.fd, target: target.fd, prefix: '', checksCopies, isTouched: false })
  }

  async #updateDirectory(directory: OpenDirectory): Promise<void> {
    const { source, target, prefix } = directory
    const { versions, signal, privileged } = this.#parts
    const stats = fstatSync(source)
    if (directory.checksCopies || !versions.has(prefix, stats)) await this.#removeSurplus(directory)
    for await (const names of listNames(source)) {
      signal.throwIfAborted()
      this.entries += names.length
      for (const name of names.filter((each) => this.#needsVisit(directory, each)))
        await this.#updateEntry(directory, name)
    }
    if (!directory.isTouched) return
    copyExactAttributes(source, target, privileged)
    this.#remember(prefix, stats)
  }

  /**
   * Also starts to read a changed file. The disk then fetches the files of a list together, which is many times faster
   * than one after the other.
   */
  #needsVisit(directory: OpenDirectory, name: string): boolean {
    const { budget, clock } = this.#parts
    const listed = statEntry(directory.source, name)
    if (listed?.nlink !== 1 || listed.isDirectory()) return true
    if (this.#isCurrent(directory, name, listed)) return false
    if (budget !== undefined) return true
    const startMs = clock.monotonicMs()
    prefetchFile(directory.source, name)
    this.contentMs += clock.monotonicMs() - startMs
    return true
  }

  #isCurrent({ target, prefix, checksCopies }: OpenDirectory, name: string, stats: FileFacts): boolean {
    const { versions, plan } = this.#parts
    const path = prefix + name
    if (!versions.has(path, stats)) return false
    // Checking the copy of a large file costs little, compared with its loss.
    if ((checksCopies || isLargeFile(stats)) && statEntry(target, name)?.size !== stats.size) return false
    return plan.keeps(path, stats)
  }

  #remember(path: string, stats: FileFacts): void {
    if (stats.ctimeMs < this.#parts.busySinceMs) this.#parts.versions.add(path, stats)
  }

  /** Call this before any change in the directory's copy. */
  #touch(directory: OpenDirectory): void {
    this.#parts.versions.forget(directory.prefix)
    directory.isTouched = true
  }

  async #removeSurplus(directory: OpenDirectory): Promise<void> {
    this.#touch(directory)
    for await (const names of listNames(directory.target)) {
      this.#parts.signal.throwIfAborted()
      for (const name of names) if (statEntry(directory.source, name) === undefined) await this.#remove(directory, name)
    }
  }

  async #remove(directory: OpenDirectory, name: string): Promise<void> {
    await this.#forget(directory, name)
    await removeEntry(directory.target, name)
  }

  /** Forgets an entry, and all that is below its copy. */
  async #forget(directory: OpenDirectory, name: string): Promise<void> {
    const { versions } = this.#parts
    const path = directory.prefix + name
    this.#touch(directory)
    versions.forget(path)
    if (statEntry(directory.target, name)?.isDirectory() !== true) return
    versions.forget(`${path}/`)
    using opened = new DisposableStack()
    for await (const entries of listTree(openCopy(directory, name, opened), `${path}/`))
      for (const entry of entries) versions.forget(entry.stats.isDirectory() ? `${entry.path}/` : entry.path)
  }

  async #updateEntry(directory: OpenDirectory, name: string): Promise<void> {
    using opened = new DisposableStack()
    const fd = openEntry(directory.source, name)
    if (fd === undefined) return
    const entry = { path: directory.prefix + name, fd, stats: fstatSync(opened.adopt(fd, closeSync)) }
    if (entry.path.length > MAX_PATH_BYTES)
      throw uncopyable(entry.path, `has a path of more than ${MAX_PATH_BYTES} bytes`)
    if (entry.stats.isDirectory()) await this.#enter(directory, name, entry)
    else if (entry.stats.nlink > 1) await this.#updateLinked(directory, name, entry)
    else await this.#updateFile(directory, name, entry)
  }

  async #enter(parent: OpenDirectory, name: string, { path, fd }: TreeEntry): Promise<void> {
    const isNew = statEntry(parent.target, name)?.isDirectory() !== true
    if (isNew) {
      await this.#remove(parent, name)
      mkdirSync(within(parent.target, name), 0o700)
    }
    using opened = new DisposableStack()
    const target = openCopy(parent, name, opened)
    const checksCopies = isNew || parent.checksCopies
    await this.#updateDirectory({ source: fd, target, prefix: `${path}/`, checksCopies, isTouched: false })
  }

  /** The first name that the pass meets gets a copy, and the others get links to it. */
  async #updateLinked(directory: OpenDirectory, name: string, entry: TreeEntry): Promise<void> {
    const { path, stats } = entry
    const key = `${stats.dev}/${stats.ino}/${stats.ctimeMs}`
    const first = this.#linked.get(key)
    if (first !== undefined && (await this.#link(directory, name, first))) {
      // A directory that is renamed during the pass can be listed twice. The first path may then have another file.
      if (this.#parts.versions.has(first.path, stats)) this.#remember(path, stats)
      first.unseenNames -= 1
      if (first.unseenNames > 0) return
      this.#linked.delete(key)
      this.#linkedBytes -= first.path.length + LINK_MEMORY.bytesPerFile
      return
    }
    // Each point adds all names to a copy that it shares.
    const links = statEntry(directory.target, name)?.nlink ?? 0
    if (links > stats.nlink && links + stats.nlink > MAX_LINKS) await this.#remove(directory, name)
    const copy = (await this.#updateFile(directory, name, entry)) ? statEntry(directory.target, name) : undefined
    if (copy === undefined) return
    this.#linked.set(key, { path, ino: copy.ino, unseenNames: stats.nlink - 1 })
    this.#linkedBytes += path.length + LINK_MEMORY.bytesPerFile
    if (this.#linkedBytes > LINK_MEMORY.maxBytes) throw uncopyable(path, 'is one of too many files with hard links')
  }

  /** Returns false if the first name has lost its copy, because the source has changed during this pass. */
  async #link(directory: OpenDirectory, name: string, first: LinkedCopy): Promise<boolean> {
    using opened = new DisposableStack()
    const fd = openExisting(this.#targetRoot, first.path)
    if (fd === undefined || fstatSync(opened.adopt(fd, closeSync)).ino !== first.ino) return false
    if (statEntry(directory.target, name)?.ino === first.ino) return true
    await this.#remove(directory, name)
    linkFile(fd, within(directory.target, name))
    return true
  }

  /** Returns false if the entry was postponed. */
  async #updateFile(directory: OpenDirectory, name: string, entry: TreeEntry): Promise<boolean> {
    const parts = this.#parts
    const { path, stats } = entry
    if (this.#isCurrent(directory, name, stats)) return true
    parts.signal.throwIfAborted()
    const startMs = parts.clock.monotonicMs()
    await this.#forget(directory, name)
    const action = parts.plan.decide(entry)
    const isBusy = stats.ctimeMs >= parts.busySinceMs
    if (!parts.admits(entry, isBusy)) return false
    if (stats.isFile()) await this.#writeFile(directory.target, entry, action, isBusy)
    else await this.#writeSpecialFile(directory.target, name, entry)
    this.#remember(path, stats)
    await this.#yieldIfDue()
    this.contentMs += parts.clock.monotonicMs() - startMs
    return true
  }

  async #yieldIfDue(): Promise<void> {
    const { clock } = this.#parts
    if (clock.monotonicMs() - this.#yieldedAtMs < MAX_BLOCKED_MS) return
    await setImmediate()
    this.#yieldedAtMs = clock.monotonicMs()
  }

  async #writeFile(parent: number, entry: TreeEntry, action: FileAction, isBusy: boolean): Promise<void> {
    const { files, signal, budget, privileged = false } = this.#parts
    const options = { signal, budget, privileged, staysCached: isBusy }
    if (action === 'copy-if-different' && (await files.hasEqualCopy(parent, entry, options))) return
    await files.write(parent, entry, options, typeof action === 'function' ? action : undefined)
  }

  async #writeSpecialFile(parent: number, name: string, { fd, stats }: TreeEntry): Promise<void> {
    await removeEntry(parent, name)
    if (stats.isSymbolicLink()) symlinkSync(readLink(fd), within(parent, name))
    else makeNodeIn(parent, name, stats.mode & constants.S_IFMT, stats.rdev)
    using opened = new DisposableStack()
    const copy = openEntry(parent, name)
    assert(copy !== undefined, 'only this pass changes the target')
    copyExactAttributes(fd, opened.adopt(copy, closeSync), this.#parts.privileged)
  }
}

function openCopy({ target }: OpenDirectory, name: string, opened: DisposableStack): number {
  const fd = openDirectoryAt(target, name)
  assert(fd !== undefined, 'only this pass changes the target')
  return opened.adopt(fd, closeSync)
}
