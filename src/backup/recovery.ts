/** `essaim backup restore --cluster`: brings a cluster back from its target. Each step can be repeated. */
import { createReadStream, createWriteStream } from 'node:fs'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { StartRestoreRequest, UpdateBackupsRequest } from '../../proto/gen/backup.ts'
import { NodeState, type Backup } from '../../proto/gen/objects.ts'
import type { ClusterRestoreRequest, RecoveryMessage } from '../api-types/backups.ts'
import { sleep } from '../base/clock.ts'
import { failedPrecondition, invalidArgument, messageOf, notFound, permissionDenied } from '../base/errors.ts'
import type { ImageService } from '../runtime/image/index.ts'
import { findItem, repositoryOf } from './jobs.ts'
import type { RestoreParameters } from './contract.ts'
import { deriveSnapshotKey, parseRecoveryKey } from './keys.ts'
import { restoreVolumes, type RestoreComponents } from './restores.ts'
import { IMAGES, STATE, TargetSession } from './session.ts'
import { hasWrongKey, listStates, locate, toTarget } from './settings.ts'

export interface RecoveryComponents extends RestoreComponents {
  readonly swarm: { restore(request: RestoreParameters): Promise<string> }
  readonly images: Pick<ImageService, 'load' | 'resolve' | 'tag'>
}

const READY_POLL_MS = 100
const READY_TIMEOUT_MS = 120_000

/** Yields what was restored and what is missing. Throws if the cluster's state cannot be restored. */
export async function* recoverCluster(
  components: RecoveryComponents,
  request: ClusterRestoreRequest & { readonly atMs: number },
  signal: AbortSignal,
): AsyncGenerator<RecoveryMessage> {
  const { control } = components
  const isContinued = components.nodeId() !== ''
  if (!isContinued) yield await restoreState(components, request, signal)
  await useTarget(components, request, signal)
  yield* restoreImages(components, signal)
  await untilReady(components, signal)
  const plan = await control.getRecoveryPlan({}, signal)
  if (isContinued && request.atMs !== 0 && plan.groups.length === 0)
    yield {
      Missing:
        '--at has no effect, because the state and the volumes are restored already; for another time, restore ' +
        'volumes by their names, or start again on a fresh machine',
    }
  for (const { repositories } of request.NoVolumes === true ? [] : plan.groups) {
    try {
      const restore = { ...StartRestoreRequest.create(), repositories, atMs: request.atMs }
      for (const { Name, Node, Time } of await restoreVolumes(components, restore, signal))
        yield { Restored: `volume ${Name} on ${Node}, as of ${Time}` }
    } catch (error) {
      signal.throwIfAborted()
      yield { Missing: messageOf(error) }
    }
  }
  for (const name of plan.withoutBackup)
    yield {
      Warning: `volume ${name} has no backup, so its tasks wait; "essaim volume rm --force ${name}" lets them start empty`,
    }
  for (const text of plan.unmetConstraints) yield { Warning: text }
}

