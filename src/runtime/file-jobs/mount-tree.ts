/**
 * Puts the files of a stopped container together, as its next start would. The result is a tree of mounts that is
 * attached nowhere, so it ends with its last descriptor.
 */
import { closeSync, constants, fstatSync, mkdirSync, openSync, statSync } from 'node:fs'
import { conflict, messageOf, systemErrorCode, unlessErrno } from '../../shared/base/errors.ts'
import {
  followLinks,
  isEmptyDirectory,
  ON_PATH,
  OPEN_DIRECTORY,
  OPEN_PATH,
  openInRoot,
  RESOLVE_NO_SYMLINKS,
  toBytes,
  within,
  type Owner,
  type TreeAccess,
} from '../tree/index.ts'
import { attachMount, cloneMount, makeMountReadOnly } from '../userns/kernel.ts'
import { inTemporaryMountNamespace } from '../userns/mount-namespace.ts'

export interface TreeMount {
  /** A directory or file, by a path that only the host can change. */
  readonly source: string
  /** The path in the container. It may lead through the container's links. */
  readonly destination: string
  readonly isReadOnly: boolean
  /** Includes the mounts below the source. */
  readonly isRecursive: boolean
  readonly mayCreateMountPoint: boolean
}

export interface MountTree {
  /** Where the root file system is mounted on the host. */
  readonly rootfs: string
  readonly isRootfsReadOnly: boolean
  /** The host's ids of the container's root. Undefined if the container has no user namespace. */
  readonly remappedRoot: Owner | undefined
  readonly mounts: readonly TreeMount[]
}

interface ClonedMount extends TreeMount {
  readonly fd: number
  readonly isDirectory: boolean
}

const depthOf = ({ destination }: TreeMount): number => destination.split('/').filter(Boolean).length

/**
 * Opens the root file system with all mounts in it. No device can be opened there. Needs Linux 5.12.
 *
 * @returns a descriptor that the caller closes
 * @throws conflict `bad-mount-point`; the system's error
 */
export function openMountTree(tree: MountTree, access: TreeAccess): number {
  // If a source hangs, it should do so here, because the namespace holds a copy of each of the host's mounts.
  const mounts = tree.mounts
    .map((mount) => ({ ...mount, isDirectory: statSync(mount.source).isDirectory() }))
    .sort((left, right) => depthOf(left) - depthOf(right))
  // Before Linux 6.15, nothing can be mounted in a tree that is attached nowhere.
  return inTemporaryMountNamespace(() => {
    using opened = new DisposableStack()
    const rootFd = opened.adopt(openSync(tree.rootfs, OPEN_DIRECTORY), closeSync)
    // All sources are cloned first, because one of them may contain the root file system.
    const clones = mounts.map((mount) => {
      const { source, isReadOnly, isRecursive } = mount
      const fd = cloneMount(source, { isReadOnly, isRecursive, isInert: true })
      return { ...mount, fd: opened.adopt(fd, closeSync) }
    })
    for (const clone of clones) attach(rootFd, clone, tree.remappedRoot)
    if (tree.isRootfsReadOnly) makeMountReadOnly(rootFd)
    return cloneMount(tree.rootfs, { isRecursive: true, isInert: true, isReadOnly: access === 'read' })
  })
}

function attach(rootFd: number, mount: ClonedMount, remappedRoot: Owner | undefined): void {
  using opened = new DisposableStack()
  try {
    const point = openMountPoint(rootFd, mount, remappedRoot, opened)
    if (fstatSync(point).isDirectory() !== mount.isDirectory)
      throw badMountPoint(mount, `the container has ${mount.isDirectory ? 'a file' : 'a directory'} there`)
    attachMount(mount.fd, point)
  } catch (cause) {
    if (!['EROFS', 'ENOENT', 'ENOTDIR', 'ELOOP'].includes(systemErrorCode(cause) ?? '')) throw cause
    throw badMountPoint(mount, messageOf(cause))
  }
}

/**
 * Finds or creates a mount point. Another container may change a shared directory meanwhile, so each step starts at a
 * descriptor and follows no link.
 *
 * @returns a descriptor that `opened` closes
 */
function openMountPoint(
  rootFd: number,
  mount: ClonedMount,
  remappedRoot: Owner | undefined,
  opened: DisposableStack,
): number {
  const { links, way, missing } = followLinks(rootFd, toBytes(mount.destination), true)
  const existing = way.at(-1)?.path ?? ''
  let point = opened.adopt(openWithoutLinks(rootFd, existing, OPEN_PATH), closeSync)
  if (missing.length === 0) {
    if (existing === '') throw badMountPoint(mount, 'it leads to the root directory')
    return point
  }
  const parent = fstatSync(point)
  const isInRootfs = parent.dev === fstatSync(rootFd).dev
  // With a link, a container could make root create a file in any part of a host directory.
  const isRedirected = !isInRootfs && links.length > 0
  if (!mount.mayCreateMountPoint || isRedirected || missing.includes('..'))
    throw badMountPoint(mount, 'its mount point does not exist')
  // The host's root has no id in a user namespace, and the container's root must gain nothing in a host directory.
  const owner = remappedRoot && (isInRootfs ? remappedRoot : parent)
  for (const [index, name] of missing.entries()) {
    const isFile = !mount.isDirectory && index === missing.length - 1
    const create = isFile ? createFile : createDirectory
    unlessErrno(['EEXIST'], () => create(point, name, owner))
    point = opened.adopt(openWithoutLinks(point, name, OPEN_PATH), closeSync)
  }
  return point
}

/** @param path a byte string */
function openWithoutLinks(directory: number, path: string, flags: number): number {
  return openInRoot(directory, Buffer.from(path, 'latin1'), flags, RESOLVE_NO_SYMLINKS)
}

function createFile(parent: number, name: string, owner: Owner | undefined): void {
  using opened = new DisposableStack()
  const fd = opened.adopt(openSync(within(parent, name), constants.O_CREAT | constants.O_EXCL, 0o644), closeSync)
  if (owner) ON_PATH.chown(fd, owner.uid, owner.gid)
}

function createDirectory(parent: number, name: string, owner: Owner | undefined): void {
  mkdirSync(within(parent, name), 0o755)
  using opened = new DisposableStack()
  const fd = opened.adopt(openWithoutLinks(parent, name, OPEN_DIRECTORY), closeSync)
  // A container may have put another user's directory in its place.
  if (owner && isEmptyDirectory(fd)) ON_PATH.chown(fd, owner.uid, owner.gid)
}

function badMountPoint({ destination }: TreeMount, reason: string): Error {
  return conflict('bad-mount-point', `cannot mount ${destination} for the copy: ${reason}`, {
    hint: 'start the container first, or read its own files with "docker export"',
  })
}
