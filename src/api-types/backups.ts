/** The JSON of the routes `/backups`, which Docker does not have. Times are in RFC 3339. */

/** A field that is absent keeps its value. */
export interface BackupTargetRequest {
  readonly URL?: string | undefined
  readonly User?: string | undefined
  readonly Password?: string | undefined
  readonly SSHKey?: string | undefined
  readonly HostKey?: string | undefined
  readonly Region?: string | undefined
  readonly CA?: string | undefined
}

export interface BackupEnableRequest extends BackupTargetRequest {
  readonly Schedule?: string | undefined
  readonly Keep?: string | undefined
  readonly TakeOver?: boolean | undefined
}

export interface BackupEnableReply {
  /** Only the first time. */
  readonly RecoveryKey?: string
  /** The keys of an SFTP server that were accepted without a check. */
  readonly HostKey?: string
  /** The target whose backups are no longer listed. */
  readonly FormerURL?: string
}

export interface BackupStatus {
  readonly Enabled: boolean
  readonly ReadOnly: boolean
  readonly URL: string
  readonly Schedule: string
  readonly Keep: string
  readonly Items: readonly BackupSubject[]
  readonly Warnings: readonly string[]
}

/** The cluster's state, its images, or a volume. */
export interface BackupSubject {
  /** The folder at the target. */
  readonly Repository: string
  /** '' unless it is a volume. */
  readonly VolumeID: string
  readonly Name: string
  readonly Node: string
  /** ok, off, waiting, overdue, failed, damaged, excluded, unused or removed. */
  readonly State: string
  readonly Problem: string
  readonly Next: string | null
  readonly Verified: string | null
  /** The oldest first. */
  readonly Backups: readonly BackupEntry[]
}

export interface BackupEntry {
  readonly ID: string
  readonly Time: string
  readonly Size: number
  /** "files", "dump", "state", or the name of an image. */
  readonly Content: string
}

export interface BackupOutcome {
  readonly Name: string
  readonly Node: string
  /** '' after a success. */
  readonly Error: string
}

export interface VolumeRestoreRequest {
  readonly Volumes?: readonly string[] | undefined
  readonly At?: string | undefined
  readonly As?: string | undefined
  readonly Node?: string | undefined
}

export interface RestoredVolume {
  readonly Name: string
  readonly Node: string
  readonly Time: string
  /** The volume that has the replaced data, or ''. */
  readonly KeptAs: string
}

export interface ClusterRestoreRequest extends BackupTargetRequest {
  readonly RecoveryKey?: string | undefined
  readonly At?: string | undefined
  readonly NoVolumes?: boolean | undefined
  readonly ListenAddr?: string | undefined
  readonly AdvertiseAddr?: string | undefined
  readonly DataPathAddr?: string | undefined
}

/** One step of restoring a cluster. Each has one field. */
export interface RecoveryMessage {
  readonly Restored?: string
  readonly Warning?: string
  /** Something that has a backup was not restored. */
  readonly Missing?: string
}
