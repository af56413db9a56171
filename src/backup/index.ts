/**
 * Backups of volumes, of the cluster's state and of images, with restic. docs/design/backups.md describes the design.
 *
 * Promises:
 * - A listed backup is complete, and has all volumes of a task as they were at one moment.
 * - Only managers have the target's credentials and the recovery key. A worker reaches a repository only while it saves
 *   or restores that volume, and can neither change nor delete what is there.
 * - A restore changes nothing until the data is complete, and keeps what it replaces.
 *
 * The managers' store decides what is due (src/manager/backup). The caller passes its overview to `advance`
 * while this node is the coordinator, and forwards the calls of other nodes.
 */
import { StartRestoreRequest } from '../../proto/gen/backup.ts'
import type { BackupCommands } from '../api/routes/backups.ts'
import type { PeerContext, StreamContext } from '../peer/index.ts'
import type { VolumeJob } from '../worker/volumes/contract.ts'
import { Coordinator, type CoordinatorComponents } from './coordinator.ts'
import { restoreVolume, saveImage, saveVolumes, type BackupNodeComponents } from './node.ts'
import { COMMAND_REPLY, COMMAND_REQUEST, OPEN_REQUEST } from './protocol.ts'
import { recoverCluster, type RecoveryComponents } from './recovery.ts'
import { RestoreServer, restoreVolumes } from './restores.ts'
import { enableBackups } from './settings.ts'

export type BackupComponents = CoordinatorComponents & BackupNodeComponents & RecoveryComponents

export function createBackups(components: BackupComponents) {
  const coordinator = new Coordinator(components)
  const restores = new RestoreServer(components)
  const commands: BackupCommands = {
    enable: (request, signal) => enableBackups(components, request, signal).finally(components.wake),
    run: async (nodeId, command, signal) =>
      COMMAND_REPLY.parse(
        await components.peers.call(nodeId, 'backup.command', command, { signal, timeoutMs: Infinity }),
      ),
    restore: (request, signal) => restoreVolumes(components, StartRestoreRequest.fromPartial(request), signal),
    recover: (request, signal) => recoverCluster(components, request, signal),
  }
  return {
    coordinator,
    commands,
    restoreVolume: (job: VolumeJob) => restoreVolume(components, job),
    calls: {
      'backup.save': (request: unknown, context: PeerContext) => saveVolumes(components, request, context),
      'backup.save-image': (request: unknown, context: PeerContext) => saveImage(components, request, context),
      'backup.restore': (request: unknown, context: PeerContext) => restores.describe(request, context),
      'backup.command': (request: unknown, { signal }: PeerContext) =>
        coordinator.execute(COMMAND_REQUEST.parse(request), signal),
    },
    streams: {
      'backup.repository': (request: unknown, { caller, accept }: StreamContext) =>
        coordinator.permits.serve(OPEN_REQUEST.parse(request).token, caller.nodeId, accept),
      'backup.restore-stream': (request: unknown, context: StreamContext) => restores.serve(request, context),
    },
  }
}

export type Backups = ReturnType<typeof createBackups>
