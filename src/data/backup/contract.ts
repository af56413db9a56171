/** What the API's routes see of the backups. */
import type { Readable } from 'node:stream'
import type { StartRestoreRequest } from '../../../proto/gen/backup.ts'
import type {
  BackupEnableReply,
  BackupEnableRequest,
  ClusterRestoreRequest,
  RecoveryMessage,
  RestoredVolume,
} from '../../shared/api-types/backups.ts'
import type { BackupCommand } from '../../shared/peer/calls/backup.ts'

export interface BackupCommands {
  enable(request: BackupEnableRequest, signal: AbortSignal): Promise<BackupEnableReply>
  /** Lets the coordinator `nodeId` run a command. Returns an error or '' for each repository. */
  run(nodeId: string, command: BackupCommand, signal: AbortSignal): Promise<Readonly<Record<string, string>>>
  restore(request: Partial<StartRestoreRequest>, signal: AbortSignal): Promise<readonly RestoredVolume[]>
  recover(
    request: ClusterRestoreRequest & { readonly atMs: number },
    signal: AbortSignal,
  ): AsyncIterable<RecoveryMessage>
}

/** Starts a new cluster from a backup of its state. */
export interface RestoreParameters {
  readonly listenAddr: string
  readonly advertiseAddr: string
  readonly dataPathAddr: string
  /** `SWMBAK-1-…` */
  readonly key: string
  /** The encrypted backup. */
  readonly backup: Readable
}
