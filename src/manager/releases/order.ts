/** Decides in which order the services of a release are changed. Pure. */
import { DependencyCondition, type ReleaseDependency, type ReleaseService } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../base/errors.ts'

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

/** Returns what each service waits for by `depends_on` and `pre_start`. */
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
