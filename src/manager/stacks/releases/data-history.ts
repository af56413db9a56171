/** Reads from a stack's releases what they have done to its data, and which restore points lead back. Pure. */
import { ReleaseOrigin, ReleaseState, StepKind, StepState } from '../../../../proto/gen/objects.ts'
import type { Release, ReleasePoint } from '../../../../proto/gen/objects.ts'
import type { ReadView } from '../../store/index.ts'
import { isLost } from '../../task-rules/task-life.ts'
import { formatRun, isUndone, listMigrationRuns, listMissingRuns } from '../../volumes/index.ts'
import { listStackVolumes, mayWriteTo, type MigrationRun } from '../../volumes/index.ts'
import { isChange, listReleases, releaseId } from './records.ts'

/** Returns true once a rollback has put the older data in place. */
export const hasExchangedData = ({ steps }: Release): boolean =>
  steps.some(({ kind, state }) => kind === StepKind.EXCHANGE && state === StepState.DONE)

/** Returns the entries of the volumes that the release may have changed. It may have failed before it came to that. */
export function listChangedData(view: ReadView, release: Release): readonly ReleasePoint[] {
  const { points, steps } = release
  if (hasExchangedData(release) || listMigrationRuns(view, release).length > 0) return points
  const hasStarted = (kind: StepKind, name: string): boolean =>
    steps.some((step) => step.kind === kind && step.name === name && step.startedAtMs > 0)
  return points.filter(
    ({ database }) => hasStarted(StepKind.UPDATE, database) && !hasStarted(StepKind.REVERT, database),
  )
}

/**
 * Returns the release that `rollback --data` undoes by default. People first try a plain rollback or change a service,
 * so such releases do not count. Neither does one that has changed nothing, or has failed before it came to the data.
 */
export function findLastDeployment(view: ReadView, stack: string): Release | undefined {
  return listReleases(view, stack).find((release) => {
    if (release.origin === ReleaseOrigin.DEPLOY && release.state === ReleaseState.COMPLETE)
      return release.steps.some(isChange)
    return listChangedData(view, release).length > 0 || listMigrationRuns(view, release).length > 0
  })
}

/** Returns the releases after `target`, the oldest first. */
export function listLaterReleases(view: ReadView, { stack, number }: Release): readonly Release[] {
  return listReleases(view, stack)
    .filter((release) => release.number > number)
    .reverse()
}

/** Returns the release that has first deployed the code of this one. */
function findFirstDeployment(view: ReadView, release: Release): Release {
  const earlier = view.get('release', releaseId(release.stack, release.rollbackTo))
  return earlier === undefined ? release : findFirstDeployment(view, earlier)
}

/** Returns a sentence for each migration by which the current data differs from what the code of `target` knows. */
export function describeSchemaDifferences(view: ReadView, target: Release): readonly string[] {
  const volumes = listStackVolumes(view, target.stack)
  // Without such a volume, the migration has written to a database outside the stack.
  const stays = (run: MigrationRun): boolean => {
    const written = volumes.filter((volume) => mayWriteTo(view, run, volume))
    return written.length === 0 || written.some(({ origin }) => origin === undefined || !isUndone(origin, run))
  }
  const first = findFirstDeployment(view, target)
  const later = listLaterReleases(view, first)
  const left = later.flatMap((release) => listMigrationRuns(view, release)).filter(stays)
  const missing = volumes.flatMap((volume) => listMissingRuns(view, volume, target.number))
  const hasPoints = later.some((release) => release.number === left[0]?.release && hasAllPoints(view, release))
  return [
    ...left.map(describeLeftRun),
    ...(hasPoints ? [adviseDataRollback(first)] : []),
    ...new Set(
      missing.map((run) => `the restored data lacks the migration ${formatRun(run)}, which a rollback does not run`),
    ),
  ]
}

function describeLeftRun(run: MigrationRun): string {
  if (run.completed) return `the migration ${formatRun(run)} stays in place`
  return `the migration ${formatRun(run)} has not completed, but may have written; that stays in place`
}

/** Returns true if the release has changed data, and has a point on a living node for all of it. */
export function hasAllPoints(view: ReadView, release: Release): boolean {
  const changed = listChangedData(view, release)
  return (
    changed.length > 0 && changed.every(({ point }) => point !== undefined && !isLost(view.get('node', point.nodeId)))
  )
}

export const adviseDataRollback = ({ stack, number }: Release): string =>
  `"essaim stack rollback --data ${stack} ${number}" takes the data back too, without what was written since`
