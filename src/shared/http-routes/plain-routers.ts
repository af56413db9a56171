/**
 * Traefik serves a router without `tls` only over plain HTTP, unless its entry point has TLS. Essaim also serves it
 * over HTTPS. This file keeps those extra requests from passing by a guard.
 */
import type { Route } from './route.ts'
import { isGuard } from './middlewares.ts'
import { hostOf, wildcardFor, type Term } from './rule.ts'

/** With more terms for one host, two routes count as overlapping. So hostile labels cause no quadratic work. */
const COMPARISON_LIMIT = 64

/** Returns whether the route refuses some or all requests. An invalid route may have been meant to. */
export const isGuarded = ({ problem, middlewares }: Route): boolean => problem !== '' || middlewares.some(isGuard)

/** Ignores the guards of the entry point. All its routers have them, so they replace no guard of another router. */
const guardsItself = ({ problem, hasOwnGuard = false }: Route): boolean => problem !== '' || hasOwnGuard

const servesHttps = ({ router }: Route): boolean => router.schemes.includes('https')

/**
 * Returns the routes with two changes:
 *
 * - A guarded route for HTTP also gets HTTPS, if a router without `tls` would get its requests there.
 * - Over HTTPS, an open route without `tls` ranks below each guarded router with `tls` whose requests it would take.
 *
 * @param copies for each guarded route that has only HTTP, the same route for HTTPS
 */
export function guardHttps(routes: readonly Route[], copies: readonly Route[]): readonly Route[] {
  const served = yieldToTlsGuards(routes)
  if (copies.length === 0) return served
  const plain = new RoutesByHost(served.filter((each) => servesHttps(each) && !each.router.usesTls))
  const toKey = ({ source, router }: Route): string => `${source.id} ${router.priority} ${router.rule}`
  // With a router of its own for HTTPS, the user has said what happens there.
  const written = new Set(served.filter((each) => each.router.schemes.join() === 'https').map(toKey))
  const needed = copies.filter(
    (copy) =>
      !written.has(toKey(copy)) &&
      plain.overlaps(copy, (other) => other.router.priority <= copy.router.priority && !hasGuardsOf(other, copy)),
  )
  // If two routes have the same priority, the first wins.
  return [...needed, ...served]
}

function yieldToTlsGuards(routes: readonly Route[]): readonly Route[] {
  const guards = routes.filter((each) => each.router.usesTls && servesHttps(each) && guardsItself(each))
  if (guards.length === 0) return routes
  // A deployer must not take the requests of another stack in this way.
  const ownerOf = ({ source }: Route): string => (source.sharedMiddlewares === undefined ? '' : source.stack)
  const byOwner = Map.groupBy(guards, ownerOf)
  const indexes = new Map(byOwner.entries().map(([owner, group]) => [owner, new RoutesByHost(group)]))
  return routes.flatMap((route) => {
    const { id, router, source } = route
    if (router.usesTls === true || !servesHttps(route) || guardsItself(route)) return route
    const rivals = ['', source.stack].flatMap((owner) => indexes.get(owner)?.listOverlapping(route) ?? [])
    // A router that names only the entry point for HTTPS shows that this has TLS, unless the import says otherwise.
    const isExempt = router.usesTls === undefined && !router.schemes.includes('http')
    const passed = rivals
      .map((guard) => guard.router)
      .filter(({ priority, rule }) => priority <= router.priority && (!isExempt || rule === router.rule))
    if (passed.length === 0) return route
    const plain = { ...route, router: { ...router, schemes: router.schemes.filter((scheme) => scheme !== 'https') } }
    if (passed.some(({ rule }) => rule === router.rule)) return plain
    const guard = passed.reduce((lowest, each) => (each.priority < lowest.priority ? each : lowest))
    const lowered = { ...router, priority: guard.priority - 1, schemes: ['https'], yieldsToGuard: true } as const
    if (!router.schemes.includes('http')) return { ...route, router: lowered }
    return [plain, { ...route, id: `${id}.https`, router: { ...lowered, name: `${router.name}.https` } }]
  })
}

function hasGuardsOf(route: Route, guarded: Route): boolean {
  const list = ({ middlewares }: Route) => new Set(middlewares.filter(isGuard).map((each) => JSON.stringify(each)))
  return guarded.problem === '' && list(guarded).isSubsetOf(list(route))
}

/** Returns the groups of a term with this host, and the groups of all terms that can match the same host. */
function groupsOf(host: string | undefined): { own: readonly string[]; rivals: readonly string[] } {
  if (host === undefined) return { own: ['any', 'all'].map(mark), rivals: [mark('all')] }
  const siblings = mark(wildcardFor(host))
  const rivals = host.startsWith('*.') ? [siblings] : [host, wildcardFor(host)]
  return { own: [host, siblings, mark('all')], rivals: [...rivals, mark('any')] }
}

/** No host has a colon. */
const mark = (group: string): string => `:${group}`

class RoutesByHost {
  readonly #groups: ReadonlyMap<string, readonly { readonly route: Route; readonly term: Term }[]>

  constructor(routes: readonly Route[]) {
    const entries = routes
      .toSorted((a, b) => a.router.priority - b.router.priority)
      .flatMap((route) =>
        route.router.terms.flatMap((term) => groupsOf(hostOf(term)).own.map((group) => ({ group, route, term }))),
      )
    this.#groups = Map.groupBy(entries, ({ group }) => group)
  }

  /** Returns whether a request may match both the route and one of the chosen routes. In doubt, it is true. */
  overlaps(route: Route, isChosen: (route: Route) => boolean): boolean {
    return this.#rivalsOf(route).some(
      ({ term, others }) =>
        others.length > COMPARISON_LIMIT ||
        others.some((other) => maySharePath(term, other.term) && isChosen(other.route)),
    )
  }

  /**
   * Returns the routes that may match a request of this route. If there are too many, it returns the route with the
   * lowest priority.
   */
  listOverlapping(route: Route): readonly Route[] {
    return this.#rivalsOf(route).flatMap(({ term, others }) => {
      const found =
        others.length > COMPARISON_LIMIT ? others.slice(0, 1) : others.filter((other) => maySharePath(term, other.term))
      return found.map((other) => other.route)
    })
  }

  #rivalsOf({ router }: Route) {
    return router.terms.flatMap((term) =>
      groupsOf(hostOf(term)).rivals.map((group) => ({ term, others: this.#groups.get(group) ?? [] })),
    )
  }
}

function maySharePath(...terms: readonly [Term, Term]): boolean {
  // Some applications ignore case.
  const [a = '', b = ''] = terms.map((term) =>
    term.find(({ subject, test, negated }) => subject === 'path' && test !== 'regexp' && !negated)?.value.toLowerCase(),
  )
  return a.startsWith(b) || b.startsWith(a)
}