/** Only reads the target. The restored store marks the cluster as read-only by itself: see `countRestores`. */
async function restoreState(
  { swarm, workspace }: RecoveryComponents,
  request: ClusterRestoreRequest & { readonly atMs: number },
  signal: AbortSignal,
): Promise<RecoveryMessage> {
  if (request.URL === undefined || request.RecoveryKey === undefined)
    throw invalidArgument('bad-restore', 'the target and the recovery key are required: --from URL --key-file FILE')
  const recoveryKey = parseRecoveryKey(request.RecoveryKey)
  await using session = await TargetSession.open({ target: await toTarget(request), recoveryKey, workspace, signal })
  if (!(await session.exists(STATE))) throw notFound('no-backup', `${request.URL} has no backups of a cluster`)
  const states = await listStates(session).catch((error: unknown) => {
    throw hasWrongKey(error)
      ? permissionDenied('backup-key-wrong', `this recovery key does not open ${request.URL ?? ''}`)
      : error
  })
  const state = states.findLast(({ timeMs }) => request.atMs === 0 || timeMs <= request.atMs)
  if (state === undefined) {
    const oldest = states[0] ? ` that old; the oldest is from ${new Date(states[0].timeMs).toISOString()}` : ' yet'
    throw notFound('no-backup', `the cluster has no backup${oldest}`)
  }
  await using folder = await workspace.createFolder()
  const file = join(folder.path, 'state')
  await session.withRestic(STATE, 'read', (restic) =>
    restic.restoreStream(state.id, (stream) => pipeline(stream, createWriteStream(file))),
  )
  const {
    ListenAddr: listenAddr = '0.0.0.0:2377',
    AdvertiseAddr: advertiseAddr = '',
    DataPathAddr: dataPathAddr = '',
  } = request
  const backup = createReadStream(file)
  await swarm
    .restore({ listenAddr, advertiseAddr, dataPathAddr, key: deriveSnapshotKey(recoveryKey), backup })
    .finally(() => backup.destroy())
  return {
    Restored: `services, secrets, configs, networks and certificates, as of ${new Date(state.timeMs).toISOString()}`,
  }
}

/** The credentials in the backup may be out of date, and a folder is now on this node. */
async function useTarget(components: RecoveryComponents, request: ClusterRestoreRequest, signal: AbortSignal) {
  const { control } = components
  const { readOnly, settings } = await control.getBackups({}, signal)
  if (!readOnly) {
    const advice = 'use a machine that is in no cluster, or restore single volumes by their names'
    throw failedPrecondition('already-in-swarm', `this node is part of a cluster that makes its own backups; ${advice}`)
  }
  if (request.URL === undefined) return
  const target = await locate(components, await toTarget(request, settings?.target), signal)
  await control.updateBackups(UpdateBackupsRequest.fromPartial({ target }), signal)
}

async function* restoreImages(components: RecoveryComponents, signal: AbortSignal): AsyncGenerator<RecoveryMessage> {
  const { control, images, workspace } = components
  const overview = await control.getBackups({}, signal)
  const item = findItem(overview, IMAGES)
  const { target, recoveryKey = '' } = overview.settings ?? {}
  const { backups, failure } = repositoryOf(item)
  if (failure) yield { Warning: `some images had no backup: ${failure.reason}` }
  const needed = backups.filter(
    ({ image }) => item?.images.some(({ reference }) => reference === image) && !has(images, image),
  )
  if (target === undefined || needed.length === 0) return
  await using session = await TargetSession.open({ target, recoveryKey, workspace, signal })
  for (const backup of needed) {
    const name = backup.image.split('@')[0] ?? ''
    yield await loadImage(images, session, backup, signal).then(
      () => ({ Restored: `image ${name}` }),
      (error: unknown) => ({ Missing: `cannot restore the image ${name}: ${messageOf(error)}` }),
    )
  }
}

async function loadImage(
  images: RecoveryComponents['images'],
  session: TargetSession,
  backup: Backup,
  signal: AbortSignal,
) {
  await session.withRestic(IMAGES, 'read', (restic) =>
    restic.restoreStream(backup.snapshotId, (archive) => images.load(archive, { signal })),
  )
  // The archive of an image that was saved by its digest has no name.
  const name = backup.image.split('@')[0] ?? ''
  if (!has(images, name)) await images.tag(images.resolve(backup.image).id, name)
}

function has(images: RecoveryComponents['images'], reference: string): boolean {
  try {
    return images.resolve(reference).id !== ''
  } catch {
    return false
  }
}

async function untilReady({ clock, control, nodeId }: RecoveryComponents, signal: AbortSignal): Promise<void> {
  const limited = AbortSignal.any([signal, AbortSignal.timeout(READY_TIMEOUT_MS)])
  while ((await control.getNode({ reference: nodeId() }, limited)).status?.state !== NodeState.READY)
    await sleep(clock, READY_POLL_MS, limited)
}
