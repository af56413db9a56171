/**
 * Manages the volumes of this node. A container *refers* to a volume from its creation to its removal, and *mounts* it
 * while it runs.
 *
 * References and mounts are kept in memory. After a start, the engine reports again the volumes that its containers use
 * (`refer`, `mount`). This is harmless when the volume is still mounted.
 */
import type { DirectorySurvey, PassMark } from './changed-files.ts'
import type { Volume, VolumeCreateRequest, VolumeUsage, VolumesPruneReport } from '../../shared/api-types/volumes.ts'
import type { BindSource } from '../file-jobs/index.ts'
import type { FileOwners } from '../confined/index.ts'
import type { SeedRequest } from './seed.ts'

export type VolumeFilters = ReadonlyMap<string, readonly string[]>

export interface VolumeEvent {
  readonly action: 'create' | 'mount' | 'unmount' | 'destroy' | 'prune'
  /** Name of the volume; empty for `prune`. */
  readonly id: string
  readonly attributes: Readonly<Record<string, string>>
}

export interface CopyUpRequest {
  readonly volume: string
  /** Path of the container's mounted root filesystem. */
  readonly rootfs: string
  /** Path in the container where the volume will be mounted. */
  readonly destination: string
  /** The directory within the volume that is mounted. By default, the whole volume. */
  readonly subpath?: string | undefined
  /** False if only the directory of `subpath` is needed. */
  readonly copies?: boolean
  /** Whether the container may only read the volume. */
  readonly isReadOnly?: boolean
  /** Converts the volume's path to the one with remapped file owners, as `rootfs` has them. */
  readonly place?: (path: string) => string
  readonly owners: FileOwners
}

/** A volume as its plugin describes it. */
export interface ExternalVolume {
  readonly name: string
  readonly driver: string
  readonly scope: Volume['Scope']
  readonly status: Readonly<Record<string, unknown>>
}

/** The volume plugins of this node. A call rejects with `plugin-refused` if the plugin responds with an error. */
export interface VolumePlugins {
  drivers(): Promise<readonly string[]>
  /**
   * Returns the full name of a driver.
   *
   * @throws not-found `no-such-volume-driver`
   */
  resolve(driver: string): Promise<string>
  list(driver: string): Promise<readonly ExternalVolume[]>
  get(driver: string, name: string): Promise<ExternalVolume | undefined>
  /** Creates a volume unless the plugin has it. */
  provide(driver: string, name: string, options: Readonly<Record<string, string>>): Promise<ExternalVolume>
  remove(driver: string, name: string): Promise<unknown>
  /** Returns the directory with the data. No link in `path` may lead out of `root`. */
  mount(driver: string, name: string, mountId: string): Promise<{ readonly root: string; readonly path: string }>
  unmount(driver: string, name: string, mountId: string): Promise<unknown>
}

export interface PruneOptions {
  readonly anonymousOnly: boolean
  /** Called after the removal of each volume whose data is kept. */
  onKept?(dataId: string): Promise<void>
}

export type VolumeDeclaration = Pick<VolumeCreateRequest, 'Labels' | 'DriverOpts'>

export interface VolumeService {
  start(): Promise<void>
  /** Describes quarantined records and failed cleanups. */
  warnings(): readonly string[]
  /** Records that a container of an earlier process has the volume mounted. Unlike `mount`, this cannot fail. */
  noteMounted(name: string, containerId: string): void
  stop(): Promise<void>

