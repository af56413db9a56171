/**
 * Turns services and containers into the proxy's routes, so that a bug in the work on one leaves the others alone. See
 * docs/design/faults.md.
 *
 * A source whose work fails keeps the routes that it had. If it had none, or if its protection has changed since, its
 * rules respond with 503. They are never left out, because another route would then get their requests.
 */
import { isDeepStrictEqual } from 'node:util'
import { Bulkhead, type Pass } from '../shared/base/bulkhead.ts'
import type { Clock } from '../shared/base/clock.ts'
import { unlessMalformed } from '../shared/base/errors.ts'
import type { FaultObject, Faults } from '../shared/base/faults.ts'
import {
  combineRoutes,
  guessDeclarations,
  hostOf,
  IMPORTED_ID,
  Linker,
  listProtectingLabels,
} from '../shared/http-routes/index.ts'
import type { LinkedSource, Route, RouteOrigin, RouteSource, Term } from '../shared/http-routes/index.ts'
import { PLAIN_PROFILE, toProfile, type Profile } from './haproxy/profile.ts'

const PROBLEM = 'a bug in Essaim prevents this route; see "essaim status"'

export interface PlannedRoute {
  readonly route: Route
  readonly profile: Profile
}

/** By the id of the source. */
type Origins = ReadonlyMap<string, RouteOrigin>

/** The last result for a source that had no error, and the inputs of all sources at that time. */
interface Kept {
  readonly source: RouteSource
  readonly linked: LinkedSource
  readonly origins: Origins
}

export const toFaultObject = ({ kind, id, name }: RouteOrigin['facts']): FaultObject =>
  kind === 'service' ? { type: 'service', id } : { type: 'route', id: name }

export class RoutePlanner {
  readonly #bulkhead: Bulkhead
  #kept: ReadonlyMap<string, Kept> = new Map()
  /** By the id of the route. */
  #planned: ReadonlyMap<string, PlannedRoute> = new Map()

  /** @param retry requests a call of `plan` */
  constructor(components: { readonly clock: Clock; readonly faults: Faults }, retry: () => void) {
    this.#bulkhead = new Bulkhead(components, { part: 'HTTP routes', retry })
  }

  /** Returns the sources, with a stand-in for each one that cannot be read. `plan` records those errors. */
  read(origins: readonly RouteOrigin[]): readonly RouteSource[] {
    return origins.map((origin) => unlessMalformed(() => origin.read()) ?? this.#toStandIn(origin))
  }

  /** @param finish adds the servers to the routes. It may use the pass for its own errors */
  plan<T>(
    origins: readonly RouteOrigin[],
    dashboardDomain: string | undefined,
    finish: (planned: readonly PlannedRoute[], pass: Pass) => T,
  ): T {
    const pass = this.#bulkhead.beginPass()
    const planned = this.#link(origins, dashboardDomain, pass).map((route) => this.#addProfile(route, pass))
    this.#planned = new Map(planned.map((each) => [each.route.id, each]))
    const finished = finish(planned, pass)
    pass.end()
    return finished
  }

  /** Forgets all routes and faults. */
  clear(): void {
    this.#bulkhead.clear()
    this.#kept = new Map()
    this.#planned = new Map()
  }

  #link(list: readonly RouteOrigin[], dashboardDomain: string | undefined, pass: Pass): readonly Route[] {
    const origins = new Map(list.map((origin) => [origin.facts.id, origin]))
    const read = list.map((origin) => pass.attempt(toFaultObject(origin.facts), () => origin.read()))
    const readable = new Set(read)
    const sources = list.map((origin, at) => read[at] ?? this.#toStandIn(origin))
    const linker = new Linker(sources, dashboardDomain)
    const kept = new Map<string, Kept>()
    const results = linker.sources.map((source) => {
      const linked = readable.has(source) ? pass.attempt(toFaultObject(source), () => linker.link(source)) : undefined
      const last = linked === undefined ? this.#kept.get(source.id) : { source, linked, origins }
      if (last !== undefined) kept.set(source.id, last)
      if (linked !== undefined) return linked
      if (last === undefined || !isProtectedAlike(last, origins)) return linker.close(source, PROBLEM)
      return withoutHosts(last.linked, listLostHosts(origins.get(source.id), sources))
    })
    this.#kept = kept
    return combineRoutes(results)
  }

  #toStandIn(origin: RouteOrigin): RouteSource {
    const last = this.#kept.get(origin.facts.id)
    if (last !== undefined && hasSameProtection(last.origins.get(origin.facts.id), origin)) return last.source
    return { ...origin.facts, declarations: guessDeclarations(origin.labels, PROBLEM) }
  }

  #addProfile(route: Route, pass: Pass): PlannedRoute {
    const profile = pass.attempt(toFaultObject(route.source), () => toProfile(route))
    if (profile !== undefined) return { route, profile }
    const last = this.#planned.get(route.id)
    if (
      last?.route.problem === '' &&
      route.problem === '' &&
      isDeepStrictEqual(last.route.middlewares, route.middlewares)
    )
      return { route: { ...route, balancer: last.route.balancer }, profile: last.profile }
    const closed = { ...route, problem: PROBLEM, middlewares: [], balancer: undefined, targets: [] }
    return { route: closed, profile: PLAIN_PROFILE }
  }
}

function hasSameProtection(before: RouteOrigin | undefined, now: RouteOrigin | undefined): boolean {
  const describe = (origin: RouteOrigin | undefined): unknown => {
    if (origin === undefined) return undefined
    const { userFiles, grants, sharedMiddlewares } = origin.facts
    return [listProtectingLabels(origin.labels), userFiles, grants, sharedMiddlewares]
  }
  return isDeepStrictEqual(describe(before), describe(now))
}

/** A route also has the middlewares of other sources, and those that the imported configuration puts before all. */
function isProtectedAlike({ source, linked, origins: before }: Kept, now: Origins): boolean {
  const ids = [source.id, IMPORTED_ID, ...linked.lenderIds]
  return ids.every((id) => hasSameProtection(before.get(id), now.get(id)))
}

/** Returns the hosts that other sources name, and that the labels of this one no longer mention. */
function listLostHosts(origin: RouteOrigin | undefined, sources: readonly RouteSource[]): ReadonlySet<string> {
  const words = new Set(Object.values(origin?.labels ?? {}).flatMap((value) => value.toLowerCase().split(/[^\w.*-]+/)))
  const routers = sources
    .filter(({ id }) => id !== origin?.facts.id)
    .flatMap(({ declarations }) => declarations.routers)
  return new Set(routers.flatMap(({ terms }) => terms.flatMap((term) => hostOf(term) ?? []))).difference(words)
}

function withoutHosts(linked: LinkedSource, hosts: ReadonlySet<string>): LinkedSource {
  const isKept = (term: Term): boolean => !hosts.has(hostOf(term) ?? '')
  const restrict = (route: Route): readonly Route[] => {
    const terms = route.router.terms.filter(isKept)
    if (terms.length === route.router.terms.length) return [route]
    return terms.length === 0 ? [] : [{ ...route, router: { ...route.router, terms } }]
  }
  return { ...linked, routes: linked.routes.flatMap(restrict), copiesForHttps: linked.copiesForHttps.flatMap(restrict) }
}
