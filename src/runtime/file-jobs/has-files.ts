/** Tells whether a path of the host holds any data. */
import { closeSync, opendirSync, openSync, statSync } from 'node:fs'
import { PLACEHOLDER_FILES } from '../../shared/api-types/releases.ts'
import { systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import { OPEN_DIRECTORY, OPEN_PATH, openInRoot } from '../tree/index.ts'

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

/** As `hasFiles`, for a path whose links a container may have written. They cannot lead out of the root. */
export function hasFilesInRoot({ root, path }: { readonly root: string; readonly path: string }): boolean {
  if (path === '') return hasFiles(root)
  using opened = new DisposableStack()
  const fd = unlessErrno(['ENOENT', 'ENOTDIR'], () => {
    const rootFd = opened.adopt(openSync(root, OPEN_DIRECTORY), closeSync)
    return opened.adopt(openInRoot(rootFd, path, OPEN_PATH), closeSync)
  })
  return fd !== undefined && hasFiles(`/proc/self/fd/${fd}`)
}
