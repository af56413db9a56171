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
  /** `weekly` or `off`. */
  readonly Tests?: string | undefined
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
  /** How often the cluster tests its backups by itself. */
  readonly Tests: 'weekly' | 'off'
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
  /** ok, off, waiting, overdue, failed, damaged, test-failed, incomplete, excluded, unused or removed. */
  readonly State: string
  readonly Problem: string
  readonly Next: string | null
  readonly Verified: string | null
  /** The last restore test that has come to a result. */
  readonly Test: RestoreTestResult | null
  /** What is being done with its backups now. */
  readonly Job: BackupActivity | null
  /** What a user should know about the newest backup, or ''. */
  readonly Warning: string
  /** The oldest first. */
  readonly Backups: readonly BackupEntry[]
}

export interface RestoreTestResult {
  readonly Time: string
  /** `files` were restored, a `service` started on them, or a `dump` was read. */
  readonly Kind: string
  /** '' if it has passed. */
  readonly Error: string
}

export interface BackupActivity {
  readonly Kind: 'save' | 'prune' | 'verify' | 'test' | 'restore'
  /** False while it waits for other jobs. */
  readonly Running: boolean
  readonly Since: string
  /** Transferred so far, after compression and deduplication. 0 if unknown. */
  readonly Bytes: number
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
  /** After a test: see `RestoreTestResult.Kind`. */
  readonly TestKind?: string | undefined
  /** After a backup: see `BackupSubject.Warning`. */
  readonly Warning?: string | undefined
}

export interface VolumeRestoreRequest {
  readonly Volumes?: readonly string[] | undefined
  readonly At?: string | undefined
  readonly As?: string | undefined
  readonly Node?: string | undefined
  readonly Stack?: string | undefined
}

export interface RestoredVolume {
  readonly Name: string
  readonly Node: string
  readonly Time: string
  /** The volume that has the replaced data, or ''. */
  readonly KeptAs: string
  /** The stack that owns the volume, or ''. */
  readonly Stack: string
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
