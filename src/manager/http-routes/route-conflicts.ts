/** Finds services of different stacks that compete for the same requests. Pure. */
import type { Service } from '../../../proto/gen/objects.ts'
import { HostClaims, hostsOf, listRivals, sourcesOfServices } from '../../shared/http-routes/index.ts'
import type { Router, RouteSource, Term } from '../../shared/http-routes/index.ts'
import type { Competitor, RouteConflict } from '../../shared/problems/index.ts'
import { readableHttpServices } from './http-services.ts'
import type { ReadView } from '../store/contract.ts'

/** With `true` on either service, a route may be shared with another stack, or taken from it. */
export const SHARED_ROUTE_LABEL = 'essaim.http.shared'

/** For one host of one stack. Further ones are not compared, so that hostile labels cause no quadratic work. */
const MAX_CLAIMS = 64

interface Claim {
  readonly source: RouteSource
  readonly router: Router
  /** One alternative of the rule. */
  readonly term: Term
  readonly host: string
}

interface ComparedClaim extends Claim {
  readonly conditions: ReadonlySet<string>
}

/**
 * Returns each pair of services once. Two routers compete if one of them gets all requests of an alternative of the
 * other, or a share of them. A more specific rule, such as for one path of the other's host, is no conflict.
 *
 * @param planned further services, which are not in the store
 * @param stack allows leaving out the conflicts in which this stack has no part
 */
export function findRouteConflicts(
  view: ReadView,
  planned: readonly Service[] = [],
  stack?: string,
): readonly RouteConflict[] {
  const services = view.cluster()?.http?.enabled === true ? readableHttpServices(view, planned) : []
  const all = sourcesOfServices(services)
  const own = all.filter((source) => source.stack === stack)
  const allowed = services
    .filter(({ labels }) => /^(t|true|1)$/i.test(labels[SHARED_ROUTE_LABEL] ?? ''))
    .map(({ id }) => id)
  const compared = stack === undefined ? all : listRivals(all, own)
  const sources = compared.filter(({ id, kind }) => kind === 'service' && !allowed.includes(id))
  const byHost = Map.groupBy(sources.flatMap(listClaims), ({ host }) => host)
  const ofAnyHost = toCompared(byHost.get('') ?? [])
  const conflicts = new Map<string, readonly [Claim, Claim]>()
  for (const [host, group] of byHost) {
    if (new Set([...group, ...ofAnyHost].map(({ source }) => source.stack)).size === 1) continue
    const claims = toCompared(group)
    const rivals = host === '' ? claims : [...claims, ...ofAnyHost]
    for (const claim of claims) {
      for (const rival of rivals.filter((each) => shadows(each, claim))) {
        const [a, b] = claim.source.name < rival.source.name ? [claim, rival] : [rival, claim]
        conflicts.set(`${a.source.name} ${b.source.name} ${host}`, [a, b])
      }
    }
  }
  if (conflicts.size === 0) return []
  const owners = new HostClaims(all, [])
  return [...conflicts.values()].map(([a, b]) => ({ services: [toCompetitor(a, owners), toCompetitor(b, owners)] }))
}

function toCompared(claims: readonly Claim[]): readonly ComparedClaim[] {
  return [...Map.groupBy(claims, ({ source }) => source.stack).values()]
    .flatMap((own) => own.slice(0, MAX_CLAIMS))
    .map((claim) => ({ ...claim, conditions: toConditions(claim.term) }))
}

function listClaims(source: RouteSource): readonly Claim[] {
  // Many stacks have the same router that only redirects to HTTPS.
  const routers = source.declarations.routers.filter(({ balancer }) => balancer !== 'noop@internal')
  return routers.flatMap((router) =>
    router.terms.map((term) => ({ source, router, term, host: hostsOf([term])[0] ?? '' })),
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

function shadows(broad: ComparedClaim, narrow: ComparedClaim): boolean {
  if (broad.source.stack === narrow.source.stack || !broad.conditions.isSubsetOf(narrow.conditions)) return false
  if (!broad.router.schemes.some((scheme) => narrow.router.schemes.includes(scheme))) return false
  return broad.router.priority >= narrow.router.priority
}

function toCompetitor({ source, router: { rule }, host }: Claim, owners: HostClaims): Competitor {
  const { id, name, stack, grants } = source
  return { id, name, stack, rule, host, confined: grants !== undefined, hasLost: owners.hasLost(source, host) }
}
