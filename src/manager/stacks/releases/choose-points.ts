/** Chooses the restore points of `essaim stack rollback --data`, so that the earlier code finds data that fits together. */
import { PointKind } from '../../../../proto/gen/objects.ts'
import type { Release, ReleasePoint, ReleaseService, RestorePoint } from '../../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument } from '../../../shared/base/errors.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import type { ReadView } from '../../store/index.ts'
import { listMigrationRuns } from '../../volumes/index.ts'
import { mayBeUnsaved } from '../../volumes/writers.ts'
import { isDispensable, listChangedData, listLaterReleases, mayHaveMigratedAtStart } from './data-history.ts'
import { isOtherServer } from './databases.ts'
import type { Draft } from './draft.ts'
import { contentOf, specLeftBy } from './records.ts'
import { isDatabase, listMountsOf, listUnmanagedData, listWrittenVolumes, writesTo } from './stack-data.ts'

export const OTHER_SOURCES = '"essaim volume history VOLUME" lists what else can be restored'

export const refuse = (stack: string, why: string): Error =>
  failedPrecondition('no-data-rollback', `cannot take the data of ${stack} back: ${why}`)

const refuseUnlessKept = (stack: string, name: string, why: string): Error =>
  refuse(stack, `${why}; "--keep ${name}" leaves it as it is, and ${OTHER_SOURCES}`)

interface DataTarget {
  /** The data returns to the time before the release after this one. */
  readonly target: Release
  /** The release whose code ran on that data. */
  readonly code: Release
  /** The volumes and host directories that stay as they are. */
  readonly keep: readonly string[]
}

/** @throws failed-precondition `no-data-rollback`; invalid-argument `bad-release` */
export function choosePoints(draft: Draft, wanted: DataTarget): readonly RestorePoint[] {
  const { view, stack } = draft.writer
  const { number } = wanted.target
  const later = listLaterReleases(view, wanted.target)
  if (later.some((release, index) => release.number !== number + index + 1))
    throw refuse(stack, `the releases after ${number} are no longer kept; ${OTHER_SOURCES}`)
  checkKeptNames(view, wanted.keep, [wanted.code, ...later])
  const points = listFirstPoints(view, wanted, later)
  if (points.length === 0)
    throw refuse(stack, `no release after ${number} has made a restore point that could be used; ${OTHER_SOURCES}`)
  for (const point of points) refuseGap(view, point, later)
  for (const database of contentOf(view, wanted.code).services.filter((entry) => isDatabase(view, entry))) {
    requireDatabase(view, database, { ...wanted, points })
    askAboutSplit(draft, database, points)
  }
  return points
}

function listDataNames(view: ReadView, entry: ReleaseService): readonly string[] {
  const unmanaged = listUnmanagedData(entry.spec).map(({ source }) => source)
  return [...listWrittenVolumes(view, entry).map(({ name }) => name), ...unmanaged]
}

/** A misspelt name would restore the very volume that the user wants to keep. */
function checkKeptNames(view: ReadView, keep: readonly string[], releases: readonly Release[]): void {
  if (keep.length === 0) return
  const mounted = releases
    .flatMap((release) => contentOf(view, release).services)
    .flatMap((entry) => listDataNames(view, entry))
  const known = new Set([...mounted, ...releases.flatMap(({ points }) => points.map(({ volumeName }) => volumeName))])
  const unknown = keep.find((name) => !known.has(name))
  if (unknown !== undefined)
    throw invalidArgument('bad-release', `invalid --keep ${unknown}: use one of ${[...known].sort().join(', ')}`)
}

