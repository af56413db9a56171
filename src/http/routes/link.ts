/**
 * Combines the declarations of all services and containers into routes, by resolving the names that routers use.
 *
 * A name is looked up in the router's own labels first, and then in all others. So two stacks can both have a middleware
 * `auth`, which Traefik would refuse.
 */
import type { HttpService } from '../../../proto/gen/dispatcher.ts'
import { hasCode } from '../../base/errors.ts'
import { badLabel } from './label-tree.ts'
import { parseRoutes, type Balancer, type Declarations, type Invalid, type Router } from './labels.ts'
import { parseUser, type Middleware } from './middlewares.ts'

/** A service or a container with routing labels. */
export interface RouteSource {
  readonly kind: 'service' | 'container'
  readonly id: string
  readonly name: string
  readonly declarations: Declarations
  /** Content of the files that `basicauth.usersfile` names, by path. */
  readonly userFiles: Readonly<Record<string, string>>
  /** Whether requests wait for a task while there is none. */
  readonly scalesToZero: boolean
}

export interface Route {
  /** `<source>/<router>` */
  readonly id: string
  /** The source that declares the router. */
  readonly source: RouteSource
  readonly router: Router
  readonly middlewares: readonly Middleware[]
  /** Undefined if the route has no tasks to send requests to. */
  readonly balancer: Balancer | undefined
  /** The sources whose tasks get the requests. There are several if they declare the same route, as replicas do. */
  readonly targets: readonly RouteSource[]
  /** Why the route answers every request with 503. '' if it works. */
  readonly problem: string
}

/** Limits the expansion of chains, which may include each other. */
const MIDDLEWARE_LIMIT = 64

/** Returns the routes. Of routes with the same priority, the first one wins. */
export function linkRoutes(sources: readonly RouteSource[]): readonly Route[] {
  const key = ({ kind, name }: RouteSource): string => `${kind === 'service' ? 0 : 1}${name}`
  const ordered = sources.toSorted((a, b) => (key(a) < key(b) ? -1 : 1))
  const linker = new Linker(ordered)
  const routes = ordered.flatMap((source) => source.declarations.routers.map((router) => linker.route(source, router)))
  const byRule = Map.groupBy(routes, ({ router }) => `${router.name} ${router.rule}`)
  return [...byRule.values().flatMap(mergeReplicas), ...linker.pageRoutes.values()]
}

function mergeReplicas(routes: readonly Route[]): readonly Route[] {
  if (routes.length === 1) return routes
  const same = Map.groupBy(routes, (route) => JSON.stringify([route.router, route.middlewares, route.balancer]))
  return [...same.values()].map((group) =>
    group.reduce((first, next) => ({ ...first, targets: [...new Set([...first.targets, ...next.targets])] })),
  )
}

/** A service and a container can have the same name. */
const routeId = (source: RouteSource, name: string): string =>
  `${source.kind === 'service' ? '' : 'container:'}${source.name}/${encodeURIComponent(name.toWellFormed())}`

/** All balancers or all middlewares, by name. */
class Namespace<T extends object> {
  readonly #what: string
  readonly #declared: (source: RouteSource) => ReadonlyMap<string, T | Invalid>
  readonly #owners = new Map<string, RouteSource[]>()

