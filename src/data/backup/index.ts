/**
 * Backups of volumes, of the cluster's state and of images, with restic. docs/design/backups.md describes the design.
 *
 * Promises:
 * - A listed backup is complete, and has all volumes of a task as they were at one moment.
 * - Only managers have the target's credentials and the recovery key. A worker reaches a repository only while it saves,
 *   tests or restores that volume, and can neither change nor delete what is there.
 * - A restore test changes no volume. What it starts has no network, and no privilege.
 * - A restore changes nothing until the data is complete, and keeps what it replaces.
 *
 * The managers' store decides what is due (src/manager/backup). The caller passes its overview to `advance`
 * while this node is the coordinator, and forwards the calls of other nodes.
 */
import { StartRestoreRequest } from '../../../proto/gen/backup.ts'
import type { CallHandler, CallName, StreamHandler, StreamName } from '../../shared/peer/index.ts'
import type { VolumeJob } from '../../worker/volumes/contract.ts'
import type { BackupCommands } from './contract.ts'
import { Coordinator, type CoordinatorComponents } from './coordinator.ts'
import { VolumeCopier } from './copier.ts'
import { restoreVolume, saveImage, saveVolumes, type BackupNodeComponents } from './node.ts'
import { recoverCluster, type RecoveryComponents } from './recovery.ts'
import { testRestore } from './restore-test.ts'
import { RestoreServer, restoreVolumes } from './restores.ts'
import { restoreImage } from './saved-images.ts'
import { enableBackups } from './settings.ts'

export type BackupComponents = CoordinatorComponents & BackupNodeComponents & RecoveryComponents

export type BackupCall = Extract<CallName, `backup.${string}`>
export type BackupStream = Extract<StreamName, `backup.${string}`>

export function createBackups(components: BackupComponents) {
  const coordinator = new Coordinator(components)
  const restores = new RestoreServer(components)
  const copier = new VolumeCopier(components)
  const commands: BackupCommands = {
    enable: (request, signal) => enableBackups(components, request, signal).finally(components.wake),
    run: (nodeId, command, signal) =>
      components.peers.call(nodeId, 'backup.command', command, { signal, timeoutMs: Infinity }),
    restore: (request, signal) => restoreVolumes(components, StartRestoreRequest.fromPartial(request), signal),
    recover: (request, signal) => recoverCluster(components, request, signal),
  }
  const calls: { readonly [Name in BackupCall]: CallHandler<Name> } = {
    'backup.save': (request, context) => saveVolumes(components, request, context),
    'backup.save-image': (request, context) => saveImage(components, request, context),
    'backup.restore-image': ({ reference }, { signal }) => restoreImage(components, reference, signal).then(() => ({})),
    'backup.test': (request, context) => testRestore(components, request, context),
    'backup.test-plan': async ({ token }, { caller }) => coordinator.permits.readPlan(token, caller.nodeId),
    'backup.jobs': async () => coordinator.listJobs(),
    'backup.restore': (request, context) => restores.describe(request, context),
    'backup.command': (request, { signal }) => coordinator.execute(request, signal),
  }
  const streams: { readonly [Name in BackupStream]: StreamHandler<Name> } = {
    'backup.repository': ({ token }, { caller, accept }) => coordinator.permits.serve(token, caller.nodeId, accept),
    'backup.restore-stream': (request, context) => restores.serve(request, context),
  }
  return {
    coordinator,
    commands,
    fillVolume: (job: VolumeJob) =>
      job.operation.kind?.$case === 'copy' ? copier.prepare(job) : restoreVolume(components, job),
    calls,
    streams,
  }
}

export type Backups = ReturnType<typeof createBackups>
