/**
 * Implements `docker cp`: copies files to and from a container, which is not trusted.
 *
 * The kernel resolves all paths below the container's root (openat2), including those of an uploaded archive. So no
 * symbolic link leads out of the container, even if it is created during the copy.
 */
import { closeSync, constants, fstatSync, type Stats } from 'node:fs'
import { posix } from 'node:path'
import type { Readable } from 'node:stream'
import {
  invalidArgument,
  messageOf,
  notFound,
  permissionDenied,
  resourceExhausted,
  systemErrorCode,
} from '../../base/errors.ts'
import { entryTar, extractInto } from '../../runtime/snapshot/index.ts'
import { resolveUser } from '../../runtime/spec/index.ts'
import {
  OPEN_FOLDER,
  OPEN_PATH,
  openInRoot,
  readLink,
  statInRoot,
  toBytes,
  type Owner,
} from '../../runtime/tree/index.ts'
import type { Container } from '../container.ts'
import { remappingOf, type EngineContext } from '../context.ts'
import type { PathStat } from '../contract.ts'
import { openView, pathInContainer, type FilesView } from './files-view.ts'
import { accountsOf } from './running-root.ts'

const O_NOFOLLOW = constants.O_NOFOLLOW

export interface PutOptions {
  readonly noOverwriteDirNonDir: boolean
  readonly copyUidGid: boolean
}

/** A container, and the name or id by which the client has asked for it. */
interface Named {
  readonly container: Container
  readonly reference: string
}

function missing(path: string, reference: string, cause: unknown): never {
  const code = systemErrorCode(cause)
  if (code !== 'ENOENT' && code !== 'ENOTDIR' && code !== 'ELOOP') throw cause
  throw notFound('no-such-path', `Could not find the file ${path} in container ${reference}`, { cause })
}

/** Returns whether a link at the end of the path is followed. It is for `/a/b/` and `/a/b/.`, but not for `/a/b`. */
function follows(path: string): boolean {
  return path.endsWith('/') || path.endsWith('/.') || path === '.'
}

function openAsked(seen: FilesView, asked: string, reference: string): number {
  try {
    return openInRoot(seen.rootFd, seen.path, follows(asked) ? OPEN_FOLDER : OPEN_PATH | O_NOFOLLOW)
  } catch (cause) {
    if (follows(asked) && systemErrorCode(cause) === 'ENOTDIR')
      throw invalidArgument('not-a-folder', `${asked}: not a directory`, { cause })
    return missing(asked, reference, cause)
  }
}

/**
 * Returns the path to which a link finally leads in the container. If that does not exist, returns the text of the
 * link.
 */
function targetOf(seen: FilesView, link: number): string {
  let fd: number
  try {
    fd = openInRoot(seen.rootFd, seen.path, OPEN_PATH)
  } catch {
    return readLink(link).toString()
  }
  try {
    return pathInContainer(seen, fd)
  } finally {
    closeSync(fd)
  }
}

export async function statArchive(
  context: EngineContext,
  { container, reference }: Named,
  path: string,
): Promise<PathStat> {
  const seen = await openView(context, container, path)
  try {
    const fd = openAsked(seen, path, reference)
    try {
      return statOf(seen, path, fd)
    } finally {
      closeSync(fd)
    }
  } finally {
    seen.release()
  }
}

function statOf(seen: FilesView, path: string, fd: number): PathStat {
  const facts = fstatSync(fd)
  return {
    name: posix.basename(posix.join('/', path)) || '/',
    size: facts.size,
    mode: goMode(facts),
    mtime: facts.mtime.toISOString(),
    linkTarget: facts.isSymbolicLink() ? targetOf(seen, fd) : '',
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

export async function getArchive(
  context: EngineContext,
  { container, reference }: Named,
  path: string,
): Promise<{ readonly stat: PathStat; readonly archive: Readable }> {
  const seen = await openView(context, container, path)
  let fd: number | undefined
  try {
    // The client decides by `stat` how it unpacks the archive, so both must describe the same file.
    fd = openAsked(seen, path, reference)
    const stat = statOf(seen, path, fd)
    const skipped = kernelDevices(seen)
    context.events.container(container, 'archive-path')
    const archive = entryTar(fd, toBytes(nameInArchive(path)), {
      owner: remappingOf(context, container)?.ownerInside,
      enters: ({ dev }) => !skipped.includes(dev),
    })
    return { stat, archive: archive.once('close', () => seen.release()) }
  } catch (error) {
    if (fd !== undefined) closeSync(fd)
    seen.release()
    throw error
  }
}

/** Returns the name that Docker's clients expect: `b` for `/a/b/`, `.` for `/a/b/.`, and none for `/`. */
function nameInArchive(path: string): string {
  return posix.basename(path) === '.' ? '.' : posix.basename(posix.join('/', path))
}

/** Returns the device numbers of the kernel's filesystems in a running container. Their folders are copied empty. */
function kernelDevices({ rootFd }: FilesView): readonly number[] {
  const own = fstatSync(rootFd).dev
  return ['/proc', '/sys', '/dev'].flatMap((path) => statInRoot(rootFd, path)?.dev ?? []).filter((dev) => dev !== own)
}

export async function putArchive(
  context: EngineContext,
  { container, reference }: Named,
  path: string,
  archive: Readable,
  options: PutOptions,
  signal?: AbortSignal,
): Promise<void> {
  const seen = await openView(context, container, path)
  try {
    if (!seen.writable) throw permissionDenied('read-only', 'container rootfs is marked read-only')
    closeSync(openTarget(seen, path, reference))
    await extractInto(archive, seen.rootFd, toBytes(seen.path), {
      noOverwriteDirNonDir: options.noOverwriteDirNonDir,
      owner: ownerMapping(context, container, options),
      signal,
    })
  } catch (error) {
    throw systemErrorCode(error) === 'ENOSPC'
      ? resourceExhausted('no-space', `${messageOf(error)}: no space left on device`, { cause: error })
      : error
  } finally {
    seen.release()
  }
  context.events.container(container, 'extract-to-dir')
}

/** Returns a function that maps an owner in the archive to the owner on the host. */
function ownerMapping(
  context: EngineContext,
  container: Container,
  { copyUidGid }: PutOptions,
): (owner: Owner) => Owner {
  const forAll = copyUidGid ? ownerOf(container) : undefined
  const remapping = remappingOf(context, container)
  return (source) => {
    const owner = forAll ?? source
    return remapping?.owner(owner) ?? owner
  }
}

function openTarget(seen: FilesView, path: string, reference: string): number {
  try {
    return openInRoot(seen.rootFd, seen.path, constants.O_RDONLY | constants.O_DIRECTORY)
  } catch (cause) {
    if (systemErrorCode(cause) === 'ENOTDIR')
      throw invalidArgument('not-a-folder', 'extraction point is not a directory', { cause })
    return missing(path, reference, cause)
  }
}

function ownerOf(container: Container): Owner | undefined {
  if (container.facts.config.User === '' || !container.running) return undefined
  return resolveUser(container.facts.config.User, [], accountsOf(container))
}
