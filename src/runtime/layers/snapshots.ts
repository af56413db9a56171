/** Manages the root filesystems of containers on overlayfs. contract.ts describes what they guarantee. */
import { chmodSync, mkdirSync, readdirSync, renameSync } from 'node:fs'
import { chmod, mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import type { FilesystemChange } from '../../shared/api-types/containers.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { conflict, invalidArgument, messageOf, notFound, systemErrorCode } from '../../shared/base/errors.ts'
import { shortId } from '../../shared/base/ids.ts'
import { whenSettled } from '../../shared/base/lifecycle.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { RecordQuarantine, requireIntact } from '../../shared/base/quarantine.ts'
import { readRecord } from '../../shared/base/read-state.ts'
import { freeLater, type Owner } from '../tree/index.ts'
import { directoryTar } from './archive.ts'
import { digestHex } from './chain.ts'
import { readChanges, treeSize } from './changes.ts'
import type { ChangedDirectory, MapDirectory, Rootfs, SnapshotService } from './contract.ts'
import { fillInitLayer, syncInitLayer } from './init-layer.ts'
import type { LayerStore } from './layer-store.ts'
import { spreadSubdirectories } from './linux/spreading.ts'
import { syncFilesystem } from './linux/syscalls.ts'
import {
  allowMountAgain,
  isMountPoint,
  mountOverlay,
  mountOverlayLater,
  unmountOverlay,
  type OverlayPaths,
} from './overlay-mount.ts'

export interface SnapshotOptions {
  readonly layers: LayerStore
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /**
   * Returns the chain ids of an image, lowest layer first.
   *
   * @throws not-found `no-such-image`
   */
  readonly chainsOfImage: (imageId: string) => readonly string[]
  /** Unpacks the given layers if they are packed. */
  readonly unpack: (chainIds: readonly string[]) => Promise<void>
}

interface SnapshotRecord {
  readonly imageId: string
  readonly chainIds: readonly string[]
}

interface Snapshot extends SnapshotRecord {
  readonly rootfs: Rootfs
}

export class Snapshots implements SnapshotService {
  /** By container id. */
  readonly quarantine: RecordQuarantine
  /** The layers that a quarantined snapshot may use. */
  #chainsAtStart: readonly string[] = []
  readonly #layers: LayerStore
  readonly #logger: Logger
  readonly #chainsOfImage: (imageId: string) => readonly string[]
  readonly #unpack: SnapshotOptions['unpack']
  readonly #directory: string
  readonly #initDirectory: string
  readonly #snapshots = new Map<string, Snapshot>()
  readonly #preparing = new Map<string, Promise<void>>()
  /** Running mounts off the main thread, by container id. */
  readonly #mounting = new Map<string, Promise<void>>()
  readonly #withLostLayers = new Set<string>()
  readonly #initLayers = new Set<string>()

  constructor(options: SnapshotOptions) {
    this.quarantine = new RecordQuarantine(options)
    this.#layers = options.layers
    this.#logger = options.logger
    this.#chainsOfImage = options.chainsOfImage
    this.#unpack = options.unpack
    this.#directory = join(options.layers.root, 'containers')
    this.#initDirectory = join(options.layers.root, 'init')
  }

  start(): void {
    mkdirSync(this.#directory, { recursive: true, mode: 0o710 })
    spreadSubdirectories(this.#directory)
    mkdirSync(this.#initDirectory, { recursive: true, mode: 0o710 })
    for (const name of readdirSync(this.#initDirectory)) this.#initLayers.add(name)
    this.#chainsAtStart = this.#layers.listAll()
    for (const id of readdirSync(this.#directory)) {
      const path = join(this.#directory, id, 'snapshot.json')
      const subject = {
        name: `the root file system of container ${shortId(id)}`,
        path,
        fix: 'restart or remove the container',
      }
      this.quarantine.load(id, subject, () => this.#load(id, path))
    }
  }

  #load(id: string, path: string): void {
    if (this.#snapshots.has(id)) return
    const result = readRecord(path, parseSnapshot)
    // A directory without a record stays. Preparing it again writes a new record and keeps the content.
    const record = result.state === 'corrupt' && !this.isMounted(id) ? undefined : requireIntact(result)
    if (record === undefined) return
    this.#snapshots.set(id, this.#snapshot(id, record))
    if (record.chainIds.some((chainId) => this.#layers.isMissing(chainId))) this.#withLostLayers.add(id)
  }

  hasLostLayers(containerId: string): boolean {
    return this.#withLostLayers.has(containerId)
  }

  /** Yields the chain ids of all layers that containers use. */
  *usedChains(): IterableIterator<string> {
    for (const snapshot of this.#snapshots.values()) yield* snapshot.chainIds
    if (this.quarantine.keys().length > 0) yield* this.#chainsAtStart
  }

  /** Deletes the init layer of a deleted topmost layer. */
  dropInitLayer(chainId: string): void {
    const name = digestHex(chainId)
    if (!this.#initLayers.has(name)) return
    this.#layers.moveAway(join(this.#initDirectory, name))
    this.#initLayers.delete(name)
  }

  /** @throws invalid-argument `bad-container-id` */
  async prepareRootfs(containerId: string, imageId: string): Promise<Rootfs> {
    const present = this.#snapshots.get(containerId)
    if (present !== undefined) {
      await this.#preparing.get(containerId)
      // The caller that started the mount receives its error.
      await whenSettled(this.#mounting.get(containerId))
      return present.rootfs
    }
    if (!/^[\w][\w.-]*$/.test(containerId))
      throw invalidArgument('bad-container-id', `invalid container id: ${containerId}`)
    const record: SnapshotRecord = { imageId, chainIds: this.#chainsOfImage(imageId) }
    if (record.chainIds.some((chainId) => this.#layers.isPacked(chainId))) {
      await this.#unpack(record.chainIds)
      return await this.prepareRootfs(containerId, imageId)
    }
    for (const chainId of record.chainIds) this.#layers.need(chainId)
    this.#ensureInitLayer(record.chainIds)
    const snapshot = this.#snapshot(containerId, record)
    // Registered first, so that its layers are not deleted in the meantime.
    this.#snapshots.set(containerId, snapshot)
    const making = makeSnapshot(join(this.#directory, containerId), snapshot)
    this.#preparing.set(containerId, making)
    try {
      await making
      return snapshot.rootfs
    } catch (error) {
      this.#snapshots.delete(containerId)
      throw error
    } finally {
      this.#preparing.delete(containerId)
    }
  }

  find(containerId: string): Rootfs | undefined {
    return this.#snapshots.get(containerId)?.rootfs
  }

  /** @throws not-found `no-such-snapshot`; conflict `rootfs-busy` while it is being mounted */
  mountRootfs(rootfs: Rootfs, place?: MapDirectory): void {
    const paths = this.#pathsToMount(rootfs, place)
    if (paths !== undefined) mountOverlay(paths)
  }

  /** @throws not-found `no-such-snapshot`; conflict `rootfs-busy` while it is being mounted */
  async mountRootfsLater(rootfs: Rootfs, place?: MapDirectory, isVolatile = false): Promise<void> {
    const paths = this.#pathsToMount(rootfs, place, isVolatile)
    if (paths === undefined) return
    const mounting = mountOverlayLater(paths)
    this.#mounting.set(rootfs.containerId, mounting)
    try {
      await mounting
    } finally {
      this.#mounting.delete(rootfs.containerId)
    }
  }

  /**
   * Returns undefined when the root filesystem is mounted already. Mounting the same directories twice would give two
   * inconsistent views.
   */
  #pathsToMount(rootfs: Rootfs, place: MapDirectory = (path) => path, isVolatile = false): OverlayPaths | undefined {
    const { chainIds } = this.#need(rootfs.containerId)
    if (this.#mounting.has(rootfs.containerId))
      throw conflict('rootfs-busy', `the root filesystem of container ${rootfs.containerId} is being mounted`, {
        retryable: true,
      })
    if (isMountPoint(rootfs.merged)) return undefined
    this.#ensureInitLayer(chainIds)
    allowMountAgain(rootfs.workDir)
    return {
      lower: [`init/${initName(chainIds)}/diff`, ...this.#lowerLinks(chainIds)],
      base: place(this.#layers.root),
      writable: { upper: place(rootfs.upperDir), work: place(rootfs.workDir), isVolatile },
      target: rootfs.merged,
    }
  }

  /** @throws not-found `no-such-snapshot` if the container has no root file system */
  mountLayers({ containerId, upperDir, workDir, merged }: Rootfs, place: MapDirectory): void {
    if (isMountPoint(merged)) return
    const base = place(this.#layers.root)
    // A read-only mount needs two lower directories, also for an image without layers. These two are empty.
    const lower = [...this.#lowerLinks(this.#need(containerId).chainIds), place(upperDir), place(workDir)]
    mountOverlay({ lower, base, target: merged })
  }

  async unmountRootfs(containerId: string): Promise<void> {
    const merged = join(this.#directory, containerId, 'merged')
    if (isMountPoint(merged)) await freeLater(merged, () => unmountOverlay(merged))
  }

  async sync(): Promise<void> {
    await syncFilesystem(this.#directory)
  }

  isMounted(containerId: string): boolean {
    return isMountPoint(join(this.#directory, containerId, 'merged'))
  }

  /** @throws not-found `no-such-snapshot` if the container has no root file system */
  async writableSize(containerId: string): Promise<number> {
    const { rootfs } = this.#need(containerId)
    return await this.#reportingRemoval(containerId, () => treeSize(rootfs.upperDir))
  }

  /** Reports `no-such-snapshot` when the container was removed during the work. */
  async #reportingRemoval<T>(containerId: string, work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      this.#need(containerId)
      throw error
    }
  }

  /** @throws not-found `no-such-snapshot` if the container has no root file system */
  async changes(containerId: string): Promise<readonly FilesystemChange[]> {
    const { rootfs } = this.#need(containerId)
    return await this.#reportingRemoval(containerId, () => readChanges(rootfs.upperDir, rootfs.lowerDirs))
  }

  /** @throws not-found `no-such-snapshot` if the container has no root file system */
  async exportTar(containerId: string, owner?: (owner: Owner) => Owner): Promise<Readable> {
    const { rootfs, chainIds } = this.#need(containerId)
    if (isMountPoint(rootfs.merged)) return directoryTar(rootfs.merged, { owner })
    // Use a separate read-only mount. If the container starts in the meantime, it makes its own mount.
    const view = await this.#layers.scratchDirectory()
    const lower = [rootfs.upperDir, `init/${initName(chainIds)}/diff`, ...this.#lowerLinks(chainIds)]
    mountOverlay({ lower, base: this.#layers.root, target: view })
    try {
      const archive = directoryTar(view)
      archive.once('close', () => this.#endView(view))
      return archive
    } catch (error) {
      this.#endView(view)
      throw error
    }
  }

  /** @throws not-found `no-such-snapshot` if the container has no root file system */
  changedDirectory(containerId: string): ChangedDirectory {
    return { upperDir: this.#need(containerId).rootfs.upperDir }
  }

  remove(containerId: string): Promise<void> {
    const directory = join(this.#directory, containerId)
    const merged = join(directory, 'merged')
    return Promise.resolve().then(() => {
      if (isMountPoint(merged)) unmountOverlay(merged)
      this.#snapshots.delete(containerId)
      this.#layers.moveAway(directory)
    })
  }

  list(): readonly string[] {
    return readdirSync(this.#directory).sort()
  }

  graphDriver(containerId: string): { readonly Name: string; readonly Data: Readonly<Record<string, string>> } {
    const rootfs = this.find(containerId)
    if (rootfs === undefined) return { Name: 'overlay2', Data: {} }
    return {
      Name: 'overlay2',
      Data: {
        LowerDir: rootfs.lowerDirs.join(':'),
        MergedDir: rootfs.merged,
        UpperDir: rootfs.upperDir,
        WorkDir: rootfs.workDir,
      },
    }
  }

  #need(containerId: string): Snapshot {
    const snapshot = this.#snapshots.get(containerId)
    if (snapshot === undefined) throw notFound('no-such-snapshot', `container ${containerId} has no root filesystem`)
    return snapshot
  }

  #snapshot(containerId: string, record: SnapshotRecord): Snapshot {
    const directory = join(this.#directory, containerId)
    const layers = record.chainIds.map((chainId) => this.#layers.diffDirectory(chainId)).reverse()
    const rootfs = {
      containerId,
      lowerDirs: [join(this.#initDirectory, initName(record.chainIds), 'diff'), ...layers],
      upperDir: join(directory, 'diff'),
      workDir: join(directory, 'work'),
      merged: join(directory, 'merged'),
    }
    return { ...record, rootfs }
  }

  #lowerLinks(chainIds: readonly string[]): readonly string[] {
    return chainIds.map((chainId) => `l/${this.#layers.need(chainId).link}`).reverse()
  }

  #ensureInitLayer(chainIds: readonly string[]): void {
    const name = initName(chainIds)
    if (this.#initLayers.has(name)) return
    const scratch = join(this.#layers.root, 'unfinished', `init-${name}`)
    const paths = { upperDir: join(scratch, 'diff'), workDir: join(scratch, 'work'), merged: join(scratch, 'merged') }
    // An earlier attempt may have failed to unmount it.
    unmountOverlay(paths.merged)
    this.#layers.moveAway(scratch)
    mkdirSync(join(scratch, 'empty'), { recursive: true })
    makeDirectories(paths)
    const lower = [...this.#lowerLinks(chainIds), ...(chainIds.length === 0 ? [join(scratch, 'empty')] : [])]
    mountOverlay({
      lower,
      base: this.#layers.root,
      writable: { upper: paths.upperDir, work: paths.workDir, isVolatile: true },
      target: paths.merged,
    })
    try {
      fillInitLayer(paths.merged)
    } finally {
      unmountOverlay(paths.merged)
    }
    syncInitLayer(paths.upperDir)
    renameSync(scratch, join(this.#initDirectory, name))
    this.#initLayers.add(name)
  }

  #endView(view: string): void {
    try {
      unmountOverlay(view)
      this.#layers.moveAway(view)
    } catch (error) {
      this.#logger.warn({ view, error: messageOf(error) }, 'cannot unmount after an export; the next start tries again')
    }
  }
}

/** Returns the name of an image's init layer. Images without layers share one. */
function initName(chainIds: readonly string[]): string {
  const top = chainIds.at(-1)
  return top === undefined ? 'scratch' : digestHex(top)
}

async function makeSnapshot(directory: string, { rootfs, imageId, chainIds }: Snapshot): Promise<void> {
  await mkdir(directory, { recursive: true, mode: 0o710 })
  const record: SnapshotRecord = { imageId, chainIds }
  const steps = [
    // The container sees this mode as the mode of its root directory. An existing directory keeps its mode.
    mkdir(rootfs.upperDir, { recursive: true, mode: 0o755 }).then((made) =>
      made === undefined ? undefined : chmod(made, 0o755),
    ),
    mkdir(rootfs.workDir, { recursive: true, mode: 0o755 }),
    mkdir(rootfs.merged, { recursive: true, mode: 0o755 }),
    // Not synced: if it is lost, it is created again from the image id in the container's own record.
    writeFile(join(directory, 'snapshot.json'), JSON.stringify(record)),
  ]
  // After a failure, the caller removes the directory. A step that was still running would create it again.
  await Promise.allSettled(steps)
  await Promise.all(steps)
}

function makeDirectories(paths: {
  readonly upperDir: string
  readonly workDir: string
  readonly merged: string
}): void {
  mkdirSync(join(paths.merged, '..'), { recursive: true, mode: 0o710 })
  for (const directory of [paths.upperDir, paths.workDir, paths.merged]) {
    try {
      mkdirSync(directory, 0o755)
    } catch (error) {
      if (systemErrorCode(error) !== 'EEXIST') throw error
      continue
    }
    chmodSync(directory, 0o755)
  }
}

function parseSnapshot(text: string): SnapshotRecord | undefined {
  const record = JSON.parse(text) as Partial<SnapshotRecord>
  const whole = typeof record.imageId === 'string' && Array.isArray(record.chainIds)
  return whole ? (record as SnapshotRecord) : undefined
}
