/**
 * Implements the coordinator's jobs. Each job starts from the current backup overview, and stores its results at the
 * end.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  ImageNeed,
  RestoreTestPlan,
  type BackupItem,
  type BackupOverview,
  type BackupResult,
  type ServiceImage,
} from '../../../proto/gen/backup.ts'
import { Backup, type BackupRepository } from '../../../proto/gen/objects.ts'
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import { BUILT_PREFIX } from '../../shared/releases/built-images.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import type { Clock } from '../../shared/base/clock.ts'
import {
  EssaimError,
  failedPrecondition,
  hasCode,
  internalError,
  messageOf,
  notFound,
} from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { StrayData } from '../../shared/volumes/volume-notices.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import type { Gateway } from './gateway.ts'
import { deriveSnapshotKey } from './keys.ts'
import type { Granted, Permits } from './permits.ts'
import type { JobErrors, SaveRequest } from '../../shared/peer/calls/backup.ts'
import { STREAM_FILE } from './restic.ts'
import { writeHistory, type SavedHistoryComponents } from './saved-history.ts'
import { IMAGES, STATE, type TargetSession } from './session.ts'
import type { Workspace } from './workspace.ts'
import { copyFromWorkers } from './worker-images.ts'

export interface BackupJobComponents extends SavedHistoryComponents {
  readonly workspace: Workspace
  readonly clock: Clock
  readonly control: ControlClient
  readonly peers: Peers
  readonly images: Pick<ImageService, 'distribution'>
  /** Streams a backup of the cluster's state, in the format of `essaim swarm snapshot`. */
  snapshotState(key: string, signal: AbortSignal): AsyncIterable<{ readonly data: Uint8Array }>
}

export interface BackupJob extends BackupJobComponents {
  readonly overview: BackupOverview
  readonly session: TargetSession
  readonly permits: Pick<Permits, 'offerPlan'>
  /** Lets a node use a repository until the result is disposed. */
  grant(repository: string, nodeId: string, access: 'append' | 'read'): Granted
  /** The time at which each image was last found in its registry, by reference. */
  readonly offeredAtMs: Map<string, number>
  readonly signal: AbortSignal
  record(results: readonly BackupResult[]): Promise<void>
}

const REGISTRY_TIMEOUT_MS = 30_000
/** Each image is looked up only about once a day, because a registry may count each request as a pull. */
const REGISTRY_PERIOD_MS = 20 * 3_600_000
const REASON_LENGTH = 500

export const repositoryOf = (item: BackupItem | undefined): BackupRepository => item?.repository as BackupRepository

export function findItem({ items }: BackupOverview, id: string): BackupItem | undefined {
  return items.find(({ repository }) => repository?.id === id)
}

/**
 * Converts an error to a short text that is safe to store and print. The message may come from an untrusted worker or
 * container.
 */
export function toReason(error: unknown): string {
  const text = toSafeText(messageOf(error)) || 'unknown error'
  // Cut out the middle, because restic prints its conclusion at the end.
  const half = REASON_LENGTH / 2
  return text.length <= REASON_LENGTH ? text : `${text.slice(0, half)} … ${text.slice(-half)}`
}

function toStray(stray: StrayData | null | undefined): Backup['stray'] {
  return stray ? { path: toReason(stray.path), mount: toReason(stray.mount), file: toReason(stray.file) } : undefined
}

function saved(repository: string, fields: Partial<Backup>): BackupResult {
  return { repository, outcome: { $case: 'saved', value: Backup.fromPartial(fields) } }
}

async function commit(gateway: Gateway): Promise<string> {
  const snapshotId = await gateway.commit()
  if (snapshotId === undefined) throw internalError('no-snapshot', 'the node has reported a backup, but sent none')
  return snapshotId
}

/**
 * Marks the backups that are missing from the target as lost, and returns the backups that are present. A lost backup
 * that reappears is listed again, because a failing server may respond with "not found" temporarily.
 */
