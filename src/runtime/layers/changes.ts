/**
 * Determines what a container has changed in its root filesystem, by comparing its writable directory with the layers
 * below.
 */
import { closeSync, lstatSync, openSync, type Stats } from 'node:fs'
import { dirname } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { resourceExhausted } from '../../shared/base/errors.ts'
import type { FilesystemChange } from '../../shared/api-types/containers.ts'
import {
  attributeNames,
  entriesBelow,
  getAttribute,
  OPEN_DIRECTORY,
  openDirectoryAt,
  readEntries,
  sealTree,
  toText,
  walk,
  within,
  withRoot,
} from '../tree/index.ts'
import { OPAQUE } from './linux/syscalls.ts'

const MODIFIED = 0
const ADDED = 1
const DELETED = 2
/** The list is built in memory. Some 400,000 usual paths fit, and a longer list is refused. */
const MAX_LIST_BYTES = 32 << 20
const ENTRY_BYTES = 20
/** A path up to this length is resolved in a few microseconds. */
const SHORT_PATH = 256
/** Beyond this number of files with several hard links, each further link counts as a file. */
const MAX_LINKED_FILES = 1_000_000

/** Returns whether a file is overlayfs' mark for a deleted file. */
export function isWhiteout(stats: Stats): boolean {
  return stats.isCharacterDevice() && stats.rdev === 0
}

/** Returns whether an open directory hides its contents in lower layers. */
export function isOpaque(directory: number): boolean {
  // Listing the names is cheaper, and most directories have no attributes.
  return attributeNames(directory).includes(OPAQUE) && getAttribute(directory, OPAQUE) === 'y'
}

/** A directory of the writable layer. Paths and names are byte strings. */
interface Level {
  /** Empty for the root. */
  readonly path: string
  /** Roots of the lower layers that show something in this directory, topmost first. */
  readonly layers: readonly number[]
  /** Whether it, or a directory above, has replaced a lower directory. */
  readonly isReplaced: boolean
}

/** Looks names up in the lower layers. The cost of one name does not depend on the depth of its directory. */
class LowerDirectories implements Disposable {
  #level: Level | undefined
  /** The directory of `#level` in each of its layers. */
  #open: { readonly layer: number; readonly fd: number }[] = []

  /**
   * Opens a directory in each of its lower layers. A child of the current directory is opened by its name. Any other is
   * opened by its whole path, which can be slow, so other work may run before each long path.
   */
  async enter(level: Level): Promise<void> {
    if (level === this.#level) return
    const slash = level.path.lastIndexOf('/')
    const isChild = level.path.slice(0, slash) === this.#level?.path && slash >= 0
    using stack = new DisposableStack()
    const parents = new Map(this.#open.splice(0).map(({ layer, fd }) => [layer, stack.adopt(fd, closeSync)]))
    this.#level = level
    for (const layer of level.layers) {
      const parent = isChild ? parents.get(layer) : undefined
      const path = parent === undefined ? level.path : level.path.slice(slash)
      if (path.length > SHORT_PATH) await setImmediate()
      const fd = openDirectoryAt(parent ?? layer, path)
      if (fd !== undefined) this.#open.push({ layer, fd })
    }
  }

  /**
   * Returns the entry that the layers show, and for a directory the layers that fill it. A whiteout, a file or an
   * opaque directory hides the entries further down.
   */
  find(name: string): { readonly stats: Stats | undefined; readonly layers: readonly number[] } {
    let topmost: Stats | undefined
    const layers: number[] = []
    for (const { layer, fd } of this.#open) {
      const stats = lstatSync(within(fd, name), { throwIfNoEntry: false })
      if (stats === undefined) continue
      if (!isWhiteout(stats)) topmost ??= stats
      if (!stats.isDirectory()) break
      layers.push(layer)
      if (withRoot(within(fd, name), isOpaque)) break
    }
    return { stats: topmost, layers }
  }

  /** Yields the names that the layers show, some of them several times. */
  async *names(): AsyncGenerator<string> {
    for (const { fd } of this.#open) for await (const name of readEntries(fd)) if (this.find(name).stats) yield name
  }

  [Symbol.dispose](): void {
    for (const { fd } of this.#open.splice(0)) closeSync(fd)
  }
}

class ChangeList {
  readonly #kinds = new Map<string, 0 | 1 | 2>()
  #bytes = 0

  /** As in Docker, the parent directories of a change count as modified. @param path a byte string */
  add(path: string, kind: 0 | 1 | 2): void {
    if (this.#kinds.has(path)) return
    this.#kinds.set(path, kind)
    this.#bytes += path.length + ENTRY_BYTES
    if (this.#bytes > MAX_LIST_BYTES)
      throw resourceExhausted(
        'too-many-changes',
        `the list of changed files is longer than ${MAX_LIST_BYTES >> 20} MiB`,
      )
    if (dirname(path) !== '/') this.add(dirname(path), MODIFIED)
  }

  sorted(): readonly FilesystemChange[] {
    return [...this.#kinds]
      .map(([path, Kind]) => ({ Path: toText(path), Kind }))
      .sort((a, b) => (a.Path < b.Path ? -1 : 1))
  }
}

/**
 * Returns the changes, sorted by path.
 *
 * @throws resource-exhausted `too-many-changes`
 */
export async function readChanges(
  upperDir: string,
  lowerDirs: readonly string[],
): Promise<readonly FilesystemChange[]> {
  using roots = new DisposableStack()
  const open = (directory: string): number => roots.adopt(openSync(directory, OPEN_DIRECTORY), closeSync)
  using upper = sealTree(upperDir, 'read')
  using lower = new LowerDirectories()
  const changes = new ChangeList()
  const top: Level = { path: '', layers: lowerDirs.map(open), isReplaced: false }
  const around: Level[] = []
  for await (const { path, stats, fd } of entriesBelow(upper.fd, '/')) {
    const slash = path.lastIndexOf('/')
    while ((around.at(-1)?.path.length ?? 0) > slash) around.pop()
    const parent = around.at(-1) ?? top
    await lower.enter(parent)
    const below = lower.find(path.slice(slash + 1))
    const kind = kindOf(stats, below.stats)
    if (kind !== undefined) changes.add(path, kind)
    if (!stats.isDirectory()) continue
    const level = { path, layers: below.layers, isReplaced: parent.isReplaced || isOpaque(fd) }
    around.push(level)
    if (!level.isReplaced) continue
    await lower.enter(level)
    for await (const name of lower.names())
      if (lstatSync(within(fd, name), { throwIfNoEntry: false }) === undefined) changes.add(`${path}/${name}`, DELETED)
  }
  return changes.sorted()
}

function kindOf(stats: Stats, below: Stats | undefined): 0 | 1 | 2 | undefined {
  if (isWhiteout(stats)) return below === undefined ? undefined : DELETED
  if (below === undefined) return ADDED
  const untouched =
    stats.isDirectory() && below.isDirectory() && stats.mode === below.mode && stats.mtimeMs === below.mtimeMs
  return untouched ? undefined : MODIFIED
}

/** Returns the size of all files in a directory in bytes. A file with several hard links counts once. */
export async function treeSize(root: string): Promise<number> {
  const seen = new Set<number>()
  let total = 0
  await walk(root, (_path, stats) => {
    if (stats.isDirectory() || isWhiteout(stats)) return
    if (stats.nlink > 1) {
      if (seen.has(stats.ino)) return
      if (seen.size < MAX_LINKED_FILES) seen.add(stats.ino)
    }
    total += stats.size
  })
  return total
}
