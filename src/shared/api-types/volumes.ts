/** Engine API: volumes. */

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

/** Essaim only: a volume as the swarm knows it (`GET /swarm/volumes`). */
export interface SwarmVolume {
  readonly ID: string
  readonly Name: string
  readonly Driver: string
  readonly Options: Readonly<Record<string, string>>
  readonly Labels: Readonly<Record<string, string>>
  readonly CreatedAt: string
  readonly NodeID: string
  /** The node's hostname. */
  readonly Node: string
  /** Disk space in bytes, as last measured. -1 when it is not known. */
  readonly Size: number
  /** Rises when the node has seen changed files. A disk that is set back to a lower one is noticed. */
  readonly Generation: number
  /** The slots whose data it is, such as `db.1`. */
  readonly Users: readonly string[]
  /** False if no service and no container needs it. */
  readonly InUse: boolean
  /** What it is doing, or what is wrong with it. '' if there is nothing to say. */
  readonly Status: string
  /** The state of its backups. '' without backups. */
  readonly Backup: string
  /** A drain or a constraint requires it on another node. */
  readonly MustMove: boolean
  /** Why it stays, although it must move. '' otherwise. */
  readonly Unmovable: string
  /** The move or other operation that is in progress. */
  readonly Operation: { readonly ID: string; readonly NodeID: string } | null
  /** An operation has succeeded, and the node has not yet reported the new data. No other operation can start. */
  readonly Arriving: boolean
  /** Operations that have ended without a change since the last successful one. */
  readonly Failures: readonly { readonly OperationID: string; readonly Reason: string }[]
  /** Only for the driver `replicated`. */
  readonly Replication?: VolumeReplication
}

export interface VolumeReplication {
  readonly Copies: readonly {
    readonly NodeID: string
    readonly Node: string
    /** It is at most `max-lag` behind. */
    readonly Current: boolean
    /** How far it is behind. -1 if that is unknown, also in a stale read that a follower answers. */
    readonly LagSeconds: number
    /** It takes over by itself if the volume's node fails. */
    readonly MayTakeOver: boolean
  }[]
  /** The node that a user has told to take over; '' if there is none. */
  readonly ForcedNodeID: string
  /** Null unless the volume came to its node by a failover. The figures are -1 if they are unknown. */
  readonly LastFailover: {
    readonly Message: string
    /** Changes of so long may be lost if the old node has stopped. */
    readonly LostSeconds: number
    /** The same if it has only lost its network. */
    readonly MostLostSeconds: number
  } | null
}
