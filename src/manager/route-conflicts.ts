/** Finds services of different stacks that compete for the same requests. Pure. */
import { hostsOf, sourcesOfServices, type Router, type RouteSource, type Term } from '../ingress/routes/index.ts'
import type { Competitor, RouteConflict } from '../problems/index.ts'
import { httpServices } from './http-services.ts'
import type { ReadView } from './store/contract.ts'

/** With `true` on either service, a route may be shared with another stack, or taken from it. */
export const SHARED_ROUTE_LABEL = 'essaim.http.shared'

interface Claim {
  readonly source: RouteSource
  readonly router: Router
  /** The conditions of one alternative of the rule. */
  readonly conditions: ReadonlySet<string>
  readonly host: string
}

/**
 * Returns each pair of services once. Two routers compete if one of them gets all requests of an alternative of the
 * other, or a share of them. A more specific rule, such as for one path of the other's host, is no conflict.
 */
export function findRouteConflicts(view: ReadView): readonly RouteConflict[] {
  const services = httpServices(view)
  const allowed = services
    .filter(({ labels }) => /^(t|true|1)$/i.test(labels[SHARED_ROUTE_LABEL] ?? ''))
    .map(({ id }) => id)
  const sources = sourcesOfServices(services).filter(({ id, kind }) => kind === 'service' && !allowed.includes(id))
  const byHost = Map.groupBy(sources.flatMap(listClaims), ({ host }) => host)
  const conflicts = new Map<string, RouteConflict>()
  for (const [host, claims] of byHost) {
    const rivals = host === '' ? claims : [...claims, ...(byHost.get('') ?? [])]
    for (const claim of claims) {
      for (const rival of rivals.filter((each) => shadows(each, claim))) {
        const [a, b] = claim.source.name < rival.source.name ? [claim, rival] : [rival, claim]
        conflicts.set(`${a.source.name} ${b.source.name} ${host}`, { services: [toCompetitor(a), toCompetitor(b)] })
      }
    }
  }
  return [...conflicts.values()]
}

function listClaims(source: RouteSource): readonly Claim[] {
  // Many stacks have the same router that only redirects to HTTPS.
  const routers = source.declarations.routers.filter(({ balancer }) => balancer !== 'noop@internal')
  return routers.flatMap((router) =>
    router.terms.map((term) => ({ source, router, conditions: toConditions(term), host: hostsOf([term])[0] ?? '' })),
  )
}

function toConditions(term: Term): ReadonlySet<string> {
  const limiting = term.filter(
    ({ subject, test, value, negated }) => negated || subject !== 'path' || test !== 'prefix' || value !== '/',
  )
  return new Set(
    limiting.map(({ subject, name, test, value, negated }) => JSON.stringify([subject, name, test, value, negated])),
  )
}

function shadows(broad: Claim, narrow: Claim): boolean {
  if (broad.source.stack === narrow.source.stack || !broad.conditions.isSubsetOf(narrow.conditions)) return false
  if (!broad.router.schemes.some((scheme) => narrow.router.schemes.includes(scheme))) return false
  return broad.router.priority >= narrow.router.priority
}

const toCompetitor = ({ source: { id, name, stack }, router: { rule } }: Claim): Competitor => ({
  id,
  name,
  stack,
  rule,
})
