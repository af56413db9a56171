/**
 * Implements `docker cp`: copies files to and from a container, which is not trusted.
 *
 * The kernel resolves all paths below the container's root (openat2), including the paths in an uploaded archive. So no
 * symbolic link leads out of the container, even if it is created during the copy.
 */
import { closeSync, constants, fstatSync, openSync, readlinkSync, type Stats } from 'node:fs'
import { posix } from 'node:path'
import type { Readable } from 'node:stream'
import {
  EssaimError,
  invalidArgument,
  messageOf,
  notFound,
  resourceExhausted,
  systemErrorCode,
} from '../../shared/base/errors.ts'
import { entryTar } from '../layers/archive.ts'
import { extractInto } from '../layers/extract-into.ts'
import { OPEN_DIRECTORY, OPEN_PATH, readLink, statInRoot, toBytes, type Owner } from '../tree/index.ts'
import { ownerInside, ownerOnHost, type IdRanges } from '../userns/subordinate-ids.ts'
import type { JobParts } from './contract.ts'
import { GuardedLinks, type LinkRules } from './guarded-links.ts'

const O_NOFOLLOW = constants.O_NOFOLLOW

interface Place {
  /** The path below the job's directory. */
  readonly path: string
}

interface OpenView extends Place, Disposable {
  readonly rootFd: number
  readonly links: GuardedLinks
}

export interface PathStat {
  readonly name: string
  readonly size: number
  readonly mode: number
  readonly mtime: string
  readonly linkTarget: string
}

export interface CopyRequest {
  readonly view: Place
  /** The path and the container, as the client has named them. */
  readonly path: string
  readonly reference: string
  /** The container's ids, as the helper sees them. Undefined if it has no user namespace. */
  readonly ids: IdRanges | undefined
  readonly linkRules: LinkRules | undefined
}

type ReadRequest = CopyRequest & { readonly source: string }

function open(root: string, { view, linkRules, ids }: CopyRequest): OpenView {
  const rootFd = openSync(root, OPEN_DIRECTORY)
  return { ...view, rootFd, links: new GuardedLinks(rootFd, linkRules, ids), [Symbol.dispose]: () => closeSync(rootFd) }
}

function throwMissing(path: string, reference: string, cause: unknown): never {
  const code = systemErrorCode(cause)
  if (code !== 'ENOENT' && code !== 'ENOTDIR' && code !== 'ELOOP') throw cause
  throw notFound('no-such-path', `Could not find the file ${path} in container ${reference}`, { cause })
}

/** Returns whether a link at the end of the path is followed: true for `/a/b/` and `/a/b/.`, false for `/a/b`. */
function followsLink(path: string): boolean {
  return path.endsWith('/') || path.endsWith('/.') || path === '.'
}

function openAsked(opened: OpenView, asked: string, reference: string): number {
  try {
    return opened.links.open(toBytes(opened.path), followsLink(asked) ? OPEN_DIRECTORY : OPEN_PATH | O_NOFOLLOW)
  } catch (cause) {
    if (followsLink(asked) && systemErrorCode(cause) === 'ENOTDIR')
      throw invalidArgument('not-a-folder', `${asked}: not a directory`, { cause })
    return throwMissing(asked, reference, cause)
  }
}

/**
 * Returns the path to which a link finally leads in the container. If that does not exist, returns the text of the
 * link.
 */
function targetOf(opened: OpenView, link: number): string {
  let fd: number
  try {
    fd = opened.links.open(toBytes(opened.path), OPEN_PATH)
  } catch (error) {
    if (error instanceof EssaimError) throw error
    opened.links.checkDangling(toBytes(opened.path), fstatSync(link))
    return readLink(link).toString()
  }
  try {
    return pathInContainer(opened, fd)
  } finally {
    closeSync(fd)
  }
}

/** Returns '' for a link that must not be followed. The link itself can still be copied. */
function allowedTargetOf(opened: OpenView, link: number): string {
  try {
    return targetOf(opened, link)
  } catch (error) {
    if (error instanceof EssaimError) return ''
    throw error
  }
}

/** Returns the path of an open file in the container, for messages. The file may be moved at any time. */
function pathInContainer({ rootFd }: OpenView, fd: number): string {
  const [root, path] = [rootFd, fd].map((each) => readlinkSync(`/proc/self/fd/${each}`)) as [string, string]
  return posix.join('/', posix.relative(root, path))
}

/**
 * Describes a path. Clients follow `linkTarget` themselves, so a link that `GuardedLinks` refuses is an error.
 *
 * @throws not-found `no-such-path`; invalid-argument `not-a-folder`
 */
export function statArchive(request: ReadRequest): PathStat {
  using opened = open(request.source, request)
  const fd = openAsked(opened, request.path, request.reference)
  try {
    return readStat(request.path, fd, () => targetOf(opened, fd))
  } finally {
    closeSync(fd)
  }
}

function readStat(path: string, fd: number, linkTarget: () => string): PathStat {
  const facts = fstatSync(fd)
  return {
    name: posix.basename(posix.join('/', path)) || '/',
    size: facts.size,
    mode: goMode(facts),
    mtime: facts.mtime.toISOString(),
    linkTarget: facts.isSymbolicLink() ? linkTarget() : '',
  }
}

