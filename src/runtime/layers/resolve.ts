/**
 * Resolves paths below a root that no other process changes. Use `openInRoot` for a root that a hostile process may
 * change.
 */
import { isUtf8 } from 'node:buffer'
import { closeSync, readlinkSync } from 'node:fs'
import { join, relative } from 'node:path'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { OPEN_PATH, openInRoot, withRoot } from '../tree/index.ts'

const LEADS_NOWHERE = ['ENOENT', 'ENOTDIR', 'ELOOP', 'ENAMETOOLONG']

/**
 * Resolves `path` as a process with the root directory `root` would. Absolute links and `..` stay inside.
 *
 * @returns a path without links; undefined when the path does not exist. Also undefined when the result is not UTF-8:
 * as text, it would name another file, which may be a link.
 */
export function resolveWithin(root: string, path: string): string | undefined {
  if (path.includes('\0')) return undefined
  return withRoot(root, (rootFd) => {
    let fd: number | undefined
    try {
      fd = openInRoot(rootFd, path, OPEN_PATH)
      const found = pathOf(fd)
      return isUtf8(found) ? join(root, relative(pathOf(rootFd).toString(), found.toString())) : undefined
    } catch (error) {
      if (LEADS_NOWHERE.includes(systemErrorCode(error) ?? '')) return undefined
      throw error
    } finally {
      if (fd !== undefined) closeSync(fd)
    }
  })
}

const pathOf = (fd: number): Buffer => readlinkSync(`/proc/self/fd/${fd}`, 'buffer')
