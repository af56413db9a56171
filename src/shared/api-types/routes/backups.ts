/** Backups of volumes and of the cluster. Deployers see only the volumes of their stacks. */
import * as z from 'zod/mini'
import { FLAG, INTEGER, TEXT, TEXTS, TIME, type Infer, type RouteTable } from './declaration.ts'

export const BackupTargetRequest = z.object({
  /** The target: `s3:…`, `sftp:…`, `rest:…` or a directory. */
  URL: z.optional(TEXT),
  /** The user of a REST server, or the access key for S3. */
  User: z.optional(TEXT),
  /** The password, or the secret key for S3. */
  Password: z.optional(TEXT),
  /** The private key for SFTP. */
  SSHKey: z.optional(TEXT),
  /** The public key of the SFTP server. Default: the one that it shows. */
  HostKey: z.optional(TEXT),
  /** The region of the S3 bucket. */
  Region: z.optional(TEXT),
  /** The certificate authority of the target's HTTPS server, as PEM. */
  CA: z.optional(TEXT),
})
export type BackupTargetRequest = Infer<typeof BackupTargetRequest>

/** A field that is absent keeps its value. */
export const BackupEnableRequest = z.object({
  ...BackupTargetRequest.shape,
  /** A cron expression; `0 3 * * *` at first. */
  Schedule: z.optional(TEXT),
  /** The retention; `last=3,daily=7,weekly=4,monthly=6` at first. */
  Keep: z.optional(TEXT),
  /** `weekly` or `off`. */
  Tests: z.optional(TEXT),
  /** Lets a restored cluster write to the target. */
  TakeOver: z.optional(FLAG),
})
export type BackupEnableRequest = Infer<typeof BackupEnableRequest>

export const BackupEnableReply = z.object({
  /** Only the first time. */
  RecoveryKey: z.optional(TEXT),
  /** The keys of an SFTP server that were accepted without a check. */
  HostKey: z.optional(TEXT),
  /** The target whose backups are no longer listed. */
  FormerURL: z.optional(TEXT),
})
export type BackupEnableReply = Infer<typeof BackupEnableReply>

/** What an admin has set, without credentials. */
export const BackupSettingsJson = z.object({
  URL: TEXT,
  Region: TEXT,
  CA: TEXT,
  /** One key in each line. */
  HostKey: TEXT,
  /** '' for the default, with which replicated volumes get more frequent backups. */
  Schedule: TEXT,
  Keep: TEXT,
  Tests: z.enum(['weekly', 'off']),
  /** Which of `User`, `Password` and `SSHKey` have a value. */
  Credentials: TEXTS,
})
export type BackupSettingsJson = Infer<typeof BackupSettingsJson>

export const BackupPlan = z.object({ ...BackupSettingsJson.shape, ChangedCredentials: TEXTS })
export type BackupPlan = Infer<typeof BackupPlan>

export const RestoreTestResult = z.object({
  Time: TIME,
  /** `files` were restored, a `service` started on them, or a `dump` was read. */
  Kind: TEXT,
  /** '' if it has passed. */
  Error: TEXT,
})
export type RestoreTestResult = Infer<typeof RestoreTestResult>

export const BackupActivity = z.object({
  Kind: z.enum(['save', 'prune', 'verify', 'test', 'restore']),
  /** False while it waits for other jobs. */
  Running: FLAG,
  Since: TIME,
  /** Transferred so far, after compression and deduplication. 0 if unknown. */
  Bytes: INTEGER,
})
export type BackupActivity = Infer<typeof BackupActivity>

export const BackupEntry = z.object({
  ID: TEXT,
  Time: TIME,
  Size: INTEGER,
  /** "files", "dump", "state", or the name of an image. */
  Content: TEXT,
})
export type BackupEntry = Infer<typeof BackupEntry>

/** The cluster's state, its images, or a volume. */
export const BackupSubject = z.object({
  /** The directory at the target. */
  Repository: TEXT,
  /** '' unless it is a volume. */
  VolumeID: TEXT,
  Name: TEXT,
  Node: TEXT,
  /**
   * `ok`, `off`, `waiting`, `overdue`, `failed`, `damaged`, `test-failed`, `incomplete`, `excluded`, `unused` or
   * `removed`.
   */
  State: TEXT,
  Problem: TEXT,
  Next: z.nullable(TIME),
  Verified: z.nullable(TIME),
  /** The last restore test that has come to a result. */
  Test: z.nullable(RestoreTestResult),
  /** What is being done with its backups now. */
  Job: z.nullable(BackupActivity),
  /** What a user should know about the newest backup, or ''. */
  Warning: TEXT,
  /** The oldest first. */
  Backups: z.array(BackupEntry),
})
export type BackupSubject = Infer<typeof BackupSubject>

export const BackupStatus = z.object({
  Enabled: FLAG,
  ReadOnly: FLAG,
  URL: TEXT,
  Schedule: TEXT,
  Keep: TEXT,
  /** How often the cluster tests its backups by itself. */
  Tests: z.enum(['weekly', 'off']),
  Items: z.array(BackupSubject),
  Warnings: TEXTS,
  /** Only for admins. */
  Settings: z.optional(BackupSettingsJson),
})
export type BackupStatus = Infer<typeof BackupStatus>

export const BackupOutcome = z.object({
  Name: TEXT,
  Node: TEXT,
  /** '' after a success. */
  Error: TEXT,
  /** After a test: see `RestoreTestResult.Kind`. */
  TestKind: z.optional(TEXT),
  /** After a backup: see `BackupSubject.Warning`. */
  Warning: z.optional(TEXT),
})
export type BackupOutcome = Infer<typeof BackupOutcome>

