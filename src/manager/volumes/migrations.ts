/** Compares the migrations that a stack's code expects with those that have run on its data. Pure. */
import { DependencyCondition, StepKind, StepState } from '../../../proto/gen/objects.ts'
import type { DataOrigin, DataOrigin_Migration, Release, Volume } from '../../../proto/gen/objects.ts'
import type { ReleaseDependency, ReleaseService } from '../../../proto/gen/objects.ts'
import { listEffectiveReleases } from '../facts/effective-releases.ts'
import { defineIndex, type ReadView } from '../store/index.ts'
import { runsDatabase } from './databases.ts'
import { servicesUsing } from './mounts.ts'

export type MigrationRun = DataOrigin_Migration

/** Returns true for a job that has to complete before a service starts, such as a migration. */
export function isAwaited(job: ReleaseService, all: readonly ReleaseService[]): boolean {
  return job.preStartOf !== '' || listWaiting(job, all).length > 0
}

/** Returns the entries of `depends_on` that wait for the job to complete. */
export function listWaiting({ name }: ReleaseService, all: readonly ReleaseService[]): readonly ReleaseDependency[] {
  return all
    .flatMap(({ dependsOn }) => dependsOn)
    .filter(({ service, condition }) => service === name && condition === DependencyCondition.COMPLETED)
}

/** Returns the migrations that the release has started. */
export function listMigrationRuns(view: ReadView, { id, number, steps }: Release): readonly MigrationRun[] {
  const services = view.get('releaseContent', id)?.services ?? []
  return steps
    .filter(({ kind, startedAtMs }) => kind === StepKind.JOB && startedAtMs > 0)
    .filter(({ name }) => services.some((job) => job.name === name && isAwaited(job, services)))
    .map(({ name, state, startedAtMs }) => ({
      name,
      release: number,
      startedAtMs,
      completed: state === StepState.DONE,
    }))
}

/**
 * Returns the migration runs that the code of release `number` expects: the last completed run of each migration, up to
 * the release that first deployed this code.
 */
export function listExpectedRuns(view: ReadView, stack: string, number = Infinity): readonly MigrationRun[] {
  const expected = new Map<string, MigrationRun>()
  let limit = number
  for (const release of listEffectiveReleases(view, stack)) {
    if (release.number > limit) continue
    if (release.rollbackTo > 0) limit = release.rollbackTo
    // No deployment can repeat a command of `compose run`.
    const command = view.get('releaseContent', release.id)?.services.find(({ isCommand }) => isCommand)
    for (const run of listMigrationRuns(view, release))
      if (run.completed && run.name !== command?.name && !expected.has(run.name)) expected.set(run.name, run)
  }
  return [...expected.values()]
}

/**
 * Returns true if a restore has reverted the data to a time before this run finished, and the migration has not run
 * again since.
 */
export function isUndone({ migrations, restoredAtMs }: DataOrigin, run: MigrationRun): boolean {
  if (run.startedAtMs > restoredAtMs) return false
  const sameOrLater = migrations.filter(({ name, startedAtMs }) => name === run.name && startedAtMs >= run.startedAtMs)
  return !sameOrLater.some(({ completed }) => completed || !run.completed)
}

/** Returns true if the migration mounts the volume, or can reach it through a database. */
export function mayWriteTo(view: ReadView, { name }: MigrationRun, volume: Volume): boolean {
  if (volume.claims.some(({ serviceName }) => serviceName === name)) return true
  // After `stack rm`, the services are gone, and only the volume's record shows that it holds a database.
  return volume.database !== undefined || servicesUsing(view, volume).some((service) => runsDatabase(view, service))
}

export const VOLUMES_BY_STACK = defineIndex('volume', ({ origin }) => (origin ? [origin.stack] : []))

export const listStackVolumes = (view: ReadView, stack: string): readonly Volume[] =>
  view.byKey(VOLUMES_BY_STACK, stack).filter(({ removing }) => !removing)

/**
 * Returns the migration runs that a release's code expects, but that are missing from the volume's data.
 *
 * @param number the release number; defaults to the current release
 */
export function listMissingRuns(view: ReadView, volume: Volume, number = Infinity): readonly MigrationRun[] {
  const { origin } = volume
  if (origin === undefined || origin.restoredAtMs === 0) return []
  return listExpectedRuns(view, origin.stack, number).filter(
    (run) => isUndone(origin, run) && mayWriteTo(view, run, volume),
  )
}

export const formatRun = ({ name, release }: MigrationRun): string => `${name} of release ${release}`

/**
 * Returns a warning that a restored volume lacks migrations that the code expects, with the possible fixes. Returns ''
 * if no migration is missing.
 */
export function describeMissingRuns(view: ReadView, volume: Volume): string {
  const missing = listMissingRuns(view, volume)
  if (missing.length === 0) return ''
  const stack = volume.origin?.stack ?? ''
  const fitting = listEffectiveReleases(view, stack).find(
    ({ number }) => listMissingRuns(view, volume, number).length === 0,
  )
  const deploy = view.get('gitSource', stack)?.url ? 'stack update --redeploy' : 'stack deploy'
  const problem = `the data of ${volume.name} is older than the migration ${missing.map(formatRun).join(' and ')}, which the code of ${stack} may need`
  const migrate = `"essaim ${deploy} ${stack}" runs the migration again`
  if (fitting === undefined) return `${problem}. ${migrate}`
  return `${problem}. "essaim stack rollback ${stack} ${fitting.number}" returns to the code of that time; ${migrate}`
}
