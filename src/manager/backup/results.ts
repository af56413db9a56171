/** Stores the results of backups, and applies the retention rules. Pure. */
import type { BackupResult } from '../../../proto/gen/backup.ts'
import { Volume, type Backup, type BackupFailure, type BackupRepository } from '../../../proto/gen/objects.ts'
import type { DateRange } from '../../shared/base/clock.ts'
import { CLOCK_SKEW_MS, correctDates, isInFuture } from '../../shared/base/dates.ts'
import { DATABASE_FACTS_LEVEL } from '../../shared/base/feature-level.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import {
  IMAGE_REPOSITORY,
  isHourly,
  listCovered,
  repositoryOf,
  retentionOf,
  STATE_REPOSITORY,
  usersOf,
} from './coverage.ts'
import { listNeededImages } from './images.ts'
import { settingsOf, storedRepository } from './overview.ts'
import type { RetentionRule } from '../../shared/backups/retention-rule.ts'
import { selectKept, STATE_EXTRAS, withHourly } from './retention.ts'

type Outcome = NonNullable<BackupResult['outcome']>

/** Beyond this, the oldest stay at the target for ever. It happens if the target never allows a deletion. */
const MOST_EXPIRED = 2_000
/** Beyond this, the oldest lost backups are forgotten. */
const MOST_LOST = 500

export function applyResult(view: WriteView, { repository: id, outcome }: BackupResult, date: DateRange): void {
  if (outcome === undefined) return
  const nowMs = date.latestMs
  const volume = view.get('volume', id.slice(repositoryOf('').length))
  const stored = withCorrectDates(
    storedRepository(view, id),
    date,
    outcome.$case === 'saved' ? outcome.value.timeMs : nowMs,
  )
  const before = volume ? { ...stored, volume: toDescription(volume) } : stored
  const after = withOutcome(before, toStorable(view, outcome), nowMs)
  const isNew = outcome.$case === 'saved' && id !== IMAGE_REPOSITORY
  writeRepository(view, isNew ? keepOnly(after, selectKeptAt(date, after, findRule(view, volume))) : after)
  if (isNew && id === STATE_REPOSITORY) writeRepository(view, withNeededImages(view, nowMs))
}

function toStorable(view: ReadView, outcome: Outcome): Outcome {
  if (outcome.$case !== 'saved' || (view.cluster()?.featureLevel ?? 0) >= DATABASE_FACTS_LEVEL) return outcome
  return { ...outcome, value: { ...outcome.value, unsaved: undefined } }
}

/** @param nextMs the date of the next backup in the list */
function withCorrectDates(repository: BackupRepository, date: DateRange, nextMs: number): BackupRepository {
  // The dates of an image say which states need it. They are not in order.
  if (repository.id === IMAGE_REPOSITORY) return repository
  const datesMs = correctDates(
    repository.backups.map(({ timeMs }) => timeMs),
    date,
    nextMs,
  )
  const backups = repository.backups.map((backup, index) => {
    const timeMs = datesMs[index] ?? backup.timeMs
    return timeMs === backup.timeMs ? backup : { ...backup, timeMs, recordedAtMs: timeMs }
  })
  return { ...repository, backups }
}

/**
 * After the clock has jumped forward, new backups count separately. Their new day or month must not expire an old one.
 */
function selectKeptAt(
  { earliestMs }: DateRange,
  { id, backups }: BackupRepository,
  rule: RetentionRule,
): readonly Backup[] {
  const extraRule = id === STATE_REPOSITORY ? STATE_EXTRAS : undefined
  const series = Map.groupBy(backups, ({ timeMs }) => isInFuture(timeMs, earliestMs, CLOCK_SKEW_MS))
  const kept = new Set([...series.values()].flatMap((each) => selectKept(each, rule, extraRule)))
  return backups.filter((backup) => kept.has(backup))
}

/** The cluster's state has no volume. It is saved after each backup of any volume. */
function findRule(view: ReadView, volume: Volume | undefined): RetentionRule {
  const settings = settingsOf(view)
  const rule = retentionOf(settings, volume ? usersOf(view, volume) : [])
  if (volume && volume.driver?.name !== REPLICATED) return rule
  const groups = listCovered(view).groups.filter((group) => !volume || group.some(({ id }) => id === volume.id))
  return groups.some((group) => isHourly(view, settings, group)) ? withHourly(rule) : rule
}

