/**
 * Determines what a container has changed in its root filesystem, by comparing its writable folder with the layers
 * below.
 */
import { closeSync, fstatSync, lstatSync, openSync, readdirSync, type Stats } from 'node:fs'
import { dirname, join } from 'node:path'
import { resourceExhausted } from '../../base/errors.ts'
import type { FilesystemChange } from '../../engine-api/containers.ts'
import { attributeNames, getAttribute, OPEN_FOLDER, openEntry, toBytes, walk, within } from '../tree/index.ts'
import { OPAQUE } from './linux/syscalls.ts'

const MODIFIED = 0
const ADDED = 1
const DELETED = 2
/** The list is built in memory. Some 400,000 usual paths fit, and a longer list is refused. */
const MAX_LIST_BYTES = 32 << 20
const ENTRY_BYTES = 20
/** Beyond this number of files with several hard links, each further link counts as a file. */
const MAX_LINKED_FILES = 1_000_000

/** Returns whether a file is overlayfs' mark for a deleted file. */
export function isWhiteout(stats: Stats): boolean {
  return stats.isCharacterDevice() && stats.rdev === 0
}

/** Returns whether an open folder hides what lower layers have in it. */
export function isOpaque(folder: number): boolean {
  // Listing the names is cheaper, and most folders have no attributes.
  return attributeNames(folder).includes(OPAQUE) && getAttribute(folder, OPAQUE) === 'y'
}

/**
 * Returns the entry that the lower folders (topmost first) show at `path`. A whiteout, a file in place of a folder, or
 * an opaque folder hides the entries further down.
 */
function lowerEntry(lowerDirs: readonly string[], path: string): Stats | undefined {
  const parts = path.split('/').filter((part) => part !== '')
  for (const lower of lowerDirs) {
    const found = lookIn(lower, parts)
    if (found !== 'go-on') return found
  }
  return undefined
}

/**
 * Looks for a path in one layer. Returns `go-on` when the next layer decides. It goes from folder to folder by
 * descriptors, because resolving the whole path for each part takes seconds in a deep tree.
 */
function lookIn(lower: string, parts: readonly string[]): Stats | undefined | 'go-on' {
  let here = openSync(lower, OPEN_FOLDER)
  try {
    let hidesRest = false
    for (const [index, part] of parts.entries()) {
      const inner = openEntry(here, toBytes(part))
      if (inner === undefined) return hidesRest ? undefined : 'go-on'
      closeSync(here)
      here = inner
      const stats = fstatSync(here)
      if (isWhiteout(stats)) return undefined
      if (index === parts.length - 1) return stats
      if (!stats.isDirectory()) return undefined
      hidesRest ||= isOpaque(here)
    }
    return 'go-on'
  } finally {
    closeSync(here)
  }
}

/** Returns the names that the lower folders show in a folder. */
function lowerNames(lowerDirs: readonly string[], path: string): readonly string[] {
  const folders = lowerDirs.filter((lower) => lowerEntry([lower], path)?.isDirectory() === true)
  const names = new Set(folders.flatMap((lower) => readdirSync(join(lower, path))))
  return [...names].filter((name) => lowerEntry(lowerDirs, `${path}/${name}`) !== undefined)
}

/**
 * Returns the changes, sorted by path. As in Docker, the parent folders of a change count as modified.
 *
 * @throws resource-exhausted `too-many-changes`
 */
export async function readChanges(
  upperDir: string,
  lowerDirs: readonly string[],
): Promise<readonly FilesystemChange[]> {
  const kinds = new Map<string, 0 | 1 | 2>()
  /** Folders that replaced a lower folder, and the folders in them. */
  const replaced = new Set<string>()
  let bytes = 0
  await walk(upperDir, (path, stats, { fd }) => {
    bytes += path.length + ENTRY_BYTES
    if (bytes > MAX_LIST_BYTES)
      throw resourceExhausted(
        'too-many-changes',
        `the list of changed files is longer than ${MAX_LIST_BYTES >> 20} MiB`,
      )
    const kind = kindOf(path, stats, lowerDirs)
    if (stats.isDirectory() && (replaced.has(dirname(path)) || isOpaque(fd))) {
      replaced.add(path)
      for (const name of lowerNames(lowerDirs, path))
        if (lstatSync(within(fd, toBytes(name)), { throwIfNoEntry: false }) === undefined)
          kinds.set(`${path}/${name}`, DELETED)
    }
    if (kind === undefined) return
    kinds.set(path, kind)
    for (let parent = dirname(path); parent !== '/' && !kinds.has(parent); parent = dirname(parent))
      kinds.set(parent, MODIFIED)
  })
  return [...kinds].map(([Path, Kind]) => ({ Path, Kind })).sort((a, b) => (a.Path < b.Path ? -1 : 1))
}

function kindOf(path: string, stats: Stats, lowerDirs: readonly string[]): 0 | 1 | 2 | undefined {
  const below = lowerEntry(lowerDirs, path)
  if (isWhiteout(stats)) return below === undefined ? undefined : DELETED
  if (below === undefined) return ADDED
  const untouched =
    stats.isDirectory() && below.isDirectory() && stats.mode === below.mode && stats.mtimeMs === below.mtimeMs
  return untouched ? undefined : MODIFIED
}

/** Returns the size of all files in a folder in bytes. A file with several hard links counts once. */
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
