/** Decides in which order the services of a release are changed. Pure. */
import { DependencyCondition, StepKind, type ReleaseDependency } from '../../../../../proto/gen/objects.ts'
import type { ReleaseService, ReleaseStep, Service } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { invalidArgument } from '../../../../shared/base/errors.ts'
import { isAwaited } from '../../../volumes/index.ts'
import { newStep } from './records.ts'
import { runsOnce } from './specs.ts'

type Needs = (name: string) => readonly ReleaseDependency[]

export const after = (service: string): ReleaseDependency => ({
  service,
  condition: DependencyCondition.AFTER,
  optional: false,
})

/**
 * Sorts names so that dependencies come first. Otherwise keeps the given order.
 *
 * @throws invalid-argument `compose-file` for a cycle
 */
export function sortByNeeds(names: readonly string[], needsOf: Needs): readonly string[] {
  const order = new Set<string>()
  const visit = (name: string, path: readonly string[]): void => {
    if (order.has(name)) return
    if (path.includes(name)) {
      const cycle = [...path.slice(path.indexOf(name)), name].join(' -> ')
      throw invalidArgument('compose-file', `dependency cycle detected: ${cycle}`)
    }
    for (const { service } of needsOf(name)) visit(service, [...path, name])
    order.add(name)
  }
  for (const name of names) visit(name, [])
  return [...order]
}

/** Returns each service's dependencies from `depends_on` and `pre_start`. */
export function listDeclaredNeeds(all: readonly ReleaseService[]): ReadonlyMap<string, readonly ReleaseDependency[]> {
  const needs = new Map<string, readonly ReleaseDependency[]>()
  for (const service of all.filter(({ preStartOf }) => preStartOf === '')) {
    let earlier = service.dependsOn
    for (const { name } of [...all.filter(({ preStartOf }) => preStartOf === service.name), service]) {
      needs.set(name, earlier)
      earlier = [...service.dependsOn, after(name)]
    }
  }
  return needs
}

/** A service that the release creates or updates. */
interface Write {
  readonly name: string
  readonly exists: boolean
  readonly startsTasks: boolean
}

/**
 * Creates the job and update steps, with their declared and implicit dependencies.
 * @param writes sorted so that dependencies come first
 * @throws invalid-argument `compose-file` for a dependency cycle
 */
export function toWriteSteps(
  writes: readonly Write[],
  all: readonly ReleaseService[],
  needs: ReadonlyMap<string, readonly ReleaseDependency[]>,
): readonly ReleaseStep[] {
  const hasStep = (name: string): boolean => writes.some((each) => each.name === name)
  const isJob = (name: string): boolean => all.some((each) => each.name === name && runsOnce(each.spec))
  const migrations = all
    .filter((each) => hasStep(each.name) && runsOnce(each.spec) && isAwaited(each, all))
    .map(({ name }) => name)
  const databases = all
    .filter(({ name, wasDatabase }) => wasDatabase && hasStep(name) && !isJob(name))
    .map(({ name }) => name)
  const early = sortByNeeds(migrations, (name) => needs.get(name) ?? [])
  const withDatabases = sortByNeeds([...early, ...databases], (name) => needs.get(name) ?? [])
  return writes.map(({ name, exists, startsTasks }) => {
    const own = (needs.get(name) ?? []).flatMap((need) => {
      // As in Compose, the list form of `depends_on` waits for the containers to start. It never fails the release.
      if (need.condition === DependencyCondition.IN_ORDER)
        return hasStep(need.service) ? { ...need, condition: DependencyCondition.STARTED, optional: true } : []
      return hasStep(need.service) || ((startsTasks || isJob(name)) && !isJob(need.service)) ? need : []
    })
    // Existing services wait for the migrations, so that a failed migration leaves them unchanged. New services do not
    // wait, because a migration may have an undeclared dependency on them.
    const waits = exists && !early.includes(name) ? migrations.map(after) : []
    // Wait for restarting databases too, or the new tasks would be blamed for the errors that the restart causes.
    if (exists && !withDatabases.includes(name)) waits.push(...databases.map(after))
    const kind = isJob(name) ? StepKind.JOB : StepKind.UPDATE
    return newStep(kind, name, { needs: [...own, ...waits], watched: startsTasks && !isJob(name) })
  })
}

/**
 * Makes the steps of each group start together. A volume moves only when all its services have their new constraints,
 * so they cannot wait for each other. Each step gets the dependencies of the whole group, except those that themselves
 * wait for the group.
 * @param groups the names of services that share a volume which must move
 * @throws invalid-argument `compose-file` for a dependency cycle
 */
export function withJointStarts(
  all: readonly ReleaseStep[],
  groups: readonly (readonly string[])[],
): readonly ReleaseStep[] {
  return groups.reduce((steps, group) => {
    const needsOf: Needs = (name) => steps.find((step) => step.name === name)?.needs ?? []
    const members = steps.filter(({ name }) => group.includes(name))
    const isOutside = ({ service }: ReleaseDependency): boolean =>
      sortByNeeds([service], needsOf).every((name) => !group.includes(name))
    const needs = [
      ...new Map(
        members.flatMap((step) => step.needs.filter(isOutside)).map((need) => [JSON.stringify(need), need]),
      ).values(),
    ]
    return members.length < 2 ? steps : steps.map((step) => (members.includes(step) ? { ...step, needs } : step))
  }, all)
}

/** Puts the removal of each old service just before its first successor, so that it serves for as long as it can. */
export function withRemovals(
  steps: readonly ReleaseStep[],
  removed: readonly Service[],
  succeeds: (step: ReleaseStep, old: Service) => boolean,
): readonly ReleaseStep[] {
  const unclaimed = removed.filter((old) => !steps.some((step) => succeeds(step, old)))
  return [
    ...unclaimed.map((old) => newStep(StepKind.REMOVE, nameOf(old))),
    ...steps.flatMap((step) => {
      const replaced = removed.filter((old) => succeeds(step, old))
      const own = replaced.filter((old) => steps.find((each) => succeeds(each, old)) === step)
      const removals = own.map((old) => newStep(StepKind.REMOVE, nameOf(old), { needs: step.needs }))
      return [...removals, { ...step, needs: [...step.needs, ...replaced.map(nameOf).map(after)] }]
    }),
  ]
}