/** Each volume returns to the point of the first release that has changed it. */
function listFirstPoints(
  view: ReadView,
  { code, keep }: DataTarget,
  later: readonly Release[],
): readonly RestorePoint[] {
  const seen = new Set<string>()
  const points: RestorePoint[] = []
  for (const release of later) {
    for (const entry of listChangedData(view, release)) {
      const { volumeId, volumeName, point, failure } = entry
      if (seen.has(volumeId) || keep.includes(volumeName) || !isKnownTo(view, code, entry)) continue
      seen.add(volumeId)
      if (lacksUnsavedData(view, entry) || isDispensable(release, entry)) continue
      const lack = `release ${release.number} has no restore point of ${volumeName}, because ${failure || 'it has ended too early'}`
      if (point === undefined) throw refuseUnlessKept(code.stack, volumeName, lack)
      points.push(point)
    }
  }
  return points
}

/** Redis saves when it stops. So only the point before a migration, for which it keeps running, may lack its data. */
function lacksUnsavedData(view: ReadView, { volumeId, database, point }: ReleasePoint): boolean {
  const volume = view.get('volume', volumeId)
  return database === '' && point?.kind !== PointKind.REPLACED && volume !== undefined && mayBeUnsaved(view, volume)
}

/** A volume that a later release has added holds nothing that the earlier code reads. */
function isKnownTo(view: ReadView, target: Release, { volumeId, point }: ReleasePoint): boolean {
  const volume = view.get('volume', volumeId) ?? point?.volume
  return (
    volume !== undefined && contentOf(view, target).services.some(({ spec }) => listMountsOf(spec, volume).length > 0)
  )
}

/** This finds `service update --image`, and releases from before the upgrade or with the label `off`. */
function mayHaveChanged(view: ReadView, release: Release, isWriter: (entry: ReleaseService) => boolean): boolean {
  const runs = listMigrationRuns(view, release)
  const writers = contentOf(view, release).services.filter(isWriter)
  return writers.some((entry) => {
    if (!isDatabase(view, entry)) return runs.some(({ name }) => name === entry.name)
    const servesNewCode =
      mayHaveMigratedAtStart(release) && findServiceDatabase(entry.spec?.task)?.database.mayHaveNoFiles !== true
    return runs.length > 0 || servesNewCode || isOtherServer(specLeftBy(release, entry), entry.before, true)
  })
}

function refuseGap(view: ReadView, { volume, beforeRelease }: RestorePoint, later: readonly Release[]): void {
  if (volume === undefined) return
  const gap = later
    .filter(({ number }) => number < beforeRelease)
    .find((release) => mayHaveChanged(view, release, ({ spec }) => writesTo(spec, volume)))
  if (gap !== undefined) throw explainGap(gap, volume.name)
}

const explainGap = ({ stack, number }: Release, name: string): Error =>
  refuseUnlessKept(stack, name, `release ${number} may have changed ${name} without a restore point`)

/** With only the other volumes restored, the command would report success and leave the bad migration in place. */
function requireDatabase(
  view: ReadView,
  database: ReleaseService,
  { target, keep, points }: DataTarget & { readonly points: readonly RestorePoint[] },
): void {
  const unsaved = listWrittenVolumes(view, database).filter((volume) => mayBeUnsaved(view, volume))
  const settled = [...keep, ...unsaved.map(({ name }) => name), ...points.map(({ volume }) => volume?.name)]
  const missing = listDataNames(view, database).find((name) => !settled.includes(name))
  const gap = listLaterReleases(view, target).find((release) =>
    mayHaveChanged(view, release, ({ name }) => name === database.name),
  )
  if (missing !== undefined && gap !== undefined) throw explainGap(gap, missing)
}

/** A database may keep its tables and its log in two volumes. */
function askAboutSplit({ writer, questions }: Draft, database: ReleaseService, points: readonly RestorePoint[]): void {
  const volumes = listWrittenVolumes(writer.view, database)
  const moments = new Set(volumes.map(({ id }) => points.find(({ volume }) => volume?.id === id)?.beforeRelease))
  if (moments.size < 2) return
  const names = volumes.map(({ name }) => name).join(', ')
  const Text = `the volumes ${names} would be from different times. The database ${database.name} may not start on them, or corrupt them`
  questions.push({ ID: `split-volumes:${database.name}`, Text })
}