export const VolumeRestoreRequest = z.object({
  /** NAME, NAME@NODE or the id of each volume. They are replaced together. */
  Volumes: z.optional(TEXTS),
  /** The newest backup up to this time is used. */
  At: z.optional(TEXT),
  /** The other volumes of the same tasks that stay as they are. Each must be either here or in `Volumes`. */
  Keep: z.optional(TEXTS),
  /** The name of a new volume to restore into. */
  As: z.optional(TEXT),
  /** The node that gets the data. */
  Node: z.optional(TEXT),
  /** The stack that owns the new volume. By default, its name decides. */
  Stack: z.optional(TEXT),
})
export type VolumeRestoreRequest = Infer<typeof VolumeRestoreRequest>

export const RestoredVolume = z.object({
  Name: TEXT,
  Node: TEXT,
  Time: TIME,
  /** The volume that has the replaced data, or ''. */
  KeptAs: TEXT,
  /** The stack that owns the volume, or ''. */
  Stack: TEXT,
  /** Set if the data does not fit the service, as after a migration or a new password. It names the possible fixes. */
  Warning: z.optional(TEXT),
  /** The id of the replaced data in the volume's history. Restoring it undoes this restore. */
  UndoPoint: z.optional(TEXT),
})
export type RestoredVolume = Infer<typeof RestoredVolume>

export const ClusterRestoreRequest = z.object({
  ...BackupTargetRequest.shape,
  /** The key that enabling backups has returned. */
  RecoveryKey: z.optional(TEXT),
  /** The newest backups up to this time are used. */
  At: z.optional(TEXT),
  /** Restores only the state and the images. */
  NoVolumes: z.optional(FLAG),
  /** The three addresses are those of `POST /swarm/init`. */
  ListenAddr: z.optional(TEXT),
  AdvertiseAddr: z.optional(TEXT),
  DataPathAddr: z.optional(TEXT),
})
export type ClusterRestoreRequest = Infer<typeof ClusterRestoreRequest>

/** One step of restoring a cluster. Each has one field. */
export const RecoveryMessage = z.object({
  Restored: z.optional(TEXT),
  Warning: z.optional(TEXT),
  /** Something that has a backup was not restored. */
  Missing: z.optional(TEXT),
  /** What to do next, in several lines. It comes last. */
  Advice: z.optional(TEXT),
})
export type RecoveryMessage = Infer<typeof RecoveryMessage>

const FOR_EACH_VOLUME = {
  long: true,
  query: z.object({
    /** NAME, NAME@NODE or the id of a volume. Default: everything to which the command applies. */
    volume: z._default(TEXTS, []),
  }),
  reply: z.array(BackupOutcome),
}

export const BACKUP_ROUTES = {
  /** Returns the settings, and the backups of each volume. */
  'GET /backups': { role: 'deployer', reply: BackupStatus },
  /** Turns backups on, or changes their settings. */
  'POST /backups/enable': { role: 'admin', long: true, body: BackupEnableRequest, reply: BackupEnableReply },
  /** Checks settings and a changed target, and returns them as they would be stored. Changes nothing. */
  'POST /backups/plan': { role: 'admin', long: true, body: BackupEnableRequest, reply: BackupPlan },
  /** Turns backups off, and keeps those that exist. */
  'POST /backups/disable': { role: 'admin' },
  /** Lets a restored cluster start the automation that was paused, such as following git. */
  'POST /backups/resume': { role: 'admin' },
  /** Returns the recovery key. */
  'POST /backups/key': { role: 'admin', reply: z.object({ RecoveryKey: TEXT }) },
  /** Makes backups now. */
  'POST /backups/save': { role: 'deployer', ...FOR_EACH_VOLUME },
  /** Reads backups to find corruption. */
  'POST /backups/verify': { role: 'admin', ...FOR_EACH_VOLUME },
  /** Tests that backups can be restored. */
  'POST /backups/test': { role: 'admin', ...FOR_EACH_VOLUME },
  /** Cancels the jobs that work on backups. */
  'POST /backups/cancel': { role: 'admin', ...FOR_EACH_VOLUME },
  /** Removes all backups of volumes, which must be named. */
  'POST /backups/remove': { role: 'admin', ...FOR_EACH_VOLUME },
  /** Restores volumes. */
  'POST /backups/restore': { role: 'deployer', long: true, body: VolumeRestoreRequest, reply: z.array(RestoredVolume) },
  /** Makes this node the first manager of a cluster that is restored from its backups. */
  'POST /backups/restore-cluster': { role: 'admin', long: true, body: ClusterRestoreRequest, lines: RecoveryMessage },
  /** Returns the cluster's state as an encrypted file. The header X-Essaim-Backup-Key has the key. */
  'POST /swarm/snapshot': { role: 'admin', long: true, download: 'application/octet-stream' },
  /** Starts a cluster from the file of `POST /swarm/snapshot`, with the same header. Returns the node's id. */
  'POST /swarm/restore': {
    role: 'admin',
    long: true,
    query: z.object({
      /** The three addresses are those of `POST /swarm/init`. */
      listenAddr: z._default(TEXT, ''),
      advertiseAddr: z._default(TEXT, ''),
      dataPathAddr: z._default(TEXT, ''),
    }),
    upload: 'application/octet-stream',
    reply: TEXT,
  },
} satisfies RouteTable
