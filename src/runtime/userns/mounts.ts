/**
 * Makes the short-lived mounts below the exec root that a container in a user namespace is put together from. Overlays
 * and the OCI runtime take their own copies of these mounts.
 *
 * Nothing here deletes recursively, because the files in a mount belong to the user.
 */
import {
  chmodSync,
  chownSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  rmdirSync,
  statfsSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { failedPrecondition, messageOf, unlessErrno } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import type { RetryList } from '../../shared/base/retry-list.ts'
import { detachMount, mountFilesystem } from '../container/index.ts'
import { MS_BIND } from '../layers/linux/syscalls.ts'
import { mountWithOwners } from './kernel.ts'

/** Source: statfs(2). */
const OVERLAYFS_MAGIC = 0x794c7630

const IDMAP_ADVICE =
  'a contained stack, like --userns-remap, needs a file system with idmapped mounts; ' +
  'move the files to ext4, XFS or btrfs, or let an admin set "userns_mode: host"'

/** Only the host's root may enter: in these mounts, a stack's root owns the layers of all images. */
const mappedDirectory = (execRoot: string): string => join(execRoot, 'mapped')
const rootsDirectory = (execRoot: string): string => join(execRoot, 'roots')

/** Creates the directories, and removes the mapped mounts that a killed process has left. */
export function prepareMountDirectories(execRoot: string): void {
  const mapped = mappedDirectory(execRoot)
  mkdirSync(mapped, { recursive: true, mode: 0o700 })
  for (const name of readdirSync(mapped)) removeMountPoint(join(mapped, name))
  mkdirSync(rootsDirectory(execRoot), { recursive: true })
  chmodSync(rootsDirectory(execRoot), 0o711)
}

export interface MountSettings {
  readonly execRoot: string
  /** Repeats failed unmounts. */
  readonly retries: RetryList
}

export interface DirectoryMapping {
  mapDirectories(): MappedDirectories
}

/** Shows directories and files with the host ids of one user namespace, until it is disposed of. */
export class MappedDirectories implements Disposable {
  readonly #directory: string
  readonly #retries: RetryList
  readonly #namespaceFd: number
  readonly #mounts: { readonly source: string; readonly device: number; readonly target: string }[] = []

  constructor({ execRoot, retries }: MountSettings, namespaceFd: number) {
    this.#directory = mappedDirectory(execRoot)
    this.#retries = retries
    this.#namespaceFd = namespaceFd
  }

  /**
   * Returns where a path has the namespace's owners. A path below an earlier one shares its mount, as overlayfs
   * requires of its upper and work directories. An overlay keeps its path, because it takes the owners from its layers.
   *
   * Never pass a directory of the host: a container could read root's files there, and leave a setuid program.
   *
   * @throws failed-precondition `cannot-remap`
   */
  readonly place = (source: string): string => {
    if (statfsSync(source).type === OVERLAYFS_MAGIC) return source
    const stats = statSync(source)
    const outer = this.#mounts.find((each) => each.device === stats.dev && `${source}/`.startsWith(`${each.source}/`))
    if (outer !== undefined) return outer.target + source.slice(outer.source.length)
    const target = join(this.#directory, newLocalId().slice(0, 16))
    if (stats.isDirectory()) mkdirSync(target)
    else writeFileSync(target, '')
    try {
      mountWithOwners(source, target, this.#namespaceFd)
    } catch (cause) {
      this.#remove(target)
      throw failedPrecondition('cannot-remap', `cannot map the owners of files: ${messageOf(cause)}`, {
        cause,
        hint: IDMAP_ADVICE,
      })
    }
    this.#mounts.push({ source, device: stats.dev, target })
    return target
  };

  [Symbol.dispose](): void {
    for (const { target } of this.#mounts.splice(0)) this.#remove(target)
  }

  #remove(target: string): void {
    void this.#retries.run(target, {
      describe: (reason) => `cannot unmount ${target}: ${reason}`,
      work: () => removeMountPoint(target),
    })
  }
}

/**
 * A directory that only the root user of one namespace can reach. Disposing of it unmounts, and leaves the directory.
 */
export interface ReachableRoot extends Disposable {
  readonly path: string
}

const rootPath = (execRoot: string, containerId: string): string => join(rootsDirectory(execRoot), containerId, 'root')

/** Creates an empty directory for a container's root file system, which the host's group `gid` can reach. */
export function createReachableRoot(execRoot: string, containerId: string, gid: number): ReachableRoot {
  const path = rootPath(execRoot, containerId)
  mkdirSync(path, { recursive: true, mode: 0o700 })
  chownSync(dirname(path), 0, gid)
  chmodSync(dirname(path), 0o710)
  return { path, [Symbol.dispose]: () => detachMount(path) }
}

export function bindRoot(rootfs: string, { path }: ReachableRoot): void {
  mountFilesystem(rootfs, path, '', MS_BIND, '')
}

/** Does nothing for a container without such a directory. */
export function removeReachableRoot(execRoot: string, containerId: string): void {
  const path = rootPath(execRoot, containerId)
  removeMountPoint(path)
  removeMountPoint(dirname(path))
}

function removeMountPoint(path: string): void {
  const stats = lstatSync(path, { throwIfNoEntry: false })
  if (stats === undefined) return
  detachMount(path)
  unlessErrno(['EBUSY', 'ENOTEMPTY'], () => (stats.isDirectory() ? rmdirSync(path) : unlinkSync(path)))
}
