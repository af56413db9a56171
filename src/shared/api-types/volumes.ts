/** Engine API: volumes. */

export type * from './routes/volumes.ts'

export interface VolumeUsage {
  /** In bytes. -1 when the size is not known. */
  readonly Size: number
  /** Number of containers that use the volume. -1 when it is not known. */
  readonly RefCount: number
}

export interface Volume {
  readonly CreatedAt: string
  readonly Driver: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly Mountpoint: string
  readonly Name: string
  readonly Options: Readonly<Record<string, string>> | null
  readonly Scope: 'local' | 'global'
  readonly Status?: Readonly<Record<string, unknown>>
  /** Only in `GET /system/df`. */
  readonly UsageData?: VolumeUsage
}

export interface VolumeCreateRequest {
  readonly Name?: string
  readonly Driver?: string
  readonly DriverOpts?: Readonly<Record<string, string>> | null
  readonly Labels?: Readonly<Record<string, string>> | null
  readonly ClusterVolumeSpec?: unknown
}

export interface VolumesPruneReport {
  readonly VolumesDeleted: readonly string[] | null
  readonly SpaceReclaimed: number
}