async function recordLosses(job: BackupJob, { id, backups, lost }: BackupRepository): Promise<readonly Backup[]> {
  const ids = await job.session.snapshotIds(id)
  const isPresent = ({ snapshotId }: Backup): boolean => ids.has(snapshotId)
  const all = [...lost, ...backups]
  const absent = all.filter((backup) => !isPresent(backup)).map(({ snapshotId }) => snapshotId)
  if (lost.some(isPresent) || !backups.every(isPresent))
    await job.record([{ repository: id, outcome: { $case: 'lost', value: { ids: absent } } }])
  return all.filter(isPresent)
}

async function prepare(job: BackupJob, repository: BackupRepository): Promise<void> {
  await job.session.prepare(repository.id)
  await recordLosses(job, repository)
}

/** Returns a handler that throws the target's failure, if there was one, in place of the node's error. */
const blameTarget =
  (parts: readonly Granted[]) =>
  (error: unknown): never => {
    throw parts.map(({ gateway }) => gateway.failure).find(Boolean) ?? error
  }

const findMaxSilence = (items: readonly BackupItem[]): number =>
  Math.max(0, ...items.map(({ source }) => source?.maxSilenceMs ?? 0))

/**
 * Asks a node to back up the volumes of one group. Either all the volumes get a backup, or none does.
 *
 * @throws failed-precondition `backup-impossible`; internal `no-snapshot`; unavailable `backup-target`; the errors of
 *   `saveVolumes`
 */
export async function saveGroup(job: BackupJob, items: readonly BackupItem[]): Promise<void> {
  const { clock, peers, signal } = job
  const startMs = clock.monotonicMs()
  const obstacle = items.map(({ source }) => source?.obstacle).find(Boolean)
  if (obstacle !== undefined) throw failedPrecondition('backup-impossible', obstacle)
  const nodeId = items[0]?.source?.volume?.nodeId ?? ''
  for (const item of items) await prepare(job, repositoryOf(item))
  await using held = new AsyncDisposableStack()
  const parts = items.map((item) => ({
    ...item,
    ...held.use(job.grant(repositoryOf(item).id, nodeId, 'append')),
  }))
  const request: SaveRequest = {
    maxPauseMs: Math.min(...items.map(({ source }) => source?.maxPauseMs ?? Infinity)),
    maxSilenceMs: findMaxSilence(items),
    volumes: parts.map(({ source, permit }) => ({
      name: source?.volume?.name ?? '',
      dataId: source?.volume?.dataId ?? '',
      generation: source?.volume?.generation ?? 0,
      permit,
      ...(source?.dumpCommand && { dump: { containerId: source.containerId, command: source.dumpCommand } }),
    })),
  }
  const askedMs = clock.monotonicMs()
  const {
    sizes,
    unsaved = [],
    strays = [],
    badLinks = [],
    capturedAfterMs,
  } = await peers.call(nodeId, 'backup.save', request, { signal, timeoutMs: Infinity }).catch(blameTarget(parts))
  // The worker is not trusted, so limit its capture time to the duration of the call.
  const timeMs = job.overview.nowMs + Math.ceil(Math.min(askedMs + capturedAfterMs, clock.monotonicMs()) - startMs)
  const results: BackupResult[] = []
  for (const [index, part] of parts.entries()) {
    const sizeBytes = sizes[index] ?? 0
    const fields = {
      timeMs,
      sizeBytes,
      unsaved: unsaved[index] && toReason(unsaved[index]),
      stray: toStray(strays[index]),
      // Use the origin from before the capture, because a migration that finished later may not be in the backup.
      origin: part.source?.volume?.origin,
      badLink: badLinks[index] ? toReason(badLinks[index]) : undefined,
      dump: part.source?.dumpCommand !== '',
    }
    results.push(saved(repositoryOf(part).id, { ...fields, snapshotId: await commit(part.gateway) }))
  }
  await job.record(results)
}

/**
 * Asks a group's node to restore the newest backups and to start the services on them. Returns an error message for
 * each repository, or '' if its test has passed.
 *
 * @throws unavailable `backup-target`, or an error of `testRestore`, if the test could not be run
 */