  /**
   * Gives a name and labels to an anonymous volume, which may be mounted. A crash leaves the old name or the new one.
   * @throws not-found `no-such-volume`; conflict `volume-exists`
   */
  giveName(anonymous: string, naming: Pick<NewVolume, 'name' | 'labels'>): Promise<void>
  /** Returns the volume that `giveName` has made of this anonymous one. */
  findByFormerName(anonymous: string): Volume | undefined
  /**
   * Creates a volume. Returns an existing volume of the same driver unchanged, unless stack-devices.ts applies. A
   * volume without a name is anonymous: its name is 64 hexadecimal digits, and it has the label
   * `com.docker.volume.anonymous`.
   *
   * @param referrer container that refers to the volume immediately, so that it cannot be removed in between
   * @throws invalid-argument `bad-volume-name`, `bad-volume-option`; conflict `volume-options-differ`; not-found
   * `no-such-volume-driver`
   */
  create(request: VolumeCreateRequest, referrer?: string): Promise<Volume>
  /**
   * Asks the plugins about one volume or about all, because other nodes create and remove them too. Call it before
   * `inspect`, `list` and `remove`. Returns a warning for each plugin that does not respond.
   */
  discover(name?: string): Promise<readonly string[]>
  /**
   * Makes plugins unmount the volumes that no container uses. This completes unmounts that a crash or an absent plugin
   * has interrupted.
   */
  releaseUnused(): Promise<void>
  /** @throws not-found `no-such-volume` */
  inspect(name: string): Volume
  exists(name: string): boolean
  /** Lists volumes. Supported filters: dangling, driver, label, name. */
  list(filters: VolumeFilters): readonly Volume[]
  /**
   * Returns the names of volumes that a user has named and whose data is in the volume's own directory, not on another
   * device.
   */
  ownData(): readonly string[]
  /** Returns the names of the other named volumes: those with a device or a plugin. */
  outsideData(): readonly string[]
  /**
   * Removes a volume. Returns its data id if its data is kept, as for the volume of a service.
   *
   * @throws conflict `volume-in-use`, even if only a service needs it; not-found `no-such-volume` unless `force`
   */
  remove(name: string, options: { readonly force: boolean }): Promise<string | undefined>
  /**
   * Removes unused volumes. With `anonymousOnly`, named volumes are only removed by the filter `all=true`. Supported
   * filters: label, label!, all.
   */
  prune(filters: VolumeFilters, options: PruneOptions): Promise<VolumesPruneReport>
  /** Returns the volumes with their sizes for `GET /system/df`. This reads all their directories. */
  usage(): Promise<readonly (Volume & { readonly UsageData: VolumeUsage })[]>

  /**
   * Adds a container's reference, which protects the volume from removal.
   *
   * @throws not-found `no-such-volume`
   */
  refer(name: string, containerId: string): void
  /** Removes a container's reference. Does nothing when there is none. */
  unrefer(name: string, containerId: string): void
  referrers(name: string): readonly string[]

  /**
   * Returns the path to bind into the container. A volume with driver options (`type`, `o`, `device`) is mounted when
   * its first container starts.
   *
   * @param findSource checks the host directory of a volume with `o=bind`
   * @param declared what the container's mount says about the volume; see stack-devices.ts
   * @throws failed-precondition `volume-mount-failed`, `volume-locked`; conflict `volume-options-differ`
   */
  mount(name: string, containerId: string, findSource?: FindSource, declared?: VolumeDeclaration): Promise<string>
  /** Returns the options that `mount` will use. @throws not-found `no-such-volume` */
  optionsFor(name: string, declared: VolumeDeclaration): Volume['Options']
  /** Ends a container's use of the volume. Unmounts it when no other container uses it. */
  unmount(name: string, containerId: string): Promise<void>

  /**
   * Copies the image's files at `destination` into an empty volume, with owners, modes and times. Does nothing when the
   * volume has files. Completes or repeats a copy that was interrupted.
   */
  copyUp(request: CopyUpRequest): Promise<void>
  /** Gives a mounted volume a version of its project's files. @throws see `writeSeed` */
  seed(name: string, request: Omit<SeedRequest, 'target' | 'mayRenameRecord'>): Promise<void>

  onEvent(listener: (event: VolumeEvent) => void): () => void
}

/** Keeps containers out of a volume while the cluster replaces it. */
export interface VolumeLock {
  readonly operationId: string
  /** The node's id at that time, and the store index of the assignments. Older ones must not release the lock. */
  readonly nodeId: string
  readonly storeIndex: number
}

/** A volume as the cluster sees it. */
export interface DiskVolume {
  readonly name: string
  readonly driver: { readonly name: string; readonly options: Readonly<Record<string, string>> }
  readonly labels: Readonly<Record<string, string>>
  readonly secret: string
  /** The hash of the secret. */
  readonly dataId: string
  /** The directory with the data. */
  readonly path: string
}

