/**
 * Backs up volumes, the cluster's state and images with restic. See docs/design/backups.md.
 *
 * Guarantees:
 * - A listed backup is complete, and contains all volumes of a task as they were at the same instant.
 * - Only managers have the target's credentials and the recovery key. A worker can access a repository only while it
 *   saves, tests or restores that volume, and it can neither change nor delete existing backups.
 * - A restore test changes no volume. Its containers have no network and no extra privileges.
 * - A restore changes nothing until the restored data is complete, and it keeps the data that it replaces.
 *
 * The managers decide which jobs are due (src/manager/backup). While this node is the coordinator, the caller must pass
 * their backup overview to `Coordinator.advance`. The caller also forwards the requests of other nodes.
 */
import { StartRestoreRequest } from '../../../proto/gen/backup.ts'
import type { CallHandler, CallName, StreamHandler, StreamName } from '../../shared/peer/index.ts'
import type { VolumeJob } from '../../worker/volumes/contract.ts'
import type { BackupCommands } from './contract.ts'
import { Coordinator, type CoordinatorComponents } from './coordinator.ts'
import { VolumeCopier } from './copier.ts'
import { exportImage, exportVolumes, type ExportComponents } from './export.ts'
import { Mirrors, type MirrorComponents } from './mirrors.ts'
import { restoreVolume, saveImage, saveVolumes, type BackupNodeComponents } from './node.ts'
import { recoverCluster, type RecoveryComponents } from './recovery.ts'
import { testRestore } from './restore-test.ts'
import { RestoreServer, restoreVolumes } from './restores.ts'
import { restoreImage } from './saved-images.ts'
import { enableBackups, planBackups } from './settings.ts'
import { SnapshotLister } from './snapshot-lister.ts'

export type BackupComponents = CoordinatorComponents &
  BackupNodeComponents &
  RecoveryComponents &
  ExportComponents &
  MirrorComponents

export type BackupCall = Extract<CallName, `backup.${string}`>
export type BackupStream = Extract<StreamName, `backup.${string}`>

export function createBackups(components: BackupComponents) {
  const coordinator = new Coordinator(components)
  const restores = new RestoreServer(components)
  const copier = new VolumeCopier(components)
  const mirrors = new Mirrors(components)
  const snapshots = new SnapshotLister(components)
  const commands: BackupCommands = {
    plan: (request, signal) => planBackups(components, request, signal),
    enable: (request, signal) => enableBackups(components, request, signal).finally(components.wake),
    run: (nodeId, command, signal) =>
      components.peers.call(nodeId, 'backup.command', command, { signal, timeoutMs: Infinity }),
    restore: (request, signal) => restoreVolumes(components, StartRestoreRequest.fromPartial(request), signal),
    recover: (request, signal) => recoverCluster(components, request, signal),
  }
  const calls: { readonly [Name in BackupCall]: CallHandler<Name> } = {
    'backup.save': (request, context) => saveVolumes(components, mirrors, request, context),
    'backup.save-image': (request, context) => saveImage(components, request, context),
    'backup.restore-image': ({ reference }, { signal }) => restoreImage(components, reference, signal).then(() => ({})),
    'backup.test': (request, context) => testRestore(components, request, context),
    'backup.test-plan': async ({ token }, { caller }) => coordinator.permits.readPlan(token, caller.nodeId),
    'backup.jobs': async () => coordinator.listJobs(),
    'backup.list-snapshots': ({ repositories }, { signal }) => snapshots.list(repositories, signal),
    'backup.restore': (request, context) => restores.describe(request, context),
    'backup.command': (request, { signal }) => coordinator.execute(request, signal),
  }
  const streams: { readonly [Name in BackupStream]: StreamHandler<Name> } = {
    'backup.repository': ({ token }, { caller, accept }) => coordinator.permits.serve(token, caller.nodeId, accept),
    'backup.restore-stream': (request, context) => restores.serve(request, context),
    'backup.export-volumes': (request, context) => exportVolumes(components, request, context),
    'backup.export-image': (request, context) => exportImage(components, request, context),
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