function toDescription({ id, name, labels, driver, hostname, claims }: Volume): Volume {
  return { ...Volume.create(), id, name, labels, driver, hostname, claims }
}

function withOutcome(repository: BackupRepository, outcome: Outcome, nowMs: number): BackupRepository {
  const { backups, expired, failure } = repository
  switch (outcome.$case) {
    case 'saved': {
      const others = backups.filter(({ snapshotId }) => snapshotId !== outcome.value.snapshotId)
      return { ...repository, backups: [...others, { ...outcome.value, recordedAtMs: nowMs }], failure: undefined }
    }
    case 'complete':
      return { ...repository, failure: undefined }
    case 'failed':
      return { ...repository, failure: withFailure(failure, outcome.value, nowMs) }
    case 'lost':
      return withLosses(repository, outcome.value.ids)
    case 'pruned': {
      const left = expired.filter((id) => !outcome.value.ids.includes(id))
      return { ...repository, expired: left, prunedAtMs: nowMs, pruneError: '' }
    }
    case 'pruneFailed':
      return { ...repository, prunedAtMs: nowMs, pruneError: outcome.value }
    case 'verified':
      return { ...repository, verifiedAtMs: nowMs, damage: outcome.value }
    case 'tested':
      return { ...repository, test: { ...outcome.value, atMs: nowMs }, testPostponed: undefined }
    case 'testPostponed':
      return { ...repository, testPostponed: withFailure(repository.testPostponed, outcome.value, nowMs) }
    case 'listed':
      return { ...outcome.value, id: repository.id, meta: repository.meta }
    case 'removed': {
      const findings = { failure: undefined, damage: '', test: undefined, testPostponed: undefined }
      return { ...keepOnly(withLosses(repository, []), []), ...findings }
    }
  }
}

function withFailure(last: BackupFailure | undefined, reason: string, atMs: number): BackupFailure {
  return { reason, atMs, count: (last?.count ?? 0) + 1 }
}

function withLosses(repository: BackupRepository, absent: readonly string[]): BackupRepository {
  const isAbsent = ({ snapshotId }: Backup): boolean => absent.includes(snapshotId)
  const all = [...repository.lost, ...repository.backups].sort((left, right) => left.timeMs - right.timeMs)
  const count = repository.backups.filter(isAbsent).length
  return {
    ...repository,
    backups: all.filter((backup) => !isAbsent(backup)),
    lost: all.filter(isAbsent).slice(-MOST_LOST),
    damage: count > 0 ? `the target has lost ${count} of them` : repository.damage,
  }
}

function keepOnly(repository: BackupRepository, kept: readonly Backup[]): BackupRepository {
  const dropped = repository.backups.filter((backup) => !kept.includes(backup)).map(({ snapshotId }) => snapshotId)
  return { ...repository, backups: kept, expired: [...repository.expired, ...dropped].slice(-MOST_EXPIRED) }
}

/**
 * Keeps an image while a service or a kept release uses it, or a kept backup of the state is from the time of its use.
 */
function withNeededImages(view: ReadView, nowMs: number): BackupRepository {
  const used = new Set(listNeededImages(view).map(({ reference }) => reference))
  const states = storedRepository(view, STATE_REPOSITORY).backups
  const stored = storedRepository(view, IMAGE_REPOSITORY)
  // An image with a date in the future may belong to any earlier state.
  const backups = stored.backups.map((backup) => ({
    ...backup,
    timeMs: isInFuture(backup.timeMs, nowMs) ? (states[0]?.timeMs ?? nowMs) : backup.timeMs,
    recordedAtMs: used.has(backup.image) || isInFuture(backup.recordedAtMs, nowMs) ? nowMs : backup.recordedAtMs,
  }))
  const isNeeded = ({ image, timeMs, recordedAtMs }: Backup): boolean =>
    used.has(image) || states.some((state) => state.timeMs >= timeMs && state.timeMs <= recordedAtMs)
  return keepOnly({ ...stored, backups }, backups.filter(isNeeded))
}

/** A repository that lists nothing has no object. */
function writeRepository(view: WriteView, repository: BackupRepository): void {
  const { id, backups, lost, expired, failure, damage } = repository
  const isEmpty = backups.length + lost.length + expired.length === 0 && failure === undefined && damage === ''
  if (view.get('backupRepository', id) === undefined) {
    if (!isEmpty) view.create('backupRepository', repository)
  } else if (isEmpty) view.remove('backupRepository', id)
  else view.update('backupRepository', repository)
}
