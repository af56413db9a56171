/**
 * Visits the entries of a tree that a container may change at any time.
 *
 * Each entry is opened by one name from its open parent, and no link is followed. A folder that is exchanged for a link
 * meanwhile is therefore seen either as the folder or as the link, never as the link's target.
 */
import { closeSync, constants, fstatSync, openSync, type Stats } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { setImmediate } from 'node:timers/promises'
import { systemErrorCode } from '../../base/errors.ts'
import { ENTRIES_AT_ONCE, toText, within } from './names.ts'
import { OPEN_FOLDER, OPEN_PATH, PATH_MAX } from './syscalls.ts'

export interface TreeEntry {
  /** Path as a byte string. */
  readonly path: string
  /** Descriptor (OPEN_PATH) that is valid until the next entry is requested. */
  readonly fd: number
  readonly stats: Stats
}

interface OpenFolder {
  readonly fd: number
  readonly prefix: string
  /** Names that are not visited yet, the next one last. */
  readonly names: string[]
}

/**
 * Yields everything below an open folder, sorted by name. The content of a folder directly follows the folder. Folders
 * whose path is longer than PATH_MAX are not entered, which limits the number of open descriptors.
 *
 * @param prefix start of all paths
 * @param enters decides whether the content of a folder is visited
 */
export async function* entriesBelow(
  root: number,
  prefix = '',
  enters: (folder: Stats) => boolean = () => true,
): AsyncGenerator<TreeEntry> {
  const folders: OpenFolder[] = [{ fd: root, prefix, names: await namesIn(root) }]
  try {
    for (let folder = folders[0], count = 1; folder !== undefined; folder = folders.at(-1), count += 1) {
      if (count % ENTRIES_AT_ONCE === 0) await setImmediate()
      const name = folder.names.pop()
      if (name === undefined) {
        folders.pop()
        if (folder.fd !== root) closeSync(folder.fd)
        continue
      }
      const fd = openEntry(folder.fd, name)
      if (fd === undefined) continue
      try {
        const [path, stats] = [folder.prefix + name, fstatSync(fd)]
        yield { path, fd, stats }
        if (stats.isDirectory() && path.length <= PATH_MAX && enters(stats))
          folders.push({ fd, prefix: `${path}/`, names: await namesIn(fd) })
      } finally {
        if (folders.at(-1)?.fd !== fd) closeSync(fd)
      }
    }
  } finally {
    for (const { fd } of folders.slice(1)) closeSync(fd)
  }
}

/**
 * Visits everything below a folder, in the order of `entriesBelow`. The paths are text and start with a slash.
 * Never open them: a name that is not UTF-8 becomes the name of another entry, which may be a link.
 *
 * @param root a path that only the host can change
 */
export async function walk(root: string, visit: (path: string, stats: Stats, entry: TreeEntry) => void): Promise<void> {
  const rootFd = openSync(root, OPEN_FOLDER)
  try {
    for await (const entry of entriesBelow(rootFd, '/')) visit(toText(entry.path), entry.stats, entry)
  } finally {
    closeSync(rootFd)
  }
}

/** Opens an entry of a folder itself, also if it is a link. Returns undefined when there is none. */
export function openEntry(folder: number, name: string): number | undefined {
  try {
    return openSync(within(folder, name), OPEN_PATH | constants.O_NOFOLLOW)
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    throw error
  }
}

async function namesIn(folder: number): Promise<string[]> {
  try {
    return (await readdir(`/proc/self/fd/${folder}`, 'latin1')).sort().reverse()
  } catch (error) {
    // The folder was deleted after it was opened.
    if (systemErrorCode(error) === 'ENOENT') return []
    throw error
  }
}