export async function testGroup(job: BackupJob, items: readonly BackupItem[]): Promise<JobErrors> {
  const tested = items.flatMap(({ repository, source }) => {
    const volume = source?.volume
    const backup = repository?.backups.at(-1)
    return repository && volume && backup ? { repository, volume, backup } : []
  })
  const nodeId = tested[0]?.volume.nodeId ?? ''
  const plan = await job.control.getRestoreTest({ volumeIds: tested.map(({ volume }) => volume.id) }, job.signal)
  await using held = new AsyncDisposableStack()
  const parts = tested.map((part) => ({ ...part, ...held.use(job.grant(part.repository.id, nodeId, 'read')) }))
  const volumes = parts.map(({ volume, backup: { snapshotId, dump, sizeBytes }, permit }) => ({
    ...{ name: volume.name, snapshotId, dump, permit },
    sizeBytes: Math.max(sizeBytes, dump ? volume.sizeBytes : 0),
  }))
  using offer = job.permits.offerPlan(nodeId, Buffer.from(RestoreTestPlan.encode(plan).finish()).toString('base64'))
  const request = { volumes, planToken: offer.token, maxSilenceMs: findMaxSilence(items) }
  const reply = await job.peers
    .call(nodeId, 'backup.test', request, { signal: job.signal, timeoutMs: Infinity })
    .catch(blameTarget(parts))
  const results = parts.map(({ repository, gateway }, index) => {
    const { kind, error } = reply[index] ?? { kind: 'files', error: 'the node has sent no result' }
    // A backup that could not be downloaded has not been tested.
    if (error !== '' && gateway.failure) throw gateway.failure
    return { repository, value: { atMs: 0, kind, error: error && toReason(error) } }
  })
  // `recordLosses` throws if the target does not respond, so that an outage is not recorded as a bad backup.
  for (const { repository, value } of results) if (value.error !== '') await recordLosses(job, repository)
  await job.record(
    results.map(({ repository: { id }, value }) => ({ repository: id, outcome: { $case: 'tested', value } })),
  )
  return Object.fromEntries(results.map(({ repository, value }) => [repository.id, value.error]))
}

/**
 * Backs up the cluster's state, with the audit log and the history. If those cannot be written, it records why.
 *
 * @throws unavailable `backup-target`; data-loss `backup-damaged`; internal `program-failed`
 */
export async function saveState(job: BackupJob): Promise<void> {
  const { control, session, signal } = job
  await prepare(job, repositoryOf(findItem(job.overview, STATE)))
  // Read the time first, so that the snapshot lists every backup that was recorded before its timestamp.
  const { nowMs: timeMs, settings } = await control.getBackups({}, signal)
  async function* state(): AsyncGenerator<Uint8Array> {
    for await (const { data } of job.snapshotState(deriveSnapshotKey(settings?.recoveryKey ?? ''), signal)) yield data
  }
  await using directory = await job.workspace.createDirectory()
  const source = join(directory.path, 'state')
  await writeFile(source, state(), { mode: 0o600, signal })
  const { files, error } = await writeHistory(job, directory.path, signal)
  const unsaved = error === undefined ? undefined : toReason(error)
  await session.withRestic(STATE, 'append', async (restic, gateway) => {
    const sizeBytes = await restic.saveFiles([{ source, target: STREAM_FILE }, ...files], STATE)
    await job.record([saved(STATE, { timeMs, sizeBytes, unsaved, snapshotId: await commit(gateway) })])
  })
}

/**
 * Backs up the images of services and of kept releases. Skips images that are in a registry or already have a backup.
 *
 * @throws failed-precondition `image-not-saved`; unavailable `backup-target`
 */
export async function saveImages(job: BackupJob): Promise<void> {
  const item = findItem(job.overview, IMAGES)
  const repository = repositoryOf(item)
  const kept = (await recordLosses(job, repository)).map(({ image }) => image)
  const failures: string[] = []
  for (const image of item?.images ?? []) {
    if (kept.includes(image.reference) || (await isInRegistry(job, image))) continue
    await saveImage(job, image).catch((error: unknown) => {
      // The lost image of an old release cannot be recovered, so it must not make every future backup fail.
      if (image.need === ImageNeed.RUNS || !hasCode(error, 'no-such-image')) failures.push(messageOf(error))
    })
    job.signal.throwIfAborted()
  }
  if (failures.length > 0) throw failedPrecondition('image-not-saved', failures.join('; '))
  await job.record([{ repository: IMAGES, outcome: { $case: 'complete', value: true } }])
}

