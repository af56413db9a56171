/** Lists the certificates and challenges for the nodes, and their states for the user. Works on every manager. */
import type { HttpCertificate, HttpChallenge } from '../../../proto/gen/dispatcher.ts'
import { CertificateState, type AcmeCertificate_Issued } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { wildcardOf } from '../../shared/syntax/domains.ts'
import { OwnCertificates } from './own.ts'
import { retryAtMs } from './plan.ts'
import { acmeSettingsOf, directoryOf } from './settings.ts'
import { desiredNames, type CertificateSource } from './desired-names.ts'

/**
 * Returns the certificates for the proxies. Each name is in the `domains` of only one certificate. Certificates from
 * secrets come first.
 */
export function servedCertificates(view: ReadView): readonly HttpCertificate[] {
  const own = new OwnCertificates(view)
  const served = [...Map.groupBy(own.byDomain, ([, certificate]) => certificate)].map(
    ([{ secretId, chainPem, keyPem }, entries]) => ({
      id: secretId,
      domains: entries.map(([domain]) => domain),
      chainPem,
      keyPem,
    }),
  )
  for (const { id: domain, issued } of view.list('acmeCertificate')) {
    if (!issued || own.covering(domain)?.isTemporary === false || issuedFor(view, domain) !== issued) continue
    served.push({
      id: `acme-${domain.replace('*', '_')}`,
      domains: [domain],
      chainPem: issued.chainPem,
      keyPem: issued.keyPem,
    })
  }
  // HAProxy prefers a wildcard certificate with an ECDSA key to an exact match with an RSA key. So each wildcard
  // excludes, as `!name`, the names for which the user has supplied another certificate.
  const ownBelow = Map.groupBy(own.byDomain.keys(), wildcardOf)
  return served.map(({ domains, ...certificate }) => {
    const exceptions = domains.flatMap((domain) => ownBelow.get(domain) ?? []).filter((name) => !domains.includes(name))
    return { ...certificate, domains: [...domains, ...exceptions.map((name) => `!${name}`)] }
  })
}

/**
 * Returns the name's own certificate or its wildcard certificate, whichever is newer. The other is no longer renewed.
 */
function issuedFor(view: ReadView, domain: string): AcmeCertificate_Issued | undefined {
  const [exact, wildcard] = [domain, wildcardOf(domain)].map((name) => view.get('acmeCertificate', name)?.issued)
  return exact && exact.receivedAtMs >= (wildcard?.receivedAtMs ?? 0) ? exact : wildcard
}

/** Returns the HTTP-01 challenges that every node has to serve. */
export function pendingChallenges(view: ReadView): readonly HttpChallenge[] {
  return [...view.list('acmeCertificate')].flatMap(({ order }) =>
    order && order.httpToken !== '' ? [{ token: order.httpToken, keyAuthorization: order.httpKeyAuthorization }] : [],
  )
}

/**
 * Returns the state of each name that a route serves with TLS, ordered by name.
 *
 * @param dateMs the time by the machine's clock
 */
export function certificateStates(view: ReadView, dateMs: number): readonly CertificateState[] {
  const own = new OwnCertificates(view)
  return [...desiredNames(view)]
    .sort(([left], [right]) => (left < right ? -1 : 1))
    .map(([domain, source]) => {
      const facts = CertificateState.create({ domain, ...factsOf(view, own, domain, source, dateMs) })
      if (facts.notAfterMs === 0) return { ...facts, state: 'self-signed' }
      return { ...facts, state: facts.notAfterMs > dateMs ? 'valid' : 'expired' }
    })
}

/**
 * Changes or removes a secret, unless a name would lose its valid certificate by that.
 *
 * @param change writes to `view`, whose transaction the error aborts
 * @throws invalid-argument `secret-in-use`
 */
export function keepCertificates(view: ReadView, secretName: string, dateMs: number, change: () => void): void {
  const listValid = (): readonly CertificateState[] =>
    certificateStates(view, dateMs).filter(({ state }) => state === 'valid')
  const served = listValid().filter(({ source }) => source === `secret ${secretName}`)
  change()
  if (served.length === 0) return
  const stillValid = new Set(listValid().map(({ domain }) => domain))
  const lost = served.map(({ domain }) => domain).filter((domain) => !stillValid.has(domain))
  if (lost.length === 0) return
  const problem = `secret '${secretName}' is in use as the only valid certificate of ${lost.join(', ')}`
  throw invalidArgument('secret-in-use', `${problem}: create a secret with another one first, or remove the route`)
}

function factsOf(
  view: ReadView,
  own: OwnCertificates,
  domain: string,
  source: CertificateSource,
  dateMs: number,
): Partial<CertificateState> {
  if (source.from === 'secret') {
    const { secretName, notAfterMs } = source.certificate
    const reason = notAfterMs > dateMs ? '' : 'create a secret with a new certificate, or remove this one'
    return { source: `secret ${secretName}`, notAfterMs, reason }
  }
  const issued = issuedFor(view, domain)
  const temporary = own.covering(domain)
  const served = issued
    ? { source: new URL(issued.accountId).host, notAfterMs: issued.notAfterMs }
    : temporary && { source: `secret ${temporary.secretName}`, notAfterMs: temporary.notAfterMs }
  if (source.from === 'nowhere') return { ...served, reason: source.reason }
  return { ...served, ...progressOf(view, source.from === 'wildcard' ? wildcardOf(domain) : domain) }
}

function progressOf(view: ReadView, domain: string): Partial<CertificateState> {
  const settings = acmeSettingsOf(view)
  const certificate = view.get('acmeCertificate', domain)
  const account = settings && view.get('acmeAccount', directoryOf(settings))
  const failure = [account?.failure, certificate?.failure].find((each) => each && each.accountId === account?.id)
  if (failure) return { reason: failure.reason, retryAtMs: retryAtMs(failure, settings) }
  if (certificate?.order) return { reason: 'the order is in progress' }
  return certificate?.issued ? {} : { reason: 'the order waits for its turn' }
}
