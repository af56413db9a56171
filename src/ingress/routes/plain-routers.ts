/**
 * Traefik serves a router without `tls` only over plain HTTP, unless its entry point has TLS. Essaim also serves it over
 * HTTPS. This file keeps those extra requests from passing by a guard.
 */
import type { Route } from './route.ts'
import { isGuard } from './middlewares.ts'
import { hostOf, wildcardFor, type Term } from './rule.ts'

/** With more terms for one host, two routes count as overlapping. So hostile labels cause no quadratic work. */
const COMPARISON_LIMIT = 64

/** Returns whether the route refuses some or all requests. An invalid route may have been meant to. */
export const isGuarded = ({ problem, middlewares }: Route): boolean => problem !== '' || middlewares.some(isGuard)

const servesHttps = ({ router }: Route): boolean => router.schemes.includes('https')

/**
 * Returns the routes with two changes:
 *
 * - A guarded route for HTTP also gets HTTPS, if a router without `tls` would get its requests there.
 * - An open route loses HTTPS if Traefik is known to give its requests to a guarded router with `tls`. If the entry
 *   point is unknown, it does so only for the same rule: nobody writes a guard that can never get a request.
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
  // Of two routes with the same priority, the first one wins.
  return [...needed, ...served]
}

function yieldToTlsGuards(routes: readonly Route[]): readonly Route[] {
  const guards = routes.filter((each) => each.router.usesTls && servesHttps(each) && isGuarded(each))
  if (guards.length === 0) return routes
  // A deployer must not turn off HTTPS for another stack.
  const ownerOf = ({ source }: Route): string => (source.sharedMiddlewares === undefined ? '' : source.stack)
  const byOwner = Map.groupBy(guards, ownerOf)
  const rules = new Set(guards.map((guard) => `${ownerOf(guard)} ${guard.router.rule}`))
  const indexes = new Map(byOwner.entries().map(([owner, group]) => [owner, new RoutesByHost(group)]))
  return routes.map((route) => {
    const { router, source } = route
    if (router.usesTls === true || !servesHttps(route) || isGuarded(route)) return route
    const isPassed = (guard: Route): boolean => guard.router.priority <= router.priority
    const yieldsTo = (owner: string): boolean =>
      router.usesTls === undefined
        ? rules.has(`${owner} ${router.rule}`)
        : indexes.get(owner)?.overlaps(route, isPassed) === true
    if (!['', source.stack].some(yieldsTo)) return route
    return { ...route, router: { ...router, schemes: router.schemes.filter((scheme) => scheme !== 'https') } }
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
    const entries = routes.flatMap((route) =>
      route.router.terms.flatMap((term) => groupsOf(hostOf(term)).own.map((group) => ({ group, route, term }))),
    )
    this.#groups = Map.groupBy(entries, ({ group }) => group)
  }

  /** Returns whether a request may match both the route and one of the chosen routes. In doubt, it is true. */
  overlaps({ router }: Route, isChosen: (route: Route) => boolean): boolean {
    return router.terms.some((term) =>
      groupsOf(hostOf(term)).rivals.some((group) => {
        const others = this.#groups.get(group) ?? []
        if (others.length > COMPARISON_LIMIT) return true
        return others.some((other) => maySharePath(term, other.term) && isChosen(other.route))
      }),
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
