/** The backup interface that the API routes use. */
import type { Readable } from 'node:stream'
import type { StartRestoreRequest } from '../../../proto/gen/backup.ts'
import type { BackupSettings, BackupTarget } from '../../../proto/gen/objects.ts'
import type {
  BackupEnableReply,
  BackupEnableRequest,
  ClusterRestoreRequest,
  RecoveryMessage,
  RestoredVolume,
} from '../../shared/api-types/backups.ts'
import type { BackupCommand } from '../../shared/peer/calls/backup.ts'

export interface PlannedBackups {
  readonly before: BackupTarget | undefined
  readonly after: BackupSettings
}

export interface BackupCommands {
  plan(request: BackupEnableRequest, signal: AbortSignal): Promise<PlannedBackups>
  enable(request: BackupEnableRequest, signal: AbortSignal): Promise<BackupEnableReply>
  /** Runs a command on the coordinator `nodeId`. Returns an error message for each repository, or '' for success. */
  run(nodeId: string, command: BackupCommand, signal: AbortSignal): Promise<Readonly<Record<string, string>>>
  restore(request: Partial<StartRestoreRequest>, signal: AbortSignal): Promise<readonly RestoredVolume[]>
  recover(
    request: ClusterRestoreRequest & { readonly atMs: number },
    signal: AbortSignal,
  ): AsyncIterable<RecoveryMessage>
}

/** The parameters for starting a new cluster from a backup of the cluster's state. */
export interface RestoreParameters {
  readonly listenAddr: string
  readonly advertiseAddr: string
  readonly dataPathAddr: string
  /** The backup key, of the form `SWMBAK-1-…`. */
  readonly key: string
  /** The encrypted backup. */
  readonly backup: Readable
}
