/** The jobs of the coordinator. Each reads the overview when it starts, and stores its results when it ends. */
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
import { BUILT_PREFIX } from '../../shared/base/built-images.ts'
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
import type { StrayData } from '../../shared/base/volume-notices.ts'
import type { ImageService } from '../../runtime/image/index.ts'
import type { Gateway } from './gateway.ts'
import { deriveSnapshotKey } from './keys.ts'
import type { Granted, Permits } from './permits.ts'
import type { JobErrors, SaveRequest } from '../../shared/peer/calls/backup.ts'
import { IMAGES, STATE, type TargetSession } from './session.ts'

export interface BackupJobComponents {
  readonly clock: Clock
  readonly control: ControlClient
  readonly peers: Peers
  readonly images: Pick<ImageService, 'distribution'>
  /** Returns the file of `essaim swarm snapshot`. */
  snapshotState(key: string, signal: AbortSignal): AsyncIterable<{ readonly data: Uint8Array }>
}

export interface BackupJob extends BackupJobComponents {
  readonly overview: BackupOverview
  readonly session: TargetSession
  readonly permits: Pick<Permits, 'offerPlan'>
  /** Lets a node use a repository until the result is disposed. */
  grant(repository: string, nodeId: string, access: 'append' | 'read'): Granted
  /** When a registry last offered each image. */
  readonly offeredAtMs: Map<string, number>
  readonly signal: AbortSignal
  record(results: readonly BackupResult[]): Promise<void>
}

const REGISTRY_TIMEOUT_MS = 30_000
/** A registry is asked about an image once a day, because it may count each question as a pull. */
const REGISTRY_PERIOD_MS = 20 * 3_600_000
const REASON_LENGTH = 500

export const repositoryOf = (item: BackupItem | undefined): BackupRepository => item?.repository as BackupRepository

export function findItem({ items }: BackupOverview, id: string): BackupItem | undefined {
  return items.find(({ repository }) => repository?.id === id)
}

/** Returns a text that is safe to store and to print. It may come from a worker or a container. */
export function toReason(error: unknown): string {
  const text = toSafeText(messageOf(error)) || 'unknown error'
  // restic's conclusion is at the end.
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
 * Sets aside the backups that the target no longer has, and brings back those that it has again: a server in trouble may
 * answer "not found" for a while. Returns the backups that are there.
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

const findMaxSilence = (items: readonly BackupItem[]): number =>
  Math.max(0, ...items.map(({ source }) => source?.maxSilenceMs ?? 0))

/** Lets a node save the volumes of one group. Either all of them get a backup, or none. */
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
      dataId: source?.volume?.secretHash ?? '',
      generation: source?.volume?.generation ?? 0,
      permit,
      ...(source?.dumpCommand && { dump: { containerId: source.containerId, command: source.dumpCommand } }),
    })),
  }
  const askedMs = clock.monotonicMs()
  const {
    sizes,
    holes = [],
    strays = [],
    badLinks = [],
    capturedAfterMs,
  } = await peers.call(nodeId, 'backup.save', request, { signal, timeoutMs: Infinity }).catch((error: unknown) => {
    throw parts.map(({ gateway }) => gateway.failure).find(Boolean) ?? error
  })
  // The worker's word counts only within the time of the call.
  const timeMs = job.overview.nowMs + Math.ceil(Math.min(askedMs + capturedAfterMs, clock.monotonicMs()) - startMs)
  const results: BackupResult[] = []
  for (const [index, part] of parts.entries()) {
    const sizeBytes = sizes[index] ?? 0
    const holeBytes = holes[index] ?? 0
    const fields = {
      timeMs,
      sizeBytes,
      holeBytes,
      stray: toStray(strays[index]),
      // This is from before the capture. A migration that has ended since may not be in the backup.
      origin: part.source?.volume?.origin,
      badLink: badLinks[index] ? toReason(badLinks[index]) : undefined,
      dump: part.source?.dumpCommand !== '',
    }
    results.push(saved(repositoryOf(part).id, { ...fields, snapshotId: await commit(part.gateway) }))
  }
  await job.record(results)
}

/**
 * Lets the node of a group restore its newest backups, and start its services on them. Returns the error of each
 * repository, or ''. Throws if the test could not be made.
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
  const reply = await job.peers.call(nodeId, 'backup.test', request, { signal: job.signal, timeoutMs: Infinity })
  const results = parts.map(({ repository, gateway }, index) => {
    const { kind, error } = reply[index] ?? { kind: 'files', error: 'the node has sent no result' }
    return { repository, value: { atMs: 0, kind, error: error && toReason(gateway.failure ?? error) } }
  })
  // This throws if the target does not answer, which is no fault of the backup.
  for (const { repository, value } of results) if (value.error !== '') await recordLosses(job, repository)
  await job.record(
    results.map(({ repository: { id }, value }) => ({ repository: id, outcome: { $case: 'tested', value } })),
  )
  return Object.fromEntries(results.map(({ repository, value }) => [repository.id, value.error]))
}

export async function saveState(job: BackupJob): Promise<void> {
  const { control, session, signal } = job
  await prepare(job, repositoryOf(findItem(job.overview, STATE)))
  // Every backup that was recorded before this time is listed in the snapshot.
  const { nowMs: timeMs, settings } = await control.getBackups({}, signal)
  async function* file(): AsyncGenerator<Buffer> {
    for await (const { data } of job.snapshotState(deriveSnapshotKey(settings?.recoveryKey ?? ''), signal))
      yield Buffer.from(data)
  }
  await session.withRestic(STATE, 'append', async (restic, gateway) => {
    const sizeBytes = await restic.saveStream(file(), STATE)
    await job.record([saved(STATE, { timeMs, sizeBytes, snapshotId: await commit(gateway) })])
  })
}

/** Saves each image of a service or a kept release that no registry offers, once. */
export async function saveImages(job: BackupJob): Promise<void> {
  const item = findItem(job.overview, IMAGES)
  const repository = repositoryOf(item)
  const kept = (await recordLosses(job, repository)).map(({ image }) => image)
  const failures: string[] = []
  for (const image of item?.images ?? []) {
    if (kept.includes(image.reference) || (await isInRegistry(job, image))) continue
    await saveImage(job, image.reference).catch((error: unknown) => {
      // Nobody can bring back the lost image of an old release, so it must not make every backup fail.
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
    // A needless backup does less harm than a missing one.
    return false
  }
}

/** Only managers are asked: a worker must not decide what a restored cluster runs. */
async function saveImage(job: BackupJob, reference: string): Promise<void> {
  const { peers, session, signal } = job
  await session.prepare(IMAGES)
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

/** Deletes the expired snapshots, and the data that only they use. */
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

/** Reads all backups of a repository. A target that does not answer is an error, but no damage. */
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