/** Returns permission bits and file type as Go's mode bits, which clients expect. */
function goMode(facts: Stats): number {
  const kinds: readonly (readonly [boolean, number])[] = [
    [facts.isDirectory(), 31],
    [facts.isSymbolicLink(), 27],
    [facts.isCharacterDevice() || facts.isBlockDevice(), 26],
    [facts.isFIFO(), 25],
    [facts.isSocket(), 24],
    [(facts.mode & 0o4000) !== 0, 23],
    [(facts.mode & 0o2000) !== 0, 22],
    [facts.isCharacterDevice(), 21],
    [(facts.mode & 0o1000) !== 0, 20],
  ]
  return kinds.reduce((mode, [holds, bit]) => (holds ? mode + 2 ** bit : mode), facts.mode & 0o777)
}

/** @throws not-found `no-such-path`; invalid-argument `not-a-folder` */
export function getArchive(request: ReadRequest): {
  readonly stat: PathStat
  readonly archive: Readable
} {
  const { path, reference, ids } = request
  using opened = open(request.source, request)
  // The client decides by `stat` how it unpacks the archive, so both must describe the same file.
  const fd = openAsked(opened, path, reference)
  try {
    const stat = readStat(path, fd, () => allowedTargetOf(opened, fd))
    const skipped = kernelDevices(opened)
    const archive = entryTar(fd, toBytes(nameInArchive(path)), {
      owner: ids && ((owner) => ownerInside(owner, ids)),
      enters: ({ dev }) => !skipped.includes(dev),
    })
    return { stat, archive }
  } catch (error) {
    closeSync(fd)
    throw error
  }
}

/** Returns the name that Docker's clients expect: `b` for `/a/b/`, `.` for `/a/b/.`, and none for `/`. */
function nameInArchive(path: string): string {
  return posix.basename(path) === '.' ? '.' : posix.basename(posix.join('/', path))
}

/**
 * Returns the device numbers of the kernel's filesystems in a running container. Their directories are copied empty.
 */
function kernelDevices({ rootFd }: OpenView): readonly number[] {
  const own = fstatSync(rootFd).dev
  return ['/proc', '/sys', '/dev'].flatMap((path) => statInRoot(rootFd, path)?.dev ?? []).filter((dev) => dev !== own)
}

export interface PutRequest extends CopyRequest {
  readonly noOverwriteDirNonDir: boolean
  /** See `ExtractIntoOptions`. */
  readonly keepsOwners: boolean
  /** Owner of all new files, as the container sees it. By default, the owners in the archive apply. */
  readonly owner: Owner | undefined
}

/**
 * @throws not-found `no-such-path`
 * @throws invalid-argument `not-a-folder`, `device-refused`, `id-not-mapped` if the target cannot hold the files
 * @throws resource-exhausted `no-space`
 */
export async function putArchive(
  request: PutRequest & { readonly target: string },
  { upload, makeNode }: JobParts,
): Promise<void> {
  const { path, reference, ids, owner, noOverwriteDirNonDir, keepsOwners } = request
  using opened = open(request.target, request)
  try {
    closeSync(openTarget(opened, path, reference))
    await extractInto(upload, (directory) => opened.links.open(directory, OPEN_DIRECTORY), toBytes(opened.path), {
      noOverwriteDirNonDir,
      keepsOwners,
      makeNode,
      owner: (source) => (ids ? ownerOnHost(fitOwner(owner ?? source, ids), ids) : (owner ?? source)),
    })
  } catch (error) {
    if (
      error instanceof Error &&
      'syscall' in error &&
      error.syscall === 'mknod' &&
      systemErrorCode(error) !== 'ENOSPC'
    )
      throw invalidArgument('device-refused', `cannot copy a device file to ${path}: the kernel refuses it there`, {
        cause: error,
        hint: 'leave the device out',
      })
    // That happens in a directory whose owner has no id there, and to the host's root in a tmpfs of the namespace.
    if (ids && systemErrorCode(error) === 'EOVERFLOW')
      throw invalidArgument(
        'id-not-mapped',
        `cannot copy to ${path}: it is in a tmpfs of a user namespace, or its owner has no id there`,
        {
          cause: error,
          hint: 'copy to another directory, or send the file with "docker exec -i"',
        },
      )
    throw systemErrorCode(error) === 'ENOSPC'
      ? resourceExhausted('no-space', `${messageOf(error)}: no space left on device`, { cause: error })
      : error
  }
}

/**
 * Clients send their own ids, which are very large in a company's directory. Root replaces an id beyond the namespace.
 */
function fitOwner({ uid, gid }: Owner, { uids, gids }: IdRanges): Owner {
  return { uid: uid < uids.count ? uid : 0, gid: gid < gids.count ? gid : 0 }
}

function openTarget(opened: OpenView, path: string, reference: string): number {
  try {
    return opened.links.open(toBytes(opened.path), constants.O_RDONLY | constants.O_DIRECTORY)
  } catch (cause) {
    if (systemErrorCode(cause) === 'ENOTDIR')
      throw invalidArgument('not-a-folder', 'extraction point is not a directory', { cause })
    return throwMissing(path, reference, cause)
  }
}
