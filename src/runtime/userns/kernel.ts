/** Creates user namespaces, and mounts that show files with the owners of such a namespace. */
import { closeSync, openSync, writeFileSync } from 'node:fs'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { errno, libc, systemError } from '../../shared/base/libc.ts'
import { startHolder } from './holder.ts'
import { inMountNamespace } from './mount-namespace.ts'

export interface NamespaceRequest {
  /** Lines of `uid_map` and `gid_map`: the first id inside, the first id on the host, and their number. */
  readonly uids: readonly string[]
  readonly gids: readonly string[]
  /**
   * The host's user whose quotas the namespace uses, such as the quota of inotify instances. Root by default. This
   * user's processes on the host have all privileges in the namespace.
   */
  readonly owner?: number
}

/** Some systems allow new user namespaces only with this capability. */
const KEEP_SYS_ADMIN = ['--inh-caps=+sys_admin', '--ambient-caps=+sys_admin']

/**
 * Creates a user namespace. The kernel deletes it when no descriptor, process or mount uses it.
 *
 * @returns a descriptor that the caller closes
 * @throws the system's error
 */
export async function createUserNamespace({ uids, gids, owner }: NamespaceRequest): Promise<number> {
  const asOwner = owner === undefined ? [] : ['setpriv', `--reuid=${owner}`, ...KEEP_SYS_ADMIN]
  using holder = await startHolder('user', [...asOwner, 'unshare', '--user'])
  writeFileSync(`${holder.directory}/uid_map`, uids.join('\n'))
  writeFileSync(`${holder.directory}/gid_map`, gids.join('\n'))
  return openSync(`${holder.directory}/ns/user`, 'r')
}

const AT_FDCWD = -100
const OPEN_TREE_CLONE = 1
const OPEN_TREE_CLOEXEC = 0o2000000
const AT_EMPTY_PATH = 0x1000
const MOVE_MOUNT_F_EMPTY_PATH = 4
const MOVE_MOUNT_T_EMPTY_PATH = 0x40
const AT_RECURSIVE = 0x8000
const MOUNT_ATTR_RDONLY = 1n
const MOUNT_ATTR_NOSUID_NODEV_NOEXEC = 0xen
const MOUNT_ATTR_IDMAP = 0x100000n
const MOUNT_ATTR_NOSYMFOLLOW = 0x200000n
const MS_PRIVATE = 1n << 18n
/** Size of struct mount_attr: attr_set, attr_clr, propagation, userns_fd. */
const ATTRIBUTES_BYTES = 32

/**
 * Mounts `source` at `target` with other file owners. Mounts below `source` are not visible at `target`. Needs
 * mount_setattr(2) of Linux 5.12, or 5.19 for a mount that overlayfs uses.
 *
 * @param namespaceFd descriptor of a user namespace whose id mapping applies
 * @throws the system's error
 */
export function mountWithOwners(source: string, target: string, namespaceFd: number): void {
  const tree = cloneMount(source, { namespaceFd })
  try {
    if (libc.moveMount(tree, '', AT_FDCWD, target, MOVE_MOUNT_F_EMPTY_PATH) < 0) throw systemError('move_mount', source)
  } finally {
    closeSync(tree)
  }
}

export interface MountCloneOptions {
  /** Descriptor of a user namespace whose id mapping applies. */
  readonly namespaceFd?: number
  /** Descriptor of the mount namespace that has the source. The kernel clones mounts only from within. */
  readonly mountNamespaceFd?: number
  /** Includes the mounts below the source. */
  readonly isRecursive?: boolean
  readonly isReadOnly?: boolean
  /** Devices cannot be opened, and programs cannot be run. */
  readonly isInert?: boolean
  /** A path through a symbolic link fails with ELOOP. Needs Linux 5.14. */
  readonly refusesLinks?: boolean
}

/**
 * Creates a mount of `source` that is not attached anywhere.
 *
 * @returns a descriptor that the caller closes
 * @throws the system's error
 */
export function cloneMount(
  source: string,
  { namespaceFd, mountNamespaceFd, isRecursive, isReadOnly, isInert, refusesLinks }: MountCloneOptions,
): number {
  const depth = isRecursive === true ? AT_RECURSIVE : 0
  const open = (): number => {
    const fd = libc.openTree(AT_FDCWD, source, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | depth)
    return fd < 0 ? -errno() : fd
  }
  const tree = mountNamespaceFd === undefined ? open() : inMountNamespace(mountNamespaceFd, open)
  if (tree < 0) throw systemError('open_tree', source, -tree)
  let flags = namespaceFd === undefined ? 0n : MOUNT_ATTR_IDMAP
  if (isReadOnly === true) flags |= MOUNT_ATTR_RDONLY
  if (isInert === true) flags |= MOUNT_ATTR_NOSUID_NODEV_NOEXEC
  if (refusesLinks === true) flags |= MOUNT_ATTR_NOSYMFOLLOW
  const attributes = Buffer.alloc(ATTRIBUTES_BYTES)
  attributes.writeBigUInt64LE(flags, 0)
  // Private: otherwise later mounts below `source` would also appear in the clone.
  attributes.writeBigUInt64LE(MS_PRIVATE, 16)
  attributes.writeBigUInt64LE(BigInt(namespaceFd ?? 0), 24)
  if (libc.mountSetattr(tree, '', AT_EMPTY_PATH | depth, attributes, ATTRIBUTES_BYTES) === 0) return tree
  const error = systemError('mount_setattr', source)
  closeSync(tree)
  throw error
}

/** Mounts the result of `cloneMount` on an open directory or file. @throws the system's error */
export function attachMount(tree: number, point: number): void {
  if (libc.moveMount(tree, '', point, '', MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH) < 0)
    throw systemError('move_mount')
}

/** Makes an open mount read-only, but not the mounts below it. @throws the system's error */
export function makeMountReadOnly(fd: number): void {
  const attributes = Buffer.alloc(ATTRIBUTES_BYTES)
  attributes.writeBigUInt64LE(MOUNT_ATTR_RDONLY, 0)
  if (libc.mountSetattr(fd, '', AT_EMPTY_PATH, attributes, ATTRIBUTES_BYTES) < 0) throw systemError('mount_setattr')
}

/** The size of struct statvfs on 64-bit machines, and the place of its `f_flag`. */
const STATVFS_BYTES = 112
const FLAGS_OFFSET = 72
const LOCKED_FLAGS = { nosuid: 2, nodev: 4, noexec: 8 }

/**
 * Returns the options of a path's mount that nobody in a user namespace may clear. Source: mount_namespaces(7).
 *
 * @throws the system's error
 */
export function readLockedOptions(path: string): readonly string[] {
  const facts = Buffer.alloc(STATVFS_BYTES)
  if (libc.statvfs(path, facts) < 0) throw systemError('statvfs', path)
  const flags = facts.readUInt32LE(FLAGS_OFFSET)
  return Object.entries(LOCKED_FLAGS).flatMap(([option, flag]) => ((flags & flag) === 0 ? [] : option))
}

/** These errors mean that the kernel or the file system cannot do it. A C library without the call gives no code. */
const UNSUPPORTED = ['ENOSYS', 'EINVAL', 'EPERM', undefined]

/** Works as `cloneMount`, but returns undefined where that is not supported. @throws the system's error */
export function maybeCloneMount(source: string, options: MountCloneOptions): number | undefined {
  try {
    return cloneMount(source, options)
  } catch (error) {
    if (UNSUPPORTED.includes(systemErrorCode(error))) return undefined
    throw error
  }
}