async function isInRegistry(job: BackupJob, { reference, registryAuth }: ServiceImage): Promise<boolean> {
  const { images, offeredAtMs, overview } = job
  for (const [known, atMs] of offeredAtMs)
    if (Math.abs(overview.nowMs - atMs) > REGISTRY_PERIOD_MS) offeredAtMs.delete(known)
  if (reference.startsWith(BUILT_PREFIX)) return false
  if (offeredAtMs.has(reference)) return true
  const signal = AbortSignal.any([job.signal, AbortSignal.timeout(REGISTRY_TIMEOUT_MS)])
  // eslint-disable-next-line essaim/no-discarded-errors -- in doubt, the image is backed up
  try {
    await images.distribution(reference, { auth: parseRegistryAuth(registryAuth), signal })
    offeredAtMs.set(reference, overview.nowMs)
    return true
  } catch {
    // An unnecessary backup does less harm than a missing backup.
    return false
  }
}

/**
 * Backs up an image from the first manager that has it. Workers never upload one, because they must not control the
 * code that a restored cluster runs.
 */
async function saveImage(job: BackupJob, { reference, need }: ServiceImage): Promise<void> {
  const { peers, session, signal } = job
  await session.prepare(IMAGES)
  // A registry may delete a version whose tag has moved. Older releases are not worth the space on a manager.
  if (need === ImageNeed.RUNS) await copyFromWorkers(job, reference)
  for (const nodeId of peers.managers()) {
    await using granted = job.grant(IMAGES, nodeId, 'append')
    try {
      const request = { reference, permit: granted.permit }
      const sizeBytes = await peers.call(nodeId, 'backup.save-image', request, { signal, timeoutMs: Infinity })
      const snapshotId = await commit(granted.gateway)
      await job.record([saved(IMAGES, { image: reference, timeMs: job.overview.nowMs, sizeBytes, snapshotId })])
      return
    } catch (error) {
      if (!hasCode(error, 'no-such-image') && !hasCode(error, 'node-unreachable'))
        throw granted.gateway.failure ?? error
    }
  }
  const name = reference.split('@')[0] ?? ''
  throw notFound('no-such-image', `neither a registry nor a manager has the image ${name}; load it on a manager`)
}

/**
 * Deletes the expired snapshots, and the data that no other snapshot uses.
 *
 * @throws unavailable `backup-target`; data-loss `backup-damaged`; internal `program-failed`
 */
export async function prune(job: BackupJob, { id, expired, backups }: BackupRepository): Promise<void> {
  const { session } = job
  if (await session.exists(id)) {
    await session.prepare(id)
    for (const snapshotId of expired) await session.target.remove(`${id}/snapshots/${snapshotId}`)
    await session.withRestic(id, 'manage', (restic, gateway) => {
      gateway.requiredSnapshots = backups.map(({ snapshotId }) => snapshotId)
      return restic.prune()
    })
  }
  await job.record([{ repository: id, outcome: { $case: 'pruned', value: { ids: expired } } }])
}

/**
 * Reads all backups of a repository, and records whether they are intact. An unreachable target fails the job, but is
 * not recorded as corruption.
 *
 * @throws failed-precondition `backup-damaged`; data-loss `backup-damaged`; internal `program-failed`; unavailable
 *   `backup-target`
 */
export async function verify(job: BackupJob, repository: BackupRepository): Promise<void> {
  const { id } = repository
  const result = (value: string): BackupResult => ({ repository: id, outcome: { $case: 'verified', value } })
  const present = await recordLosses(job, repository)
  if (repository.backups.some((backup) => !present.includes(backup)))
    throw failedPrecondition('backup-damaged', 'the target has lost some backups; they are no longer listed')
  try {
    if (await job.session.exists(id)) await job.session.withRestic(id, 'read', (restic) => restic.verify())
  } catch (error) {
    if (error instanceof EssaimError && ['program-failed', 'backup-damaged'].includes(error.code))
      await job.record([result(toReason(error))])
    throw error
  }
  await job.record([result('')])
}
