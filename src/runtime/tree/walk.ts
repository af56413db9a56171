/**
 * Visits the entries of a tree that a container may change at any time.
 *
 * Each entry is opened by one name from its open parent, and no link is followed. A directory that is exchanged for a
 * link meanwhile is therefore seen either as the directory or as the link, never as the link's target.
 */
import { closeSync, constants, fstatSync, opendirSync, openSync, type Dir, type Stats } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { ENTRIES_PER_BATCH, toText, within } from './names.ts'
import { OPEN_PATH, PATH_MAX } from './syscalls.ts'
import { sealTree } from './sealed.ts'

export interface TreeEntry {
  /** Path as a byte string. */
  readonly path: string
  /** Descriptor (OPEN_PATH) that is valid until the next entry is requested. */
  readonly fd: number
  readonly stats: Stats
}

/**
 * Maximum number of names in memory, in all open directories together: at most 40 MB. A container can create any
 * number.
 */
const MAX_NAMES = 131_072
/** After reading this many names, other work can run. */
const NAMES_PER_BATCH = 1_024

interface OpenDirectory {
  readonly fd: number
  readonly prefix: string
  /** Names that are read but not visited yet, the next one last. */
  readonly names: string[]
  /** Undefined when all names are read. */
  unread: Dir | undefined
}

/**
 * Yields everything below an open directory, sorted by name. The content of a directory directly follows the directory.
 * Directories whose path is longer than PATH_MAX are not entered, which limits the number of open descriptors. A
 * directory with more names than fit into memory is sorted in several parts.
 *
 * @param prefix start of all paths
 * @param enters decides whether the content of a directory is visited
 */
export async function* entriesBelow(
  root: number,
  prefix = '',
  enters: (directory: Stats, path: string) => boolean = () => true,
): AsyncGenerator<TreeEntry> {
  const directories: OpenDirectory[] = [enter(root, prefix)]
  try {
    for (
      let directory = directories[0], count = 1;
      directory !== undefined;
      directory = directories.at(-1), count += 1
    ) {
      if (count % ENTRIES_PER_BATCH === 0) await setImmediate()
      if (directory.names.length === 0 && directory.unread) await readNames(directory, directories)
      const name = directory.names.pop()
      if (name === undefined) {
        directories.pop()
        if (directory.fd !== root) closeSync(directory.fd)
        continue
      }
      const fd = openEntry(directory.fd, name)
      if (fd === undefined) continue
      try {
        const path = directory.prefix + name
        const stats = fstatSync(fd)
        yield { path, fd, stats }
        if (stats.isDirectory() && path.length <= PATH_MAX && enters(stats, path))
          directories.push(enter(fd, `${path}/`))
      } finally {
        if (directories.at(-1)?.fd !== fd) closeSync(fd)
      }
    }
  } finally {
    for (const { unread } of directories) unread?.closeSync()
    for (const { fd } of directories.slice(1)) closeSync(fd)
  }
}

/**
 * Visits everything below a directory, in the order of `entriesBelow`. The paths are text and start with a slash.
 * Never open them: a name that is not UTF-8 becomes the name of another entry, which may be a link.
 *
 * @param root a path that only the host can change
 */
export async function walk(root: string, visit: (path: string, stats: Stats, entry: TreeEntry) => void): Promise<void> {
  using tree = sealTree(root, 'read')
  for await (const entry of entriesBelow(tree.fd, '/')) visit(toText(entry.path), entry.stats, entry)
}

/** Opens an entry of a directory (OPEN_PATH) without following a link. Returns undefined when there is none. */
export function openEntry(directory: number, name: string): number | undefined {
  return unlessErrno(['ENOENT'], () => openSync(within(directory, name), OPEN_PATH | constants.O_NOFOLLOW))
}

function enter(fd: number, prefix: string): OpenDirectory {
  try {
    return { fd, prefix, names: [], unread: opendirSync(`/proc/self/fd/${fd}`, { encoding: 'latin1' }) }
  } catch (error) {
    // The directory was deleted after it was opened.
    if (systemErrorCode(error) === 'ENOENT') return { fd, prefix, names: [], unread: undefined }
    throw error
  }
}

/** Reads the next names of a directory, as many as the other open directories leave room for. */
async function readNames(directory: OpenDirectory, directories: readonly OpenDirectory[]): Promise<void> {
  const held = directories.reduce((sum, { names }) => sum + names.length, 0)
  const room = Math.max(ENTRIES_PER_BATCH, MAX_NAMES - held)
  while (directory.unread && directory.names.length < room) {
    const entry = directory.unread.readSync()
    if (entry === null) {
      directory.unread.closeSync()
      directory.unread = undefined
    } else if (directory.names.push(entry.name) % NAMES_PER_BATCH === 0) await setImmediate()
  }
  directory.names.sort().reverse()
}
