/**
 * Implements `--userns-remap`: root in containers is an unprivileged user id of the host.
 *
 * On the disk, files of images, containers and volumes always have the owners that containers see. With remapping,
 * containers use a second mount of the data root, which maps the owners. Switching the option on or off therefore
 * copies and unpacks nothing, and `--userns=host` can use the same images and volumes. All containers share one user
 * namespace, which owns their network namespaces.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, closeSync, existsSync, mkdirSync, openSync, realpathSync, statSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { libc, systemError } from '../../shared/base/libc.ts'
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { mountFilesystem } from '../container/index.ts'
import { mountPointsBelow } from '../layers/index.ts'
import type { Owner } from '../tree/index.ts'
import { ownerInside, ownerOnHost, type IdRange } from './subordinate-ids.ts'

const MS_BIND = 0x1000

/**
 * Id on the disk for files that the host's root creates in the mapped mount, such as overlayfs' work folder. No
 * container has this id, because their user namespace does not map it.
 */
const ROOT_ON_DISK = 2 ** 31
/**
 * Group id in the mapped mount for the folders that `openWay` opens. The kernel refuses access to files whose owner is
 * not mapped.
 */
const PARENT_FOLDER_GID = 2 ** 31 + 1

export interface RemappingOptions {
  readonly dataRoot: string
  readonly uids: IdRange
  readonly gids: IdRange
}

export class Remapping {
  readonly #dataRoot: string
  readonly #folder: string
  readonly uids: IdRange
  readonly gids: IdRange

  constructor({ dataRoot, uids, gids }: RemappingOptions) {
    this.#dataRoot = dataRoot
    this.uids = uids
    this.gids = gids
    // The name contains the ids, so that containers of an earlier start keep their own mapping. The folder must be in
    // the data root: elsewhere, a recursive deletion of its parent would also delete the data in the mapped mount.
    this.#folder = join(dataRoot, 'userns', `${uids.first}.${gids.first}`)
  }

  /** Path of the user namespace that containers join. */
  get namespacePath(): string {
    return join(this.#folder, 'namespace')
  }

  get #files(): string {
    return join(this.#folder, 'files')
  }

  /**
   * Creates the user namespace and the mapped mount. Uses those that exist already.
   *
   * @throws failed-precondition `cannot-remap`
   */
  async start(): Promise<void> {
    // Only the host's root has access. In the mapped mount, a container's root user would own even the node's keys if
    // it ever escaped.
    mkdirSync(this.#files, { recursive: true, mode: 0o700 })
    const isMounted = (path: string): boolean =>
      mountPointsBelow(realpathSync(this.#folder)).includes(realpathSync(path))
    try {
      if (!existsSync(this.namespacePath)) writeFileSync(this.namespacePath, '', { mode: 0o444 })
      if (!isMounted(this.namespacePath)) {
        await this.#withNamespace(
          () => [],
          (path) => mountFilesystem(path, this.namespacePath, '', MS_BIND, ''),
        )
      }
      if (!isMounted(this.#files)) {
        await this.#withNamespace(
          (first) => [`${ROOT_ON_DISK} 0 1`, `${first} ${PARENT_FOLDER_GID} 1`],
          (path) => {
            const fd = openSync(path, 'r')
            try {
              mountWithOwners(this.#dataRoot, this.#files, fd)
            } finally {
              closeSync(fd)
            }
          },
        )
      }
    } catch (cause) {
      throw failedPrecondition('cannot-remap', `--userns-remap: ${messageOf(cause)}`, {
        cause,
        hint: 'It needs Linux 5.19 and a data root on ext4, xfs or btrfs.',
      })
    }
  }

  /** Runs `action` with the path of a new user namespace. The namespace is deleted when no process or mount uses it. */
  async #withNamespace(
    extraMappings: (first: number) => readonly string[],
    action: (path: string) => void,
  ): Promise<void> {
    const holder = spawn('unshare', ['--user', 'sh', '-c', 'echo && read -r end'], {
      stdio: ['pipe', 'pipe', 'ignore'],
    })
    const gone = once(holder, 'close')
    try {
      await Promise.race([
        once(holder.stdout, 'data'),
        gone.then(() => Promise.reject(new Error('cannot create a user namespace'))),
      ])
      for (const [file, { first, count }] of [
        ['uid_map', this.uids],
        ['gid_map', this.gids],
      ] as const) {
        writeFileSync(
          `/proc/${holder.pid}/${file}`,
          [`0 ${first} ${count}`, ...extraMappings(first)].map((line) => `${line}\n`).join(''),
        )
      }
      action(`/proc/${holder.pid}/ns/user`)
    } finally {
      holder.kill('SIGKILL')
      await gone
    }
  }

  /**
   * Returns the path where containers see a file with their owners. Files outside the data root, and mounts inside it,
   * keep their path and owners.
   */
  mapped(path: string): string {
    if (!path.startsWith(`${this.#dataRoot}/`)) return path
    const below = path.slice(this.#dataRoot.length)
    // The kernel reports real paths, but the data root may be configured as a symbolic link.
    const root = realpathSync(this.#dataRoot)
    const isCovered = mountPointsBelow(root).some((point) => `${root}${below}/`.startsWith(`${point}/`))
    return isCovered ? path : join(this.#files, below)
  }

  /**
   * Lets the root user of containers reach a folder in the data root, by giving its parent folders that user's group.
   * That lets the user pass through these folders, but does not open what else is in them.
   */
  openWay(path: string): void {
    for (let folder = dirname(path); `${folder}/`.startsWith(`${this.#dataRoot}/`); folder = dirname(folder)) {
      if (statSync(folder).gid !== this.gids.first) chownSync(folder, 0, this.gids.first)
    }
  }

  /**
   * Returns the host's ids for a container's ids.
   *
   * @throws invalid-argument `id-not-mapped`
   */
  owner(owner: Owner): Owner {
    return ownerOnHost(owner, this)
  }

  /** Returns the ids that a container sees for ids of the host. */
  readonly ownerInside = (owner: Owner): Owner => ownerInside(owner, this)
}

const AT_FDCWD = -100
const OPEN_TREE_CLONE = 1
const OPEN_TREE_CLOEXEC = 0o2000000
const AT_EMPTY_PATH = 0x1000
const MOVE_MOUNT_F_EMPTY_PATH = 4
const MOUNT_ATTR_IDMAP = 0x100000n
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
function mountWithOwners(source: string, target: string, namespaceFd: number): void {
  const checked = (what: string, result: number): number => {
    if (result < 0) throw systemError(what, source)
    return result
  }
  const tree = checked('open_tree', libc.openTree(AT_FDCWD, source, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC))
  try {
    const attributes = Buffer.alloc(ATTRIBUTES_BYTES)
    attributes.writeBigUInt64LE(MOUNT_ATTR_IDMAP, 0)
    // Private: otherwise later mounts below `source` would also appear at `target`.
    attributes.writeBigUInt64LE(MS_PRIVATE, 16)
    attributes.writeBigUInt64LE(BigInt(namespaceFd), 24)
    checked('mount_setattr', libc.mountSetattr(tree, '', AT_EMPTY_PATH, attributes, ATTRIBUTES_BYTES))
    checked('move_mount', libc.moveMount(tree, '', AT_FDCWD, target, MOVE_MOUNT_F_EMPTY_PATH))
  } finally {
    closeSync(tree)
  }
}
