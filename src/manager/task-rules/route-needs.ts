/**
 * Finds the services that a route *needs*: those of its stack that its own service depends on or connects to, also
 * indirectly. Connections are known from the tasks in the store, including those that have ended.
 */
import { ReleaseOrigin, type ReleaseService, type Service, type TaskLinks } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/access/index.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { hasRoutes } from '../http-services.ts'
import type { ReadView } from '../store/index.ts'
import { newestFirst } from './task-life.ts'

const stackOf = ({ spec }: Service): string => spec?.annotations?.labels[STACK_LABEL] ?? ''

function listStackServices(view: ReadView, member: Service): readonly Service[] {
  return [...view.list('service')].filter((service) => stackOf(service) === stackOf(member))
}

/** Returns what the Compose files of the service's stack say. Empty if only Docker's client has deployed it. */
function listDeclaredServices(view: ReadView, member: Service): readonly ReleaseService[] {
  const releases = view.byName('release', stackOf(member)).filter(({ origin }) => origin !== ReleaseOrigin.SERVICES)
  const [newest] = releases.toSorted((a, b) => b.number - a.number)
  return view.get('releaseContent', newest?.id ?? '')?.services ?? []
}

/** Returns the services that the routes of `routed` need, the nearest first. */
export function listNeededServices(view: ReadView, routed: Service): readonly Service[] {
  const others = listStackServices(view, routed).filter(({ id }) => id !== routed.id)
  const declared = listDeclaredServices(view, routed)
  const found = new Set([routed])
  // The loop also visits the services that it adds.
  for (const client of found) {
    const { dependsOn = [] } = declared.find(({ name }) => name === nameOf(client)) ?? {}
    const connected = new Set(findLinks(view, client)?.serviceIds)
    for (const other of others)
      if (connected.has(other.id) || dependsOn.some(({ service }) => service === nameOf(other))) found.add(other)
  }
  return [...found].slice(1)
}

/** Combines the links of a service's tasks. The newest one decides whether it listens. Undefined if nothing is known. */
export function findLinks(view: ReadView, { id, earlierLinks }: Service): TaskLinks | undefined {
  const tasks = [...view.tasks({ serviceId: id })].filter(({ status }) => status?.links !== undefined)
  const all = tasks.sort(newestFirst).flatMap(({ status }) => status?.links ?? [])
  if (all.length === 0) return earlierLinks
  return {
    listens: all.find(({ listens }) => listens !== undefined)?.listens,
    serviceIds: [...new Set(all.flatMap(({ serviceIds }) => serviceIds))],
  }
}

/** Returns the other services whose routes need this one. Empty unless it listens: no request waits for a queue worker. */
export function listDependentRoutes(view: ReadView, service: Service): readonly Service[] {
  if (view.cluster()?.http?.enabled !== true || stackOf(service) === '') return []
  if (service.jobStatus !== undefined || findLinks(view, service)?.listens !== true) return []
  return listStackServices(view, service)
    .filter((other) => other.id !== service.id && hasRoutes(other, view))
    .filter((routed) => listNeededServices(view, routed).some(({ id }) => id === service.id))
}
