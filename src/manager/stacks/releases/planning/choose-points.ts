/** Chooses the restore points for `essaim stack rollback --data`, so that the earlier code gets consistent data. */
import { PointKind } from '../../../../../proto/gen/objects.ts'
import type { Release, ReleasePoint, ReleaseService, RestorePoint, Volume } from '../../../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument } from '../../../../shared/base/errors.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import type { ReadView } from '../../../store/index.ts'
import { listMigrationRuns } from '../../../volumes/index.ts'
import { listWriters, mayBeUnsaved } from '../../../volumes/writers.ts'
import { hasExchangedData, listChangedData } from '../model/data-history.ts'
import { listLaterReleases, mayHaveMigratedAtStart } from '../model/data-history.ts'
import { isOtherServer } from '../model/databases.ts'
import type { Draft } from './draft.ts'
import { withCurrentSlotVolumes } from './slot-volumes.ts'
import { chooseSubstitutes, type NeededPoint } from './substitute-points.ts'
import { contentOf, findService, specLeftBy } from '../model/records.ts'
import { isDatabase, listMountsOf, listUnmanagedData, listWrittenVolumes, writesTo } from '../model/stack-data.ts'

export const OTHER_SOURCES = '"essaim volume history VOLUME" lists what else can be restored'

export const refuse = (stack: string, why: string): Error =>
  failedPrecondition('no-data-rollback', `cannot take the data of ${stack} back: ${why}`)

const refuseUnlessKept = (stack: string, name: string, why: string): Error =>
  refuse(stack, `${why}; "--keep ${name}" leaves it as it is, and ${OTHER_SOURCES}`)

interface DataTarget {
  /** The data is restored to its state just before the release that followed `target`. */
  readonly target: Release
  /** The release whose code ran on that data. */
  readonly code: Release
  /** The volumes and host directories that stay as they are. */
  readonly keep: readonly string[]
}

interface Choice {
  readonly point: RestorePoint
  /** The number of the release that the point undoes. */
  readonly undone: number
  /** True if the point is an earlier one, and not that release's own. */
  readonly isSubstitute: boolean
}

/**
 * Returns a restore point for each volume that the rollback must restore.
 * @throws failed-precondition `no-data-rollback`; invalid-argument `bad-release`; the errors of `chooseSubstitutes`
 */
export function choosePoints(draft: Draft, dataTarget: DataTarget): readonly RestorePoint[] {
  const { view, stack } = draft.writer
  const { number } = dataTarget.target
  const later = listLaterReleases(view, dataTarget.target)
  if (later.some((release, index) => release.number !== number + index + 1))
    throw refuse(stack, `the releases after ${number} are no longer kept; ${OTHER_SOURCES}`)
  checkKeptNames(view, dataTarget.keep, [dataTarget.code, ...later])
  const choices = choose(draft, listNeededPoints(view, dataTarget, later))
  const points = choices.map(({ point }) => point)
  if (points.length === 0)
    throw refuse(stack, `no release after ${number} has made a restore point that could be used; ${OTHER_SOURCES}`)
  for (const choice of choices) refuseGap(view, choice, later)
  for (const database of listEntries(view, dataTarget.code).filter((entry) => isDatabase(view, entry))) {
    requireDatabase(view, database, { ...dataTarget, points })
    askAboutSplit(draft, database, choices, later)
  }
  return points
}

/** Returns the services of a release with the slot volumes that were adopted from their tasks later. */
function listEntries(view: ReadView, release: Release): readonly ReleaseService[] {
  return contentOf(view, release).services.map(({ spec, ...entry }) => ({
    ...entry,
    spec: spec && withCurrentSlotVolumes({ ...entry, spec }, findService(view, release.stack, entry.name)?.spec),
  }))
}

function listDataNames(view: ReadView, entry: ReleaseService): readonly string[] {
  const unmanaged = listUnmanagedData(entry.spec).map(({ source }) => source)
  return [...listWrittenVolumes(view, entry).map(({ name }) => name), ...unmanaged]
}

/** Rejects unknown names in `--keep`. A typo would otherwise restore the volume that the user wants to keep. */
function checkKeptNames(view: ReadView, keep: readonly string[], releases: readonly Release[]): void {
  if (keep.length === 0) return
  const mounted = releases
    .flatMap((release) => listEntries(view, release))
    .flatMap((entry) => listDataNames(view, entry))
  const known = new Set([...mounted, ...releases.flatMap(({ points }) => points.map(({ volumeName }) => volumeName))])
  const unknown = keep.find((name) => !known.has(name))
  if (unknown !== undefined)
    throw invalidArgument('bad-release', `invalid --keep ${unknown}: use one of ${[...known].sort().join(', ')}`)
}

/** Returns, for each volume, the first later release that changed it. */
function listNeededPoints(
  view: ReadView,
  { code, keep }: DataTarget,
  later: readonly Release[],
): readonly NeededPoint[] {
  const seen = new Set<string>()
  const needed: NeededPoint[] = []
  for (const release of later) {
    for (const entry of listChangedData(view, release)) {
      const { volumeId, volumeName } = entry
      if (seen.has(volumeId) || keep.includes(volumeName)) continue
      const volume = view.get('volume', volumeId) ?? entry.point?.volume
      if (volume === undefined || !isKnownTo(view, code, volume)) continue
      seen.add(volumeId)
      if (!lacksUnsavedData(view, entry)) needed.push({ release, entry })
    }
  }
  return needed
}