export interface LiveVolume extends DiskVolume {
  /** Rises when the files have changed. It is stored with the data, so a disk that was set back has a lower one. */
  readonly generation: number
  /** The `DirectorySurvey.fingerprint` for which the generation was last raised. */
  readonly fingerprint: number
  readonly lock: VolumeLock | undefined
  readonly isMounted: boolean
  /** Ids of the containers that refer to the volume. */
  readonly referrers: readonly string[]
}

export interface StagedVolume extends DiskVolume {
  readonly operationId: string
  /** The data is complete and on the disk. */
  readonly sealed: boolean
}

export type NewVolume = Pick<DiskVolume, 'name' | 'driver' | 'labels'>

/**
 * The volumes that the cluster keeps track of: those with a name whose data is on this node's disks. Each change is
 * durable when it resolves, and a crash leaves the state before it or after it.
 */
export interface ClusterDisk {
  /** Gives secrets to the volumes of earlier versions. `live` omits them until then. */
  identify(): Promise<void>
  live(): readonly LiveVolume[]
  find(name: string): LiveVolume | undefined
  /** Does nothing if the node has a volume of this name that a container with such a mount would get. */
  create(volume: NewVolume): Promise<void>
  /**
   * Removes a volume, even if stopped containers refer to it.
   * @throws conflict `volume-in-use` if a container has it mounted
   */
  remove(name: string): Promise<void>
  /** This reads all directories of the volume. */
  measure(name: string, signal: AbortSignal): Promise<DirectorySurvey>
  /** Raises the generation by one. */
  advance(name: string, fingerprint: number): Promise<void>
  /** Returns the data ids of volumes that users have removed, until they are forgotten. */
  removed(): readonly string[]
  /** Returns whether the record of a volume, or of staged or removed data, cannot be read. It is then in no list. */
  isQuarantined(nameOrDataId: string): boolean
  forgetRemoved(dataId: string): Promise<void>
  /**
   * Sets the volumes that services need. `prune` leaves their names alone, and `remove` their data. This is not stored.
   */
  protect(volumes: readonly Pick<DiskVolume, 'name' | 'dataId'>[]): void

  /**
   * Locks a volume, or releases it.
   *
   * @throws conflict `volume-in-use` if a container has it mounted
   */
  lock(name: string, lock: VolumeLock | undefined): Promise<void>
  /**
   * Takes a volume away, also from stopped containers that refer to it. It becomes a volume with the name `keepAs`.
   * With '', it is hidden until `deleteRetired` deletes it.
   *
   * @throws conflict `volume-in-use` if a container has it mounted
   */
  retire(name: string, keepAs: string): Promise<void>

  staged(): readonly StagedVolume[]
  /** Creates an empty volume that no container can use. */
  stage(volume: NewVolume, operationId: string): Promise<StagedVolume>
  /** Writes the data of a staged volume to the disk. With `seal`, it is complete. */
  flush(dataId: string, options: { readonly seal: boolean }): Promise<void>
  /** Makes a staged volume the live one of its name. That name must be free. */
  install(dataId: string): Promise<void>
  /** Deletes a staged volume. A sealed one is retired instead. */
  discard(dataId: string): Promise<void>

  /** Calls the listener when a volume has come or gone, or the containers that use it have changed. */
  onChange(listener: (name: string) => void): () => void
}

/** The cluster's description of a volume, as JSON. The node stores it with the data, and reads only the name. */
export interface VolumeDescription {
  readonly name: string
}

export interface PointFacts {
  readonly id: string
  readonly timeMs: number
  /** -1 if it is not known. */
  readonly sizeBytes: number
  /** The number of the release that has ordered it. Absent for a periodic or a manual point. */
  readonly beforeRelease?: number
  /** That release had only new code for this volume, and no declared migration. */
  readonly isBestEffort?: boolean | undefined
  /** A user has asked for it. */
  readonly isManual?: boolean
  /** Only for a periodic point of snapshots. The volume has another mark after each change. */
  readonly changeMark?: string
  /** Set for a point that `PointCopy` has written. Its directory alone does not have all content. */
  readonly increment?: {
    /** The data id of the volume. */
    readonly sourceId: string
    /** The point has all changes from before this. */
    readonly mark: PassMark
    /** The space that it does not share with earlier points. */
    readonly addedBytes: number
    /** When all its blocks were last written or read. */
    readonly verifiedAtMs: number
  }
}

export type FindSource = (source: string) => Promise<BindSource>
