/** Finds the names that routes serve with TLS, and where the certificate for each comes from. */
import { NodeRole, type AcmeSettings } from '../../../proto/gen/objects.ts'
import { certificateRequests, sourcesOfServices, type RouteSource } from '../../shared/http-routes/index.ts'
import { httpServices } from '../http-routes/http-services.ts'
import type { ReadView } from '../store/contract.ts'
import { isDomain, isPublic, isWildcard, wildcardOf } from '../../shared/syntax/domains.ts'
import { OwnCertificates, type OwnCertificate } from './own.ts'
import { acmeSettingsOf } from './settings.ts'

/** Further names of a worker's plain containers get no certificate, and the status says so. */
export const MAX_NAMES_PER_WORKER = 20
/** Further names of a worker are ignored. Tens of thousands would block the leader for seconds in each round. */
const MAX_NAMES_READ = 200
/**
 * While the store has this many certificates, workers get no new ones. Otherwise a worker could fill the store by
 * asking for new names repeatedly.
 */
const MAX_CERTIFICATES_FOR_WORKERS = 2_000

export interface DesiredOrder {
  readonly from: 'authority'
  readonly challenge: 'http-01' | 'dns-01'
  /** False if only a worker asks for the name. */
  readonly trusted: boolean
}

export type CertificateSource =
  | DesiredOrder
  | { readonly from: 'secret'; readonly certificate: OwnCertificate }
  | { readonly from: 'wildcard' }
  | { readonly from: 'nowhere'; readonly reason: string }

const nowhere = (reason: string): CertificateSource => ({ from: 'nowhere', reason })

/** Returns the source for each desired name. The names of services come first. */
export function desiredNames(view: ReadView): ReadonlyMap<string, CertificateSource> {
  const sources = new Map<string, CertificateSource>()
  if (view.cluster()?.http?.enabled !== true) return sources
  const settings = acmeSettingsOf(view)
  const own = new OwnCertificates(view)
  const add = (domain: string, restrict = (order: DesiredOrder): CertificateSource => order): void => {
    if (sources.has(domain)) return
    const certificate = own.covering(domain)
    const source: CertificateSource =
      certificate?.isTemporary === false ? { from: 'secret', certificate } : orderFor(domain, settings)
    sources.set(domain, source.from === 'authority' ? restrict(source) : source)
  }
  const dashboardDomain = view.cluster()?.api?.dashboardDomain
  if (dashboardDomain) add(dashboardDomain)
  // Orders are made in this order, so deployers cannot use up the limits before the admins' services.
  const ofDeployer = ({ sharedMiddlewares }: RouteSource): number => Number(sharedMiddlewares !== undefined)
  for (const { declarations } of sourcesOfServices(httpServices(view)).toSorted(
    (a, b) => ofDeployer(a) - ofDeployer(b),
  )) {
    for (const domain of certificateRequests(declarations).flat()) add(domain)
  }
  const nodes = [...view.list('node')]
  for (const { description } of nodes.filter(({ role }) => role === NodeRole.MANAGER)) {
    for (const domain of description?.httpDomains ?? []) add(domain)
  }
  for (const { description } of nodes) {
    description?.httpDomains
      .slice(0, MAX_NAMES_READ)
      .filter(isDomain)
      .forEach((domain, at) => add(domain, () => orderForWorker(view, domain, at)))
  }
  for (const domain of sources.keys())
    if (usesWildcard(view, sources, domain)) sources.set(domain, { from: 'wildcard' })
  return sources
}

function orderFor(domain: string, settings: AcmeSettings | undefined): CertificateSource {
  if (!isDomain(domain)) return nowhere('certificates are ordered for domain names only')
  if (!settings) return nowhere('no certificates are ordered: run "essaim http enable --email ADDRESS"')
  if (settings.directoryUrl === '' && !isPublic(domain))
    return nowhere("Let's Encrypt issues certificates for public names only")
  if (isWildcard(domain) && settings.dnsProvider === '')
    return nowhere('a wildcard needs a DNS challenge: run "essaim http enable --dns-provider PROVIDER"')
  const challenge = isWildcard(domain) || settings.challenge === 'dns' ? 'dns-01' : 'http-01'
  return { from: 'authority', challenge, trusted: true }
}

/**
 * Returns the order for a name that only a worker asks for. A worker may be hostile, and it receives the private key.
 * With DNS-01 it could get a certificate for any name of the zone, such as the mail server's. HTTP-01 succeeds only for
 * names that already lead to this cluster.
 */
function orderForWorker(view: ReadView, domain: string, position: number): CertificateSource {
  const refusal = (what: string): CertificateSource =>
    nowhere(`plain containers of a worker get ${what}: use a service`)
  if (isWildcard(domain)) return refusal('no wildcards')
  if (position >= MAX_NAMES_PER_WORKER) return refusal(`at most ${MAX_NAMES_PER_WORKER} certificates`)
  if (!view.get('acmeCertificate', domain) && view.count('acmeCertificate') >= MAX_CERTIFICATES_FOR_WORKERS)
    return refusal(`no certificates once the cluster has ${MAX_CERTIFICATES_FOR_WORKERS}`)
  return { from: 'authority', challenge: 'http-01', trusted: false }
}

/**
 * Returns true if a wildcard certificate replaces the order for this name. A name that already has a certificate keeps
 * renewing it until the wildcard is issued.
 */
function usesWildcard(view: ReadView, sources: ReadonlyMap<string, CertificateSource>, domain: string): boolean {
  const wildcard = wildcardOf(domain)
  if (wildcard === domain || sources.get(domain)?.from === 'secret' || sources.get(wildcard)?.from !== 'authority')
    return false
  const isIssued = (name: string): boolean => view.get('acmeCertificate', name)?.issued !== undefined
  return isIssued(wildcard) || !isIssued(domain)
}
