/** Finds the routes that the labels of a service ask for, and that the proxies would not have. */
import { isDeepStrictEqual } from 'node:util'
import type { Service } from '../../../../proto/gen/objects.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { linkRoutes, listRivals, routeLabels, sourcesOfServices } from '../../../shared/http-routes/index.ts'
import type { Route, RouteSource } from '../../../shared/http-routes/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { isOnHostNetwork } from '../../facts/service-state.ts'
import { hasRoutes, readableHttpServices } from '../../http-routes/http-services.ts'
import type { ReadView } from '../../store/contract.ts'
import { describeRule, mayReadLabels, parseOwnRoutes } from '../../../shared/http-routes/mistakes.ts'

export const ON_HOST_NETWORK = 'the proxy cannot reach tasks on the network "host"'

export interface LostRoute {
  /** The name of the service. */
  readonly service: string
  readonly reason: string
  /** The labels are valid, but there are too many. */
  readonly exceedsLimit: boolean
}

interface OwnRoutes {
  /** The sources of those services that have routes. */
  readonly own: readonly RouteSource[]
  /** Their routes, and those of their rivals. */
  readonly routes: readonly Route[]
}

export function linkOwnRoutes(view: ReadView, services: readonly Service[]): OwnRoutes {
  const routed = services.filter((service) => hasRoutes(service, view)).map(({ id }) => id)
  if (routed.length === 0) return { own: [], routes: [] }
  const sources = sourcesOfServices(readableHttpServices(view))
  const own = sources.filter(({ id }) => routed.includes(id))
  return { own, routes: linkRoutes(sources, view.cluster()?.api?.dashboardDomain, listRivals(sources, own)) }
}

export function listLostRoutes(view: ReadView, services: readonly Service[]): readonly LostRoute[] {
  if (view.cluster()?.http?.enabled !== true) return listInvalidRules(view, services)
  const { own, routes } = linkOwnRoutes(view, services)
  return own.flatMap((source) => {
    const { routers, unreadable, exceededLimit } = source.declarations
    const limit = exceededLimit ?? routes.find((route) => route.source === source && route.exceedsLimit)?.problem
    const isOnHost = services.some((service) => service.id === source.id && isOnHostNetwork(service, view))
    const mistakes = [
      ...unreadable.map(describeRule),
      ...(isOnHost && routers.length > 0 ? [`${ON_HOST_NETWORK}; remove the network mode, or the routing labels`] : []),
    ]
    return [
      ...(limit === undefined ? [] : [{ service: source.name, reason: limit, exceedsLimit: true }]),
      ...mistakes.map((reason) => ({ service: source.name, reason, exceedsLimit: false })),
    ]
  })
}

/** Without this check, a mistake would show only when somebody enables the HTTP ingress. */
function listInvalidRules(view: ReadView, services: readonly Service[]): readonly LostRoute[] {
  const invalid = services.flatMap((service) => {
    const { unreadable } = parseOwnRoutes(service)
    return unreadable.map((router) => ({ service: nameOf(service), reason: describeRule(router), exceedsLimit: false }))
  })
  return invalid.length > 0 && [...view.list('service')].some(mayReadLabels) ? [] : invalid
}

/**
 * Refuses a stored change of routing labels that exceeds a limit. For other mistakes, Docker's API only warns, as it
 * accepts any label in Swarm.
 *
 * @param before undefined for a new service
 * @throws invalid-argument `route-limit`
 */
export function checkRouteLimits(view: ReadView, id: string, before: Service | undefined): void {
  const service = view.get('service', id)
  const [labels, oldLabels] = [service, before].map((each) => routeLabels(each?.spec?.annotations?.labels ?? {}))
  if (service === undefined || isDeepStrictEqual(labels, oldLabels)) return
  const lost = listLostRoutes(view, [service]).find(({ exceedsLimit }) => exceedsLimit)
  if (lost !== undefined)
    throw invalidArgument('route-limit', `${lost.service} would not get its routes: ${lost.reason}`, {
      facts: { field: 'Labels' },
    })
}