  constructor(
    what: string,
    sources: readonly RouteSource[],
    declared: (source: RouteSource) => ReadonlyMap<string, T | Invalid>,
  ) {
    this.#what = what
    this.#declared = declared
    for (const source of sources) {
      for (const name of declared(source).keys()) {
        if (!this.#owners.has(name)) this.#owners.set(name, [])
        this.#owners.get(name)?.push(source)
      }
    }
  }

  /** @throws invalid-argument `http-label` if the name is unknown or ambiguous, or its labels are invalid */
  find(from: RouteSource, reference: string): { value: T; owner: RouteSource; owners: readonly RouteSource[] } {
    // `auth@file` names one of Traefik's providers. Labels are the only provider here.
    const name = reference.toLowerCase().replace(/@.*/, '')
    // A service must behave the same on all nodes, so it cannot depend on the containers of one.
    const owners = this.#declared(from).has(name)
      ? [from]
      : (this.#owners.get(name) ?? []).filter(({ kind }) => kind === 'service' || from.kind === 'container')
    const [owner, ...others] = owners
    const value = owner && this.#declared(owner).get(name)
    if (owner === undefined || value === undefined) throw badLabel(`no label declares the ${this.#what} ${reference}`)
    const other = others.find((each) => JSON.stringify(this.#declared(each).get(name)) !== JSON.stringify(value))
    if (other !== undefined)
      throw badLabel(`${owner.name} and ${other.name} declare the ${this.#what} ${name} differently`)
    if ('problem' in value) throw badLabel(value.problem)
    return { value, owner, owners }
  }
}

class Linker {
  /** Routes that match no request. The proxy fetches error pages through them. */
  readonly pageRoutes = new Map<string, Route>()
  readonly #balancers
  readonly #middlewares

  constructor(sources: readonly RouteSource[]) {
    this.#balancers = new Namespace('service', sources, (source) => source.declarations.balancers)
    this.#middlewares = new Namespace('middleware', sources, (source) => source.declarations.middlewares)
  }

  route(source: RouteSource, router: Router): Route {
    const id = routeId(source, router.name)
    const bare = { id, source, router, middlewares: [], balancer: undefined, targets: [], problem: router.problem }
    if (router.problem !== '') return bare
    try {
      const seen: string[] = []
      const middlewares = router.middlewares.flatMap((name) => this.#expand(source, name, seen))
      // Routers that only redirect use this service.
      if (router.balancer === 'noop@internal') return { ...bare, middlewares }
      if (router.balancer.endsWith('@internal')) throw badLabel(`the service ${router.balancer} exists only in Traefik`)
      const { value, owners } = this.#balancers.find(source, router.balancer)
      return { ...bare, middlewares, balancer: value, targets: owners }
    } catch (error) {
      if (!hasCode(error, 'http-label')) throw error
      return { ...bare, problem: error.message }
    }
  }

  #expand(from: RouteSource, name: string, seen: string[]): readonly Middleware[] {
    if (seen.push(name) > MIDDLEWARE_LIMIT)
      throw badLabel(`the router has more than ${MIDDLEWARE_LIMIT} middlewares, or the chain ${name} includes itself`)
    const { value, owner } = this.#middlewares.find(from, name)
    return value.flatMap((entry) => {
      if (typeof entry === 'string') return this.#expand(owner, entry, seen)
      if (entry.kind === 'errorPage') return { ...entry, service: this.#pageRoute(owner, entry.service) }
      if (entry.kind !== 'basicAuth' || entry.usersFile === '') return entry
      const text = Object.hasOwn(owner.userFiles, entry.usersFile) ? owner.userFiles[entry.usersFile] : undefined
      if (!text) throw badLabel(`no secret has users for the file ${entry.usersFile}; create a secret with its name`)
      return { ...entry, users: [...text.split('\n').flatMap((line) => parseUser(line) ?? []), ...entry.users] }
    })
  }

  #pageRoute(from: RouteSource, balancer: string): string {
    const { owner } = this.#balancers.find(from, balancer)
    const route = this.route(owner, {
      // The name of a declared router has no dot.
      ...{ name: `${balancer}.errors`, rule: '', terms: [], priority: 0, schemes: [], certificates: [] },
      ...{ middlewares: [], balancer, accessLog: false, problem: '' },
    })
    this.pageRoutes.set(route.id, route)
    return route.id
  }
}

const serviceSources = new WeakMap<HttpService, RouteSource>()

/** Reads the labels of a service. The result is cached, because a node links all routes after every change. */
export function sourceOfService(service: HttpService): RouteSource {
  const { id, name, labels, ports, userFiles, scalesToZero } = service
  const source = serviceSources.get(service) ?? {
    ...{ kind: 'service' as const, id, name, userFiles, scalesToZero },
    declarations: parseRoutes(name, labels, ports),
  }
  serviceSources.set(service, source)
  return source
}

/** Returns a sentence for each label of the source that has no effect, and for each of its routes that cannot work. */
export function warningsOf(source: RouteSource, routes: readonly Route[]): readonly string[] {
  const broken = routes.filter((route) => route.source === source && route.problem !== '')
  return [
    ...source.declarations.warnings.filter((warning) => !broken.some(({ problem }) => problem === warning)),
    ...broken.map(({ router, problem }) => `router ${router.name} serves no requests: ${problem}`),
  ]
}
