/** Finds the links on a path. The kernel follows them without telling which ones there were. */
import { closeSync, constants, fstatSync, type Stats } from 'node:fs'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { invalidArgument, systemErrorCode } from '../../shared/base/errors.ts'
import { readIdentity } from './attributes.ts'
import { toBytes, toText } from './names.ts'
import { OPEN_PATH, openInRoot, readLink, RESOLVE_NO_SYMLINKS } from './syscalls.ts'

/** Maximum number of names on a path and in its links. Each is opened from the root. */
const MAX_STEPS = 512

export interface Step {
  /** Path from the root without links, as a byte string. */
  readonly path: string
  readonly stats: Stats
  readonly identity: string
}

export interface Trail {
  readonly links: readonly Stats[]
  /** The root, the directories below it, and last the place to which the path leads. */
  readonly way: readonly Step[]
  /** The names after the end of the way, if the path does not exist. */
  readonly missing: readonly string[]
}

/**
 * Follows a path like `openInRoot`, as far as it exists. The tree may change meanwhile, so compare the end of the way
 * with the file that you have opened.
 *
 * @param path a byte string
 * @throws invalid-argument `too-many-links`; the system's error
 */
export function followLinks(rootFd: number, path: string, followsLast: boolean): Trail {
  const links: Stats[] = []
  const way: Step[] = [{ path: '', stats: fstatSync(rootFd), identity: readIdentity(rootFd) }]
  const names = splitNames(path)
  for (let name = names.shift(), steps = 0; name !== undefined; name = names.shift(), steps += 1) {
    if (steps === MAX_STEPS) throw invalidArgument('too-many-links', 'the links on the path are too long to be checked')
    if (name === '..') {
      if (way.length > 1) way.pop()
      continue
    }
    const found = lookAt(rootFd, `${way.at(-1)?.path ?? ''}/${name}`)
    if (found === undefined) return { links, way, missing: [name, ...names] }
    if (found.target === undefined || (names.length === 0 && !followsLast)) way.push(found)
    else {
      links.push(found.stats)
      names.unshift(...splitNames(found.target))
      if (found.target.startsWith('/')) way.length = 1
    }
  }
  return { links, way, missing: [] }
}

/**
 * Returns the absolute path inside the root to which a path leads, even if its end or the target of a link is missing.
 *
 * @throws invalid-argument `too-many-links`; the system's error
 */
export function resolveInRoot(rootFd: number, path: string): string {
  const { way, missing } = followLinks(rootFd, toBytes(path), true)
  return toText(resolvePath(way.at(-1)?.path ?? '', missing.join('/')))
}

const splitNames = (path: string): string[] => path.split('/').filter((name) => name !== '' && name !== '.')

function lookAt(rootFd: number, path: string): (Step & { readonly target: string | undefined }) | undefined {
  let fd: number
  try {
    fd = openInRoot(rootFd, Buffer.from(path, 'latin1'), OPEN_PATH | constants.O_NOFOLLOW, RESOLVE_NO_SYMLINKS)
  } catch (error) {
    if (['ENOENT', 'ENOTDIR', 'ELOOP'].includes(systemErrorCode(error) ?? '')) return undefined
    throw error
  }
  try {
    const stats = fstatSync(fd)
    const target = stats.isSymbolicLink() ? readLink(fd).toString('latin1') : undefined
    return { path, stats, target, identity: readIdentity(fd) }
  } finally {
    closeSync(fd)
  }
}
