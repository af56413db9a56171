/**
 * Provides the root filesystems of containers. Each consists of the image's shared layers and a writable directory of
 * the container.
 *
 * Some mounts are synchronous, because nothing may happen between a check and the mount. At the start of a container,
 * the mount and the creation of directories run off the main thread, because they can block. A mount waits for mounts
 * of other processes, and changing a filesystem can wait for its journal.
 */
import type { Readable } from 'node:stream'
import type { FilesystemChange } from '../../shared/api-types/containers.ts'
import type { Owner } from '../tree/index.ts'

/** Paths of a container's root filesystem. They are absolute and never change. */
export interface Rootfs {
  readonly containerId: string
  /** Topmost layer first, as overlayfs expects them. Empty for an image without layers. */
  readonly lowerDirs: readonly string[]
  /** Directory with everything that the container has written. */
  readonly upperDir: string
  readonly workDir: string
  /** Mount point of the root filesystem. */
  readonly merged: string
}

/**
 * Converts a host path to one with the file owners of a user namespace. Convert a directory before the paths below it,
 * so that they are in one mount.
 */
export type MapDirectory = (path: string) => string

/** The upper directory of an overlayfs. */
export interface ChangedDirectory {
  readonly upperDir: string
}

export interface SnapshotService {
  /**
   * Creates the directories of a container's root filesystem. A second call changes nothing and keeps what was written.
   *
   * The layers are protected from deletion until `remove`, even when the image is removed by force.
   *
   * @throws not-found `no-such-image`; data-loss `layer-missing`
   */
  prepareRootfs(containerId: string, imageId: string): Promise<Rootfs>

  /**
   * Returns the paths of a prepared root filesystem, also when an earlier process has prepared it. Returns undefined
   * when there is none.
   */
  find(containerId: string): Rootfs | undefined

  /**
   * Mounts the root filesystem at `merged`, in the mount namespace of this process. Does nothing when it is mounted.
   *
   * @param place returns the path where the layers are visible with the container's file owners
   */
  mountRootfs(rootfs: Rootfs, place?: MapDirectory): void

  /**
   * Mounts like `mountRootfs`, but off the main thread. Until it resolves, `mountRootfs` fails.
   *
   * @param isVolatile neither the container nor the unmount syncs the files; call `sync` if they must last
   * @throws conflict `rootfs-busy`
   */
  mountRootfsLater(rootfs: Rootfs, place?: MapDirectory, isVolatile?: boolean): Promise<void>

  /** Mounts only the image's layers at `merged`, read-only. For snapshots that are never mounted in another way. */
  mountLayers(rootfs: Rootfs, place: MapDirectory): void

  /**
   * Unmounts `merged`. The unmount is lazy, so that open files do not prevent it. Does nothing when it is not mounted.
   * The mount disappears immediately. The promise resolves when the kernel has written the files to the disk.
   */
  unmountRootfs(containerId: string): Promise<void>

  /** Writes the files of all root filesystems to the disk. */
  sync(): Promise<void>

  isMounted(containerId: string): boolean
  /**
   * Returns whether the daemon deleted a corrupt layer of the container at its start. A mount from before that start
   * lacks the layer's files.
   */
  hasLostLayers(containerId: string): boolean

  /** Returns the size of the container's writable directory in bytes (`docker ps --size`). */
  writableSize(containerId: string): Promise<number>

  /**
   * Returns the paths that the container has changed, added or deleted, sorted by path. Mounted device nodes are left
   * out.
   */
  changes(containerId: string): Promise<readonly FilesystemChange[]>

  /**
   * Packs the whole root filesystem as a tar archive. Mounts it while the archive is read, if necessary.
   *
   * @param owner maps the owners in the container's own mount to those that the container sees
   */
  exportTar(containerId: string, owner?: (owner: Owner) => Owner): Promise<Readable>

  /** Returns the writable directory, to make a layer of it. */
  changedDirectory(containerId: string): ChangedDirectory

  /**
   * Unmounts and deletes the root filesystem. The directory disappears immediately, and its content is deleted in the
   * background. Does nothing when there is none.
   */
  remove(containerId: string): Promise<void>

  /**
   * Returns the ids of all containers that have a root filesystem. At start, the engine removes those without a
   * container.
   */
  list(): readonly string[]

  /** Returns the `GraphDriver` field for `docker inspect`. */
  graphDriver(containerId: string): { readonly Name: string; readonly Data: Readonly<Record<string, string>> }
}