function choose(draft: Draft, needed: readonly NeededPoint[]): readonly Choice[] {
  const substitutes = chooseSubstitutes(draft, needed)
  return needed.map(({ release, entry }) => {
    const { volumeId, volumeName, failure } = entry
    const point = substitutes.get(volumeId) ?? entry.point
    if (point !== undefined) return { point, undone: release.number, isSubstitute: substitutes.has(volumeId) }
    const lack = `release ${release.number} has no restore point of ${volumeName}, because ${failure || 'it has ended too early'}`
    throw refuseUnlessKept(release.stack, volumeName, lack)
  })
}

/**
 * Returns true if the point may lack data that a server had only in memory. Redis saves when it stops, so this affects
 * only points that were taken while it kept running, such as before a migration.
 */
function lacksUnsavedData(view: ReadView, { volumeId, database, point }: ReleasePoint): boolean {
  const volume = view.get('volume', volumeId)
  return database === '' && point?.kind !== PointKind.REPLACED && volume !== undefined && mayBeUnsaved(view, volume)
}

/** Returns whether a service of `target` mounts the volume. The earlier code reads no volume that was added later. */
export function isKnownTo(view: ReadView, target: Release, volume: Volume): boolean {
  return listEntries(view, target).some(({ spec }) => listMountsOf(spec, volume).length > 0)
}

/**
 * Returns whether a release may have changed the data of the matching services, with or without a restore point. This
 * covers `service update --image`, releases that predate restore points, and releases with points turned `off`.
 */
function mayHaveChanged(view: ReadView, release: Release, isWriter: (entry: ReleaseService) => boolean): boolean {
  const runs = listMigrationRuns(view, release)
  const writers = listEntries(view, release).filter(isWriter)
  return writers.some((entry) => {
    if (!isDatabase(view, entry)) return runs.some(({ name }) => name === entry.name)
    const servesNewCode =
      mayHaveMigratedAtStart(release) && findServiceDatabase(entry.spec?.task)?.database.mayHaveNoFiles !== true
    return runs.length > 0 || servesNewCode || isOtherServer(specLeftBy(release, entry), entry.before, true)
  })
}

function refuseGap(view: ReadView, { point: { volume }, undone }: Choice, later: readonly Release[]): void {
  if (volume === undefined) return
  const gap = later
    .filter(({ number }) => number < undone)
    .find((release) => mayHaveChanged(view, release, ({ spec }) => writesTo(spec, volume)))
  if (gap !== undefined) throw explainGap(gap, volume.name)
}

const explainGap = ({ stack, number }: Release, name: string): Error =>
  refuseUnlessKept(stack, name, `release ${number} may have changed ${name} without a restore point`)

/**
 * Refuses the rollback if a database's data may have changed but has no restore point. Restoring only the other volumes
 * would report success and leave the bad migration in place.
 */
function requireDatabase(
  view: ReadView,
  database: ReleaseService,
  { target, keep, points }: DataTarget & { readonly points: readonly RestorePoint[] },
): void {
  const later = listLaterReleases(view, target)
  const exempt = listWrittenVolumes(view, database).filter(
    (volume) => mayBeUnsaved(view, volume) || isUnusedIn(view, later, volume),
  )
  const settled = [...keep, ...exempt.map(({ name }) => name), ...points.map(({ volume }) => volume?.name)]
  const missing = listDataNames(view, database).find((name) => !settled.includes(name))
  const gap = later.find((release) => mayHaveChanged(view, release, ({ name }) => name === database.name))
  if (missing !== undefined && gap !== undefined) throw explainGap(gap, missing)
}

/**
 * Returns true if the volume still has its data from before these releases. For example, a rollback with data has
 * returned to an image that does not declare it.
 */
function isUnusedIn(view: ReadView, releases: readonly Release[], volume: Volume): boolean {
  const mayWrite = (release: Release): boolean =>
    listEntries(view, release).some(
      // A rollback with data stops the earlier version before it takes its points.
      ({ spec, before }) => writesTo(spec, volume) || (writesTo(before, volume) && !hasExchangedData(release)),
    )
  return listWriters(view, volume).length === 0 && !releases.some(mayWrite)
}

/** Asks if a database's volumes would be from different times. Its tables and its log may be in separate volumes. */
function askAboutSplit(
  draft: Draft,
  database: ReleaseService,
  choices: readonly Choice[],
  later: readonly Release[],
): void {
  const { view } = draft.writer
  const findMoment = (volume: Volume): string | number | undefined => {
    const choice = choices.find(({ point }) => point.volume?.id === volume.id)
    if (choice === undefined) return isUnusedIn(view, later, volume) ? later[0]?.number : undefined
    return choice.isSubstitute ? choice.point.id : choice.undone
  }
  const volumes = listWrittenVolumes(view, database)
  if (new Set(volumes.map(findMoment)).size < 2) return
  draft.report({ kind: 'split-volumes', service: database.name, volumes: volumes.map(({ name }) => name) })
}
