/** Determines how a stack's releases have changed its data, and which restore points can undo that. Pure. */
import { ReleaseOrigin, ReleaseState, StepKind, StepState } from '../../../../../proto/gen/objects.ts'
import type { Release, ReleasePoint, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { ReleaseEffect } from '../../../../shared/risks/index.ts'
import type { ReadView } from '../../../store/index.ts'
import { isLost } from '../../../task-rules/task-life.ts'
import { formatRun, isUndone, listMigrationRuns, listMissingRuns } from '../../../volumes/index.ts'
import { listStackVolumes, mayWriteTo, type MigrationRun } from '../../../volumes/index.ts'
import { findMigratingCommand } from './commands.ts'
import { imageOf } from './databases.ts'
import { contentOf, isChange, isSameVersion, isWrite, listReleases, releaseId, specLeftBy } from './records.ts'
import { runsOnce } from './specs.ts'
import { hasLiveChanges, isVersion } from './unverified.ts'

/** Returns true once a rollback has put the older data in place. */
export const hasExchangedData = ({ steps }: Release): boolean =>
  steps.some(({ kind, state }) => kind === StepKind.EXCHANGE && state === StepState.DONE)

/**
 * Returns the release's point entries for the volumes that it may have changed. A failed release may have stopped
 * before it touched some volumes.
 */
export function listChangedData(view: ReadView, release: Release): readonly ReleasePoint[] {
  const { points, steps } = release
  if (hasExchangedData(release) || listMigrationRuns(view, release).length > 0) return points
  const hasStarted = (kind: StepKind, name: string): boolean =>
    steps.some((step) => step.kind === kind && step.name === name && step.startedAtMs > 0)
  return points.filter(({ database, bestEffort }) =>
    bestEffort ? hasWritten(release) : hasStarted(StepKind.UPDATE, database) && !hasStarted(StepKind.REVERT, database),
  )
}

const hasWritten = ({ steps }: Release): boolean => steps.some((step) => isWrite(step) && step.startedAtMs > 0)

/** Returns true if the release started new code without declaring a migration. Such code may migrate at startup. */
export function mayHaveMigratedAtStart(release: Release): boolean {
  return release.points.length > 0 && release.points.every(({ bestEffort }) => bestEffort) && hasWritten(release)
}

/**
 * Returns true if a data rollback is worth advising although this best-effort point is missing, so that it may need
 * `--keep`. This requires a declared migration. Without one, the volume might hold the database, as with SQLite.
 */
const isDispensable = (release: Release, { bestEffort, point }: ReleasePoint): boolean =>
  bestEffort !== undefined &&
  point === undefined &&
  release.steps.some(({ kind }) => kind === StepKind.JOB) &&
  !mayHaveMigratedAtStart(release)

/** Returns true if the volume had an earlier point that can stand in for the best-effort point of the release. */
export const hasSubstitute = ({ bestEffort }: ReleasePoint): boolean => (bestEffort?.newestPointMs ?? 0) > 0

/** Returns whether a release deploys code. Applying variables counts if it changes an image. */
export function isDeployment(view: ReadView, release: Release): boolean {
  if (release.origin !== ReleaseOrigin.VARIABLES) return release.origin === ReleaseOrigin.DEPLOY
  return contentOf(view, release).services.some(({ spec, before }) => before && imageOf(spec) !== imageOf(before))
}

/**
 * Returns the release that `rollback --data` undoes by default.
 *
 * Plain rollbacks, restarts and changes of single services are skipped, because users often try those first. So are
 * releases that changed nothing, or failed before they touched the data.
 */
export function findLastDeployment(view: ReadView, stack: string): Release | undefined {
  return listReleases(view, stack).find((release) => {
    if (isRestart(view, release)) return false
    if (isDeployment(view, release) && isVersion(view, release)) return release.steps.some(isChange)
    return hasChangedData(view, release)
  })
}

/** Returns true for a deployment that has only started the same versions again, as after `compose down`. */
export function isRestart(view: ReadView, release: Release): boolean {
  if (release.origin !== ReleaseOrigin.DEPLOY || hasExchangedData(release)) return false
  const names = release.steps.filter(isChange).map(({ name }) => name)
  const { services } = contentOf(view, release)
  const changed = services.filter(({ name, preStartOf }) => preStartOf === '' && names.includes(name))
  const restartsAny = changed.some(({ endsStop, startsEnded, isRecreated }) => endsStop ?? startsEnded ?? isRecreated)
  return restartsAny && changed.every(({ spec, before }) => isSameVersion(spec, before))
}

/** Returns the version whose code ran after `release` ended: itself, or the release it rolled back to. */
export function findCodeAfter(view: ReadView, release: Release): Release | undefined {
  const left = listLeftSpecs(view, release)
  const hasSameCode = (earlier: Release): boolean => {
    const specs = listLeftSpecs(view, earlier)
    return specs.length === left.length && specs.every((spec) => left.some((each) => isSameVersion(spec, each)))
  }
  if (isVersion(view, release)) return release
  const earlier = listReleases(view, release.stack).filter(
    (each) => each.number < release.number && isVersion(view, each),
  )
  // A command's release may have started other versions of its dependencies. Before the first deployment, these are
  // no application to return to.
  const hasStartedOthers = release.state === ReleaseState.COMPLETE && earlier.length > 0
  return earlier.find(hasSameCode) ?? (hasStartedOthers ? release : undefined)
}

function listLeftSpecs(view: ReadView, release: Release): readonly ServiceSpec[] {
  const specs = contentOf(view, release).services.flatMap((entry) => specLeftBy(release, entry) ?? [])
  return specs.filter((spec) => !runsOnce(spec))
}

/**
 * Returns the `rollback --data` target that undoes this release and no earlier release. The target may be a failed
 * release: the stack may have run for weeks after that release's migration, and those writes must be kept. It is
 * never the record of a `stack rm`, which has no code and has changed no data.
 *
 * A command that has run the release's new code before it counts as a part of the release.
 */
export function findStateBefore(view: ReadView, undone: Release): Release | undefined {
  const migration = undone.origin === ReleaseOrigin.ROLLBACK ? undefined : findMigratingCommand(view, undone)
  const { stack, number } = migration ?? undone
  return listReleases(view, stack)
    .filter((release) => release.number < number)
    .filter((release) => hasRun(view, release) || hasChangedData(view, release))
    .filter((release) => contentOf(view, release).services.some(({ spec }) => spec !== undefined))
    .find((release) => findCodeAfter(view, release) !== undefined)
}

/** Unlike `isVersion`, this includes the releases of builds and commands. */
const hasRun = (view: ReadView, release: Release): boolean =>
  release.state === ReleaseState.COMPLETE || hasLiveChanges(view, release)

const hasChangedData = (view: ReadView, release: Release): boolean =>
  listChangedData(view, release).length > 0 || listMigrationRuns(view, release).length > 0

/** Returns the `rollback --data` target that combines the code of `target` with its newest data before `undone`. */
export function findStateFor(view: ReadView, target: Release, undone: Release): Release {
  const state = findStateBefore(view, undone)
  if (state !== undefined && findCodeAfter(view, state)?.number === target.number) return state
  return undone.number > target.number ? target : findFirstDeployment(view, target)
}

/** Returns the releases after `target`, the oldest first. */
export function listLaterReleases(view: ReadView, { stack, number }: Release): readonly Release[] {
  return listReleases(view, stack)
    .filter((release) => release.number > number)
    .reverse()
}

/** Follows a chain of rollbacks to the release that first deployed the code. */
function findFirstDeployment(view: ReadView, release: Release): Release {
  const earlier = view.get('release', releaseId(release.stack, release.rollbackTo))
  return earlier === undefined ? release : findFirstDeployment(view, earlier)
}

/** Returns the migrations by which the current data differs from the schema that `target` expects. */
export function listSchemaDifferences(view: ReadView, target: Release): readonly ReleaseEffect[] {
  const volumes = listStackVolumes(view, target.stack)
  // If the migration can write to none of the stack's volumes, its database is external, so its changes remain.
  const stays = (run: MigrationRun): boolean => {
    const written = volumes.filter((volume) => mayWriteTo(view, run, volume))
    return written.length === 0 || written.some(({ origin }) => origin === undefined || !isUndone(origin, run))
  }
  const later = listLaterReleases(view, findFirstDeployment(view, target))
  const left = later.flatMap((release) => listMigrationRuns(view, release)).filter(stays)
  const missing = volumes.flatMap((volume) => listMissingRuns(view, volume, target.number))
  const migrating = later.filter(({ number }) => left.some((run) => run.release === number))
  // The code of `target` has run until the next release that went live.
  const next = migrating.find((release) => release.number > target.number && hasRun(view, release))
  const undone = next ?? migrating.at(-1)

  const effects = left.map(toRemainingMigration)
  if (undone && hasAllPoints(view, undone)) effects.push(adviseDataRollback(view, findStateFor(view, target, undone)))
  for (const run of new Set(missing.map(formatRun))) effects.push({ kind: 'missing-migration', run })
  return effects
}

export function toRemainingMigration(run: MigrationRun): ReleaseEffect {
  return { kind: 'remaining-migration', run: formatRun(run), completed: run.completed }
}

/** Returns true if the release changed data, and all of that data has restore points on nodes that are not lost. */
export function hasAllPoints(view: ReadView, release: Release): boolean {
  const changed = listChangedData(view, release).filter((entry) => !isDispensable(release, entry))
  const isRestorable = (entry: ReleasePoint): boolean =>
    entry.point === undefined ? hasSubstitute(entry) : !isLost(view.get('node', entry.point.nodeId))
  return changed.length > 0 && changed.every(isRestorable)
}

/** Names the command that returns to the data of `target`, and what it costs. */
export function adviseDataRollback(view: ReadView, target: Release): ReleaseEffect {
  const { stack, number } = target
  const undone = listLaterReleases(view, target).find((release) => hasChangedData(view, release))?.number ?? number + 1
  return { kind: 'restorable-data', stack, target: number, undone }
}

/**
 * Returns advice on how to undo the data changes of earlier failed releases too. The argument is the last complete
 * release before those failures.
 */
export function adviseFurtherBack({ stack, number }: Release): ReleaseEffect {
  return { kind: 'restorable-earlier-data', stack, target: number }
}

/** Returns advice on how to recover the data that a `rollback --data` has replaced. */
export function adviseUndo(view: ReadView, rollback: Release): string {
  const { stack, number, points } = rollback
  const before = findStateBefore(view, rollback)
  const next = before && listLaterReleases(view, before).find((release) => hasChangedData(view, release))
  if (before !== undefined && (next?.number ?? number) === number)
    return `to undo it, run "essaim stack rollback --data ${stack} ${before.number}"`
  // No rollback can return to the code that a failed release left, so suggest restoring only the volumes.
  const kept = points.filter(({ point }) => point !== undefined)
  if (kept[0] === undefined) return 'the data that it has replaced was out of reach'
  const names = kept.map(({ volumeName }) => volumeName).join(' ')
  return `to get the replaced data back, run "essaim volume restore --point ${kept[0].id} ${names}"`
}
