/** Tells whether a path of the host holds any data. */
import { closeSync, fstatSync, opendirSync, openSync, statSync } from 'node:fs'
import { PLACEHOLDER_FILES } from '../../shared/api-types/releases.ts'
import { systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { OPEN_DIRECTORY, OPEN_PATH, openInRoot } from '../tree/index.ts'

/** A tree with more directories counts as data. */
const MAX_EMPTY_DIRECTORIES = 32

/** Returns true for a directory with an entry other than a placeholder, and for a file that is not empty. */
export function hasFiles(path: string): boolean {
  try {
    const stats = statSync(path)
    if (!stats.isDirectory()) return stats.size > 0
    using directory = opendirSync(path)
    for (let entry = directory.readSync(); entry !== null; entry = directory.readSync())
      if (!PLACEHOLDER_FILES.includes(entry.name)) return true
    return false
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(systemErrorCode(error) ?? '')) return false
    throw error
  }
}

/**
 * As `hasFiles`, for a path whose links a container may have written. They cannot lead out of the root. Empty
 * directories do not count, because each mount below the path leaves one.
 */
export function hasFilesInRoot({ root, path }: { readonly root: string; readonly path: string }): boolean {
  using opened = new DisposableStack()
  const rootFd = unlessErrno(['ENOENT', 'ENOTDIR'], () => opened.adopt(openSync(root, OPEN_DIRECTORY), closeSync))
  if (rootFd === undefined) return path === '' && hasFiles(root)
  const paths = [path]
  // The list grows during the loop.
  for (const each of paths) {
    const fd = unlessErrno(['ENOENT', 'ENOTDIR'], () => opened.adopt(openInRoot(rootFd, each, OPEN_PATH), closeSync))
    // A listed directory that cannot be opened has just changed, or its name is not UTF-8.
    if (fd === undefined) return each !== path
    if (!fstatSync(fd).isDirectory()) return hasFiles(`/proc/self/fd/${fd}`)
    using directory = opendirSync(`/proc/self/fd/${fd}`)
    for (let entry = directory.readSync(); entry !== null; entry = directory.readSync()) {
      if (PLACEHOLDER_FILES.includes(entry.name)) continue
      if (!entry.isDirectory() || paths.length > MAX_EMPTY_DIRECTORIES) return true
      paths.push(`${each}/${entry.name}`)
    }
  }
  return false
}
