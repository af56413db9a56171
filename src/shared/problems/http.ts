/** Finds routes that fail, and certificates that are not renewed. */
import type { CertificateState, Service } from '../../../proto/gen/objects.ts'
import type { NodeReport, Problem, RouteReport } from '../../../proto/gen/status.ts'
import type { NodeRoute } from '../api-types/http.ts'
import { stackOf } from '../base/stack-labels.ts'
import { formatRfc3339 } from '../base/units.ts'
import type { StatusFacts } from './facts.ts'
import { listRouteFaultCauses } from './faults.ts'
import { CLUSTER, createFinding, formatCount, takeTurns, toServiceSubject, type ProblemFinding } from './finding.ts'

/** A route has a problem if both limits are reached. Single errors on a quiet site are none. */
const MIN_ERRORS_PER_MINUTE = 10
const MIN_ERROR_SHARE = 0.05
/** Nobody renews a certificate from a secret, so its owner is told this long before it expires. */
const EXPIRY_NOTICE_MS = 14 * 86_400_000

/** Returns whether a problem is about a proxy, a route or a certificate, or is the cause of such a problem. */
export const concernsHttp = ({ id, covers }: Problem): boolean =>
  [id, ...covers].some((each) => /^(proxy|route|certificate)\//.test(each))

/**
 * Returns the routes of a node that are broken or have requests, the worst first. A report is cut, so the stacks take
 * turns, and within a stack the services: many bad routes of one service must not hide the routes of others.
 */
export function toRouteReports(routes: readonly NodeRoute[]): readonly RouteReport[] {
  const isBroken = ({ Problem, Loss }: NodeRoute): boolean => Problem !== '' || Loss !== ''
  const sorted = routes
    .filter((route) => isBroken(route) || route.RequestsPerSecond > 0)
    .sort((a, b) => Number(isBroken(b)) - Number(isBroken(a)) || b.ErrorsPerSecond - a.ErrorsPerSecond)
  const isBad = (route: NodeRoute): boolean => isBroken(route) || route.ErrorsPerSecond > 0
  const byService = takeTurns(sorted.filter(isBad), ({ ID }) => toSourceName(ID))
  return [...takeTurns(byService, ({ Stack }) => Stack), ...sorted.filter((route) => !isBad(route))].map((route) => ({
    id: route.ID,
    problem: route.Problem,
    loss: route.Loss,
    requestsPerSecond: route.RequestsPerSecond,
    errorsPerSecond: route.ErrorsPerSecond,
  }))
}

const toSourceName = (routeId: string): string => routeId.split('/')[0] ?? ''

/** Returns each route once, with the traffic of all nodes. */
export function sumRoutes(reports: readonly NodeReport[]): readonly RouteReport[] {
  const byRoute = Map.groupBy(
    reports.flatMap(({ routes }) => routes),
    ({ id }) => id,
  )
  return [...byRoute.values()].map((views) =>
    views.reduce((sum, view) => ({
      ...sum,
      problem: sum.problem || view.problem,
      loss: sum.loss || view.loss,
      requestsPerSecond: sum.requestsPerSecond + view.requestsPerSecond,
      errorsPerSecond: sum.errorsPerSecond + view.errorsPerSecond,
    })),
  )
}

export function findRouteProblems(facts: StatusFacts): readonly ProblemFinding[] {
  const { reports, services } = facts
  const byName = new Map(services.map(({ service }) => [toServiceSubject(service).name, service]))
  const findings = sumRoutes(reports).flatMap((route) => {
    const service = byName.get(toSourceName(route.id))
    if (route.problem !== '') return toInvalidRoute(route, service)
    return findRouteErrors(route, service) ?? (route.loss === '' ? [] : toLostRoute(route, service))
  })
  return foldRouters(findings).map((finding) => ({
    ...finding,
    causes: [...finding.causes, ...listRouteFaultCauses(facts, finding.subject?.id ?? '')],
  }))
}

/** Makes one problem of those that the routers of a service have in the same way. */
function foldRouters(findings: readonly ProblemFinding[]): readonly ProblemFinding[] {
  const sorted = findings.toSorted((a, b) => (a.id < b.id ? -1 : 1))
  const groups = Map.groupBy(sorted, ({ id, kind, subject }) => (subject?.id ? `${kind} ${subject.id}` : id))
  return [...groups.values()].flatMap(([first, ...others]) => {
    if (first === undefined || others.length === 0) return first ?? []
    const message = `${first.message} (and ${formatCount(others.length, 'more route')} of this service)`
    const critical = [first, ...others].some((each) => each.critical)
    return { ...first, message, critical, covers: others.map(({ id }) => id) }
  })
}

function toLostRoute({ id, loss }: RouteReport, service: Service | undefined): ProblemFinding {
  return createFinding('route-lost', `route/${id}`, {
    subject: service ? toServiceSubject(service) : CLUSTER,
    message: `Route ${id} ${loss}`,
    advice:
      'Change its rule; or, to let both stacks share the host, an admin runs "essaim stack grant STACK --domain HOST"',
  })
}

function toInvalidRoute({ id, problem }: RouteReport, service: Service | undefined): ProblemFinding {
  return createFinding('route-invalid', `route/${id}`, {
    critical: true,
    subject: service ? toServiceSubject(service) : CLUSTER,
    message: `Route ${id} serves no requests`,
    detail: problem,
    advice: 'Correct its labels, and deploy it again',
  })
}

/** @param route with the traffic of all nodes */
function findRouteErrors(route: RouteReport, service: Service | undefined): ProblemFinding | undefined {
  // The proxy itself responds with 503 for a stopped service.
  if (service?.stop !== undefined) return undefined
  const share = Math.min(1, route.errorsPerSecond / route.requestsPerSecond)
  if (route.errorsPerSecond * 60 < MIN_ERRORS_PER_MINUTE || share < MIN_ERROR_SHARE) return undefined
  const stack = stackOf(service?.spec?.annotations?.labels)
  return createFinding('route-errors', `route/${route.id}`, {
    critical: share >= 0.5,
    subject: service ? toServiceSubject(service) : CLUSTER,
    message: `Route ${route.id} has responded to ${Math.round(share * 100)}% of the last minute's requests with a server error`,
    advice: `Read the logs of its service, and run "essaim http ${stack ? `errors ${stack}` : 'trace URL'}"`,
    causes: service ? [`service/${service.id}`] : [],
  })
}

export function findCertificateProblems({
  certificates,
  deployerDomains,
  dateMs,
}: StatusFacts): readonly ProblemFinding[] {
  const endsSoon = ({ source, notAfterMs }: CertificateState): boolean =>
    source.startsWith('secret ') && notAfterMs - dateMs < EXPIRY_NOTICE_MS
  const troubled = certificates.filter((each) => each.state === 'expired' || each.retryAtMs > 0 || endsSoon(each))
  return troubled.map((certificate) => {
    const { domain, state, reason, notAfterMs } = certificate
    const day = formatRfc3339(notAfterMs).slice(0, 10)
    const text = { expired: `has expired on ${day}`, valid: `is not renewed, and expires on ${day}` }[state]
    // An authority that cannot be reached gives the same reason for all names.
    // A deployer's name must not stand for the names of other stacks, because its stack may have used up its alerts.
    const stackOf = (name: string): string => deployerDomains?.get(name) ?? ''
    const same = troubled.filter((other) => reason !== '' && other.reason === reason)
    const first = ['', stackOf(domain)].flatMap((stack) => same.find((each) => stackOf(each.domain) === stack) ?? [])[0]
    return createFinding('certificate', `certificate/${domain}`, {
      critical: state !== 'valid',
      subject: { type: 'domain', id: '', name: domain, stack: stackOf(domain) },
      message: `The certificate of ${domain} ${text ?? 'cannot be ordered'}`,
      detail: reason,
      advice: endsSoon(certificate)
        ? 'Create a secret with a new certificate'
        : 'Check that the name points to this cluster, and the settings that "essaim http status" shows',
      causes: first ? [`certificate/${first.domain}`] : [],
    })
  })
}
