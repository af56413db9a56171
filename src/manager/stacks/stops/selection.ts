/** Chooses the services to which a command applies, as Compose does. Pure. */
import { ReleaseOrigin, type ReleaseDependency, type Service } from '../../../../proto/gen/objects.ts'
import type { StackActionRequest } from '../../../../proto/gen/stops.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { StackAction } from '../../../shared/api-types/stops.ts'
import { notFound } from '../../../shared/base/errors.ts'
import { listServices } from '../../facts/stack-index.ts'
import type { ReadView } from '../../store/index.ts'
import { listDeclaredServices } from '../../task-rules/route-needs.ts'
import { contentOf, listReleases } from '../releases/model/records.ts'
import { runsOnce } from '../releases/model/specs.ts'

/** The entries of `depends_on`, by the full name of the service that has them. */
export type Dependencies = ReadonlyMap<string, readonly ReleaseDependency[]>

/**
 * Reads the dependencies from the stack's newest release. A job takes no part in a stop or a start, so a service that
 * waits for one inherits the job's dependencies.
 */
export function readDependencies(view: ReadView, stack: string): Dependencies {
  const declared = listDeclaredServices(view, stack)
  const jobs = new Map(declared.filter(({ spec }) => runsOnce(spec)).map(({ name, dependsOn }) => [name, dependsOn]))
  return new Map(
    declared.map(({ name, dependsOn }) => {
      const needs = new Map(dependsOn.map((need) => [need.service, need]))
      // The loop also visits the entries that it adds.
      for (const service of needs.keys()) {
        const inherited = (jobs.get(service) ?? []).filter((need) => !needs.has(need.service))
        for (const need of inherited) needs.set(need.service, { ...need, restart: undefined })
      }
      return [name, [...needs.values()].filter(({ service }) => !jobs.has(service))]
    }),
  )
}

/** Returns the services that the last deployment of the whole stack has left out: orphans, and inactive profiles. */
export function listLeftovers(view: ReadView, stack: string): readonly string[] {
  const last = listReleases(view, stack).find(({ origin, selection }) => origin === ReleaseOrigin.DEPLOY && !selection)
  const entries = last ? contentOf(view, last).services : []
  return entries.filter(({ isLeftover }) => isLeftover).map(({ name }) => name)
}

/**
 * Returns the services that the request names, or all of them if it names none.
 * @throws not-found `stack`, `service-not-found`
 */
export function findNamedServices(view: ReadView, { stack, services }: StackActionRequest): readonly Service[] {
  const byName = new Map(listServices(view, stack).map((service) => [nameOf(service), service]))
  if (byName.size === 0) throw notFound('stack', `nothing found in stack: ${stack}`)
  if (services.length === 0) return [...byName.values()]
  const found = services.map((name) => {
    const service = byName.get(`${stack}_${name}`) ?? byName.get(name)
    if (service !== undefined) return service
    const known = [...byName.keys()].map((each) => each.replace(`${stack}_`, '')).sort()
    throw notFound('service-not-found', `the stack ${stack} has no service ${name}; it has ${known.join(', ')}`)
  })
  return [...new Set(found)]
}

/** A start includes the services that these depend on. A restart includes their dependents with `restart: true`. */
export function withRelatedServices(
  action: StackAction,
  names: readonly string[],
  dependencies: Dependencies,
): ReadonlySet<string> {
  const listRelated = (name: string): readonly string[] => {
    if (action === 'stop') return []
    if (action === 'start') return (dependencies.get(name) ?? []).map(({ service }) => service)
    const followsRestart = ({ service, restart }: ReleaseDependency): boolean => service === name && restart === true
    return [...dependencies].filter(([, needs]) => needs.some(followsRestart)).map(([dependent]) => dependent)
  }
  const selected = new Set(names)
  // The loop also visits the names that it adds.
  for (const name of selected) for (const related of listRelated(name)) selected.add(related)
  return selected
}
