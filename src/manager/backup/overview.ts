/** Computes what is backed up when. Pure. */
import { BackupItem, VolumeSource, type BackupOverview } from '../../../proto/gen/backup.ts'
import {
  BackupRepository,
  BackupSettings,
  NodeState,
  TaskState,
  type Backup,
  type Volume,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import { createdDateOf, isInFuture, toWaitStart } from '../../shared/base/dates.ts'
import { formatStrayData } from '../../shared/volumes/volume-notices.ts'
import { findBackupProblems, formatProblem, type BackupFacts } from '../../shared/problems/index.ts'
import { isUnhealthy } from '../../shared/service-spec/process.ts'
import type { Times } from '../automation/index.ts'
import { isSameTask } from '../task-rules/same-spec.ts'
import { computeDigest, isChangeDue } from './changes.ts'
import { listNeededImages } from './images.ts'
import { isHalted } from '../../shared/service-spec/stops.ts'
import { countRestores } from './state/index.ts'
import { isAutomationPaused } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import {
  DEFAULT_KEEP,
  DEFAULT_SCHEDULE,
  findDumper,
  findShadowed,
  findUncovered,
  HOURLY_SCHEDULE,
  IMAGE_REPOSITORY,
  isHourly,
  listCovered,
  parseSchedule,
  repositoryOf,
  STATE_REPOSITORY,
  tasksOf,
  type MountingService,
} from './coverage.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { planTest } from './tests.ts'
import { planBackup } from './timing.ts'
import { BACKUP } from './policy.ts'

/**
 * - `off`: the cluster makes no backups.
 * - `waiting`: the first backup is not made yet.
 * - `incomplete`: the service keeps data beside the volume, Redis could not save, or the state lacks the history.
 * - `test-failed`: the last restore test has failed.
 * - `excluded`, `unused`, `removed`: no more backups are made, because of a label, or because the service or the volume
 *   is gone.
 */
type ItemState =
  | 'ok'
  | 'off'
  | 'waiting'
  | 'overdue'
  | 'failed'
  | 'damaged'
  | 'incomplete'
  | 'test-failed'
  | 'excluded'
  | 'unused'
  | 'removed'

/** A new volume gets its first backup after this time, when its application has set itself up. */
const FIRST_BACKUP_MS = 10 * 60_000
export const MAX_PAUSE_MS = 60_000
/** A dump may wait for a lock during a long migration. */
const MAX_SILENCE_MS = 30 * 60_000
/** Freeing space reads the repository's directories and rewrites packs, so it is done once a day at most. */
const PRUNE_PERIOD_MS = 20 * 3_600_000

interface Facts {
  readonly view: ReadView
  readonly settings: BackupSettings
  /** The cluster makes backups. */
  readonly isActive: boolean
  /** The cluster tests its backups by itself. */
  readonly isTesting: boolean
  readonly times: Times
  readonly nowMs: number
}

export function settingsOf(view: ReadView): BackupSettings {
  return view.cluster()?.backup ?? BackupSettings.fromPartial({ schedule: DEFAULT_SCHEDULE, keep: DEFAULT_KEEP })
}

export function isReadOnly(view: ReadView): boolean {
  const { target, restores } = settingsOf(view)
  return target !== undefined && restores !== countRestores(view.index)
}

export function storedRepository(view: ReadView, id: string): BackupRepository {
  return view.get('backupRepository', id) ?? BackupRepository.fromPartial({ id })
}

export function computeOverview(view: ReadView, nowMs: number): BackupOverview {
  const settings = settingsOf(view)
  const readOnly = isReadOnly(view)
  const isActive = settings.enabled && !readOnly
  const isTesting = isActive && !settings.testsOff
  const facts: Facts = { view, settings, isActive, isTesting, times: parseSchedule(settings.schedule), nowMs }
  const volumes = volumeItems(facts)
  const items = [...(settings.target ? clusterItems(facts, volumes) : []), ...volumes]
  const restoring = new Map([...view.list('volume')].map((volume) => [restoredFrom(volume), volume.operation]))
  // Backups that the target has lost may return, and then need their data.
  const mayPrune = ({ id = '', expired = [], prunedAtMs = 0, damage = '' }: Partial<BackupRepository> = {}): boolean =>
    isActive &&
    damage === '' &&
    expired.length > 0 &&
    nowMs >= toWaitStart(prunedAtMs, nowMs) + PRUNE_PERIOD_MS &&
    !restoring.has(id)
  return {
    settings,
    readOnly,
    automationPaused: isAutomationPaused(view),
    nowMs,
    items: items.map((item) => ({
      ...item,
      prune: mayPrune(item.repository),
      restore: restoring.get(item.repository?.id ?? ''),
    })),
    warnings: findBackupProblems(toBackupFacts(view, items)).map(formatProblem),
  }
}

export function toBackupFacts(view: ReadView, items: readonly BackupItem[]): BackupFacts {
  const settings = settingsOf(view)
  const readOnly = isReadOnly(view)
  const services = [...view.list('service')]
  const uncovered =
    settings.enabled && !readOnly ? services.flatMap((service) => findUncovered(view, service) ?? []) : []
  return {
    settings,
    readOnly,
    automationPaused: isAutomationPaused(view),
    items,
    uncovered,
    shadowed: services.flatMap((service) => findShadowed(view, service) ?? []),
  }
}

function restoredFrom({ operation }: Volume): string | undefined {
  return operation?.kind?.$case === 'restore' ? operation.kind.value.repository : undefined
}

function clusterItems(facts: Facts, volumes: readonly BackupItem[]): readonly BackupItem[] {
  const { view, settings, times, nowMs } = facts
  const state = plannedItem(
    facts,
    storedRepository(view, STATE_REPOSITORY),
    [times],
    Math.min(settings.enabledAtMs, nowMs),
  )
  // The state has the list of backups. A restore of the cluster knows only those that it lists.
  // An extra backup does not count, because it expires long before the backups of the volumes.
  const { backups = [], failure } = state.repository ?? {}
  const savedMs = backups.findLast(({ extra }) => extra !== true)?.timeMs ?? 0
  const isBehind = volumes.some(
    ({ repository }) => toWaitStart(repository?.backups.at(-1)?.recordedAtMs ?? 0, nowMs) > savedMs,
  )
  const isDue = isBehind && failure === undefined
  const digest = facts.isActive ? computeDigest(view) : undefined
  // Images are saved with the state. They have a time of their own only after a failure.
  const repository = storedRepository(view, IMAGE_REPOSITORY)
  const images = repository.failure
    ? plannedItem(facts, repository, [times], nowMs)
    : idleItem(repository, facts.isActive ? 'ok' : 'off')
  return [
    {
      ...state,
      ...(state.state === 'ok' && findMissingHistory(backups.at(-1))),
      dueMs: isDue ? Math.min(state.dueMs, nowMs) : state.dueMs,
      digest,
      isChangeDue: failure === undefined && isChangeDue(view, digest, backups.at(-1), nowMs),
    },
    { ...images, images: listNeededImages(view) },
  ]
}

function findMissingHistory(last: Backup | undefined): { state: ItemState; problem: string } | undefined {
  if (!last?.unsaved) return undefined
  return { state: 'incomplete', problem: `the backup lacks the history and the audit log: ${last.unsaved}` }
}

function volumeItems(facts: Facts): readonly BackupItem[] {
  const { view, settings } = facts
  const { existing, users, wanting, groups } = listCovered(view)
  const included = groups.flatMap((group) => {
    const times = isHourly(view, settings, group) ? parseSchedule(HOURLY_SCHEDULE) : facts.times
    return group.map((volume) => includedItem({ ...facts, times }, volume, wanting(volume), group))
  })
  const others = existing
    .filter((volume) => wanting(volume).length === 0)
    .map((volume) =>
      idleItem(
        { ...storedRepository(view, repositoryOf(volume.id)), volume },
        users.get(volume)?.length ? 'excluded' : 'unused',
      ),
    )
  const ids = new Set(existing.map(({ id }) => id))
  const removed = [...view.list('backupRepository')].filter(({ volume }) => volume && !ids.has(volume.id))
  return [...included, ...others, ...removed.map((repository) => idleItem(repository, 'removed'))]
}

function idleItem(repository: BackupRepository, state: ItemState): BackupItem {
  const problem = repository.damage
  return { ...BackupItem.create(), repository, state: problem === '' ? state : 'damaged', problem }
}

function includedItem(
  facts: Facts,
  volume: Volume,
  users: readonly MountingService[],
  group: readonly Volume[],
): BackupItem {
  const { view, settings, times } = facts
  const repository = { ...storedRepository(view, repositoryOf(volume.id)), volume }
  const schedules = users.map(({ policy }) => policy.times ?? times)
  const createdMs = toWaitStart(createdDateOf(volume.meta), facts.nowMs)
  const firstMs = Math.min(createdMs + FIRST_BACKUP_MS, ...schedules.map((each) => each.after(createdMs)))
  const item = plannedItem(facts, repository, schedules, Math.max(firstMs, Math.min(settings.enabledAtMs, facts.nowMs)))
  const source = { ...toSource(view, volume, users), group: group[0]?.id ?? '' }
  // A move or a restore ends soon, so the backup waits for it.
  const isBusy = group.some(({ operation }) => operation)
  return {
    ...item,
    ...(item.state === 'ok' && findFlaw(repository, users, source)),
    source,
    dueMs: isBusy ? 0 : item.dueMs,
    testDueMs: facts.isTesting && !source.untested && !isBusy ? planTest(repository, facts.nowMs) : 0,
  }
}

/** Says why a backup that has succeeded cannot be relied on. */
function findFlaw(
  { backups, test }: BackupRepository,
  users: readonly MountingService[],
  { untested }: VolumeSource,
): { readonly state: ItemState; readonly problem: string } | undefined {
  const { stray, unsaved } = backups.at(-1) ?? {}
  if (unsaved)
    return {
      state: 'incomplete',
      problem: `the backup lacks the newest data, because Redis could not save: ${unsaved}`,
    }
  if (stray && !users.some(({ policy }) => policy.excludesPath(stray.path))) {
    const problem = `the backup lacks data of the service: ${formatStrayData(stray)}; mount the volume at ${stray.path}`
    return { state: 'incomplete', problem }
  }
  return test?.error && !untested ? { state: 'test-failed', problem: test.error } : undefined
}

function plannedItem(
  facts: Facts,
  repository: BackupRepository,
  schedules: readonly Times[],
  firstMs: number,
): BackupItem {
  if (!facts.isActive) return idleItem(repository, 'off')
  const { failure, backups, damage } = repository
  const lastMs = backups.at(-1)?.timeMs
  // Extra backups do not postpone scheduled backups.
  const scheduledMs = backups.findLast(({ extra }) => extra !== true)?.timeMs
  const { dueMs: plannedMs, overdueMs } = planBackup(schedules, { lastMs: scheduledMs, firstMs, failure })
  // The next result also corrects the dates that a wrong clock has left.
  const dueMs = isInFuture(failure?.atMs ?? lastMs ?? 0, facts.nowMs) ? facts.nowMs : plannedMs
  const item = { ...idleItem(repository, lastMs === undefined ? 'waiting' : 'ok'), dueMs }
  if (damage !== '') return item
  if (failure) return { ...item, state: 'failed', problem: failure.reason }
  return facts.nowMs > overdueMs ? { ...item, state: 'overdue' } : item
}

function toSource(view: ReadView, volume: Volume, users: readonly MountingService[]): VolumeSource {
  const limitOf = (name: 'maxPauseMs' | 'maxSilenceMs'): number | undefined =>
    users.flatMap(({ policy }) => policy[name] ?? []).sort((left, right) => left - right)[0]
  const source = {
    ...VolumeSource.create(),
    volume,
    maxPauseMs: limitOf('maxPauseMs') ?? MAX_PAUSE_MS,
    maxSilenceMs: limitOf('maxSilenceMs') ?? MAX_SILENCE_MS,
    untested: users.every(({ policy }) => policy.test === 'false'),
    obstacle: obstacleOf(view, volume),
  }
  const dumper = findDumper(users)
  const activeTasks = dumper
    ? tasksOf(view, dumper, volume).filter((task) => task.desiredState <= TaskState.RUNNING && !isHalted(task))
    : []
  // The files of a service that is stopped or scaled to zero are saved instead.
  if (dumper === undefined || activeTasks.length === 0) return source
  const running = activeTasks.filter(({ status }) => status?.state === TaskState.RUNNING || isUnhealthy(status))
  const containerId = running.find((task) => mayRunDump(dumper.service, task))?.status?.container?.containerId
  if (containerId !== undefined) return { ...source, containerId, dumpCommand: dumper.policy.dump?.command ?? '' }
  return {
    ...source,
    obstacle: source.obstacle || `no task of ${nameOf(dumper.service)} runs that could make the dump`,
  }
}

/** Returns why the volume cannot be read now, or ''. */
export function obstacleOf(view: ReadView, { nodeId, hostname, missing, setBack, operation, name }: Volume): string {
  if (view.get('node', nodeId)?.status?.state !== NodeState.READY) return `node ${hostname} is not ready`
  if (setBack) return `volume ${name} has older data, because its disk was set back`
  if (missing) return `node ${hostname} does not find the data of ${name}`
  return operation ? `volume ${name} is being moved or replaced` : ''
}

interface BackupSummary {
  /** The column of `volume ls`: "3h ago", "failed, last 2d ago", or '' without backups. */
  readonly backup: string
  /** There is a backup, and nothing is known to be wrong with it. */
  readonly hasBackup: boolean
  readonly hasCurrentBackup: boolean
}

/** Returns a summary by the id of each volume. */
export function summarizeBackups(view: ReadView, nowMs: number): ReadonlyMap<string, BackupSummary> {
  const items = settingsOf(view).target ? computeOverview(view, nowMs).items : []
  return new Map(
    items.map(({ repository, state }) => {
      const lastMs = repository?.backups.at(-1)?.timeMs
      const last = lastMs === undefined ? '' : `${formatAge(nowMs - lastMs)} ago`
      const isPlain = ['ok', 'waiting', 'unused'].includes(state)
      const backup = isPlain ? last : `${state}${last && `, last ${last}`}`
      const hasBackup = lastMs !== undefined && !['damaged', 'test-failed', 'incomplete'].includes(state)
      return [repository?.volume?.id ?? '', { backup, hasBackup, hasCurrentBackup: hasBackup && isPlain }]
    }),
  )
}

function formatAge(ms: number): string {
  const minutes = Math.max(0, Math.floor(ms / 60_000))
  if (minutes < 120) return `${minutes}m`
  return minutes < 48 * 60 ? `${Math.floor(minutes / 60)}h` : `${Math.floor(minutes / (24 * 60))}d`
}

/**
 * The author of a dump command was authorised for the service's present spec. An older task may have more privileges.
 */
function mayRunDump({ spec }: Service, task: Task): boolean {
  const label = `${BACKUP}.dump`
  if (task.serviceAnnotations?.labels[label] === spec?.annotations?.labels[label]) return true
  return isSameTask(spec?.task, task.spec && { ...task.spec, placement: spec?.task?.placement })
}
