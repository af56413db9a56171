/** One user namespace for containers, and the mapping of file owners that belongs to it. */
import { closeSync, mkdirSync, openSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { pathExists } from '../../shared/base/read-state.ts'
import { mountFilesystem } from '../container/index.ts'
import { MS_BIND } from '../layers/linux/syscalls.ts'
import { isInMountTable } from '../layers/overlay-mount.ts'
import { sharedPathOf, type Owner } from '../tree/index.ts'
import { startHolder } from './holder.ts'
import { createUserNamespace } from './kernel.ts'
import { bindRoot, createReachableRoot, MappedDirectories, type MountSettings, type ReachableRoot } from './mounts.ts'
import { formatRange, ownerOnHost, type IdRange, type IdRanges } from './subordinate-ids.ts'

/**
 * Id on the disk for files that the host's root creates in a mapped mount, such as overlayfs' work directory. No
 * container has this id, because their user namespaces do not map it.
 */
const ROOT_ON_DISK = 2 ** 31

export interface RemappingSettings extends MountSettings {
  /** Whether essaimd has CAP_SYS_RESOURCE. Without it, runc can set ulimits only in a namespace that root owns. */
  readonly maySetLimits: boolean
}

interface Descriptors {
  readonly forProcesses: number
  /** The same ids, and also the host's root, who could otherwise create no file in a mapped mount. */
  readonly forMounts: number
}

export interface NetworkNamespace extends Disposable {
  /** Valid until this is disposed of. A mount of it keeps the namespace for longer. */
  readonly path: string
}

export class Remapping implements IdRanges {
  readonly uids: IdRange
  readonly gids: IdRange
  readonly #settings: MountSettings
  readonly #descriptors: Descriptors

  private constructor(settings: MountSettings, { uids, gids }: IdRanges, descriptors: Descriptors) {
    this.uids = uids
    this.gids = gids
    this.#settings = settings
    this.#descriptors = descriptors
  }

  /**
   * Creates the namespace.
   *
   * @param keptAt a file that keeps the namespace for later processes. If the file already holds a namespace, it is
   * reused.
   * @throws the system's error
   */
  static async open(settings: RemappingSettings, ids: IdRanges, keptAt?: string): Promise<Remapping> {
    const uids = [formatRange(ids.uids)]
    const gids = [formatRange(ids.gids)]
    const hostRoot = `${ROOT_ON_DISK} 0 1`
    using opened = new DisposableStack()
    const forMounts = await createUserNamespace({ uids: [...uids, hostRoot], gids: [...gids, hostRoot] })
    opened.adopt(forMounts, closeSync)
    const ownQuotas = settings.maySetLimits ? { owner: ids.uids.first } : {}
    const create = (): Promise<number> => createUserNamespace({ uids, gids, ...ownQuotas })
    const forProcesses = await (keptAt === undefined ? create() : openKept(keptAt, create))
    opened.move()
    return new Remapping(settings, ids, { forProcesses, forMounts })
  }

  /** Path of the user namespace that containers join. It is valid until `close`. */
  get namespacePath(): string {
    return sharedPathOf(this.#descriptors.forProcesses)
  }

  /**
   * Creates an empty network namespace that this user namespace owns.
   *
   * @throws the system's error
   */
  async createNetworkNamespace(): Promise<NetworkNamespace> {
    using holder = await startHolder('network', ['nsenter', `--user=${this.namespacePath}`, 'unshare', '--net'])
    const fd = openSync(`${holder.directory}/ns/net`, 'r')
    return { path: sharedPathOf(fd), [Symbol.dispose]: () => closeSync(fd) }
  }

  mapDirectories(): MappedDirectories {
    return new MappedDirectories(this.#settings, this.#descriptors.forMounts)
  }

  /**
   * Shows a root file system to the OCI runtime, which enters it as the container's root. That user cannot pass through
   * the data root. Call `UserNamespaces.release` after the run.
   */
  exposeRoot(containerId: string, rootfs: string): ReachableRoot {
    const root = createReachableRoot(this.#settings.execRoot, containerId, this.gids.first)
    bindRoot(rootfs, root)
    return root
  }

  /**
   * Returns the host's ids for a container's ids.
   *
   * @throws invalid-argument `id-not-mapped`
   */
  owner(owner: Owner): Owner {
    return ownerOnHost(owner, this)
  }

  /** Running containers and their mounts keep the namespace. */
  close(): void {
    closeSync(this.#descriptors.forProcesses)
    closeSync(this.#descriptors.forMounts)
  }
}

async function openKept(path: string, create: () => Promise<number>): Promise<number> {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 })
  if (!pathExists(path)) writeFileSync(path, '', { mode: 0o444 })
  if (!isInMountTable(path)) {
    using created = new DisposableStack()
    const fd = created.adopt(await create(), closeSync)
    mountFilesystem(sharedPathOf(fd), path, '', MS_BIND, '')
  }
  return openSync(path, 'r')
}
