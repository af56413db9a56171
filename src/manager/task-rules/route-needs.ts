/**
 * Finds the services that a route *needs*: the services in its stack that its own service depends on or connects to,
 * directly or indirectly. Connections are known from the tasks in the store, including those that have ended.
 */
import { ReleaseOrigin, type ReleaseService, type Service, type TaskLinks } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { hasRoutes } from '../http-routes/http-services.ts'
import type { ReadView } from '../store/index.ts'
import { listServices } from '../facts/stack-index.ts'
import { newestFirst } from './task-life.ts'

const stackOf = ({ spec }: Service): string => spec?.annotations?.labels[STACK_LABEL] ?? ''

/** Returns the services that a stack's Compose files declare. Empty if only Docker's client has deployed it. */
export function listDeclaredServices(view: ReadView, stack: string): readonly ReleaseService[] {
  const releases = view.byName('release', stack).filter(({ origin }) => origin !== ReleaseOrigin.SERVICES)
  const [newest] = releases.toSorted((a, b) => b.number - a.number)
  return view.get('releaseContent', newest?.id ?? '')?.services ?? []
}

/** Returns the services of the member's stack, and a check whether one of them needs another directly. */
function readGraph(view: ReadView, member: Service) {
  const services = listServices(view, stackOf(member)).map((each) => (each.id === member.id ? member : each))
  const declared = new Map(
    listDeclaredServices(view, stackOf(member)).map(({ name, dependsOn }) => [
      name,
      new Set(dependsOn.map(({ service }) => service)),
    ]),
  )
  const connected = new Map(services.map((each) => [each.id, new Set(findLinks(view, each)?.serviceIds)]))
  const needs = (client: Service, server: Service): boolean =>
    connected.get(client.id)?.has(server.id) === true || declared.get(nameOf(client))?.has(nameOf(server)) === true
  return { services, needs }
}

/** Returns the other services that a breadth-first search reaches from `start`. */
function listReachable(start: Service, services: readonly Service[], hasEdge: (from: Service, to: Service) => boolean) {
  const found = new Set([start])
  // The loop also visits the services that it adds.
  for (const from of found) for (const to of services) if (hasEdge(from, to)) found.add(to)
  return [...found].slice(1)
}

/** Returns the services that the routes of `routed` need, the nearest first. */
export function listNeededServices(view: ReadView, routed: Service): readonly Service[] {
  const { services, needs } = readGraph(view, routed)
  return listReachable(routed, services, needs)
}

/**
 * Combines the links of a service's tasks. The newest task decides whether the service listens. Undefined if nothing is
 * known.
 */
export function findLinks(view: ReadView, { id, earlierLinks }: Service): TaskLinks | undefined {
  const tasks = [...view.tasks({ serviceId: id })].filter(({ status }) => status?.links !== undefined)
  const all = tasks.sort(newestFirst).flatMap(({ status }) => status?.links ?? [])
  if (all.length === 0) return earlierLinks
  return {
    sockets: all.find(({ sockets }) => sockets !== undefined)?.sockets,
    serviceIds: [...new Set(all.flatMap(({ serviceIds }) => serviceIds))],
  }
}

/**
 * Returns the other services whose routes need this one. Empty unless it listens: no request waits for a queue worker.
 */
export function listDependentRoutes(view: ReadView, service: Service): readonly Service[] {
  if (view.cluster()?.http?.enabled !== true || stackOf(service) === '') return []
  if (service.jobStatus !== undefined || (findLinks(view, service)?.sockets ?? 0) === 0) return []
  const { services, needs } = readGraph(view, service)
  const clients = new Set(listReachable(service, services, (server, client) => needs(client, server)))
  return services.filter((each) => clients.has(each) && hasRoutes(each, view))
}
