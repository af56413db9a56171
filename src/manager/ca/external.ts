/**
 * An external CA with cfssl's signing protocol. It receives the certificate request with the subject and returns the
 * certificate. Each certificate is checked before it is used: the external CA is trusted with the root's key, but not
 * with the identities of nodes.
 */
import { request as httpsRequest } from 'node:https'
import { connect } from 'node:tls'
import { internalError, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import { MANAGER_UNIT, unitOfRole } from '../../shared/peer/identity.ts'
import type { LeafSubject, Signer } from './authority.ts'
import { parseCertificates, leadsTo, normalPem } from '../../shared/base/certificate-chain.ts'

const TIMEOUT_MS = 10_000
/** Timeout for a TLS handshake. */
const PROBE_TIMEOUT_MS = 5_000
/** Limit for a reply. A chain of several certificates fits. */
const MAX_REPLY_BYTES = 256 * 1024
const HTTPS_PORT = 443
/** The profile in cfssl's configuration that swarm's managers use for CA certificates. */
const CA_PROFILE = 'CA'

export interface ExternalCaOptions {
  readonly url: string
  /** The root for which this CA signs. It also verifies the CA's TLS certificate. '' means the swarm's root. */
  readonly caCertificatePem: string
}

interface Components {
  readonly credentials: CredentialSource
}

/** Returns a signer that tries each external CA until one signs. The certificate must lead to the root. */
export function externalSigner(components: Components, cas: readonly ExternalCaOptions[], rootPem: string): Signer {
  return {
    async sign(csrPem, subject) {
      // The request is stored with the node, so it must pass the same checks as without an external CA.
      const { requestedKey } = await import('./authority.ts')
      await requestedKey(csrPem)
      const signed = normalPem(await askAll(components, cas, formatBody(csrPem, subject)))
      checkSigned(signed, rootPem, subject)
      return signed
    },
  }
}

/**
 * Asks the external CA of the old root to sign the next root.
 *
 * @throws unavailable `external-ca-failed` if no CA returns a certificate
 */
export function externalCrossSign(
  components: Components,
  cas: readonly ExternalCaOptions[],
  next: { readonly csrPem: string; readonly certificatePem: string },
): Promise<string> {
  return askAll(components, cas, async () => {
    const { formatBasicConstraints } = await import('./authority.ts')
    const extensions = [
      { id: BASIC_CONSTRAINTS_ID, critical: true, value: formatBasicConstraints(next.certificatePem) },
    ]
    return JSON.stringify({
      certificate_request: next.csrPem,
      profile: CA_PROFILE,
      subject: subjectOf(next.certificatePem),
      extensions,
    })
  })
}

/** cfssl expects an object identifier as a list of numbers. */
const BASIC_CONSTRAINTS_ID = [2, 5, 29, 19]

/** Returns true if a TLS handshake with the CA succeeds. */
export function isReachable(components: Components, ca: ExternalCaOptions): Promise<boolean> {
  const { hostname, port } = new URL(ca.url)
  return new Promise((resolve) => {
    const socket = connect({
      host: hostname.replace(/^\[|\]$/g, ''),
      port: port === '' ? HTTPS_PORT : Number(port),
      ...tlsOf(components.credentials, ca),
      ...(/^[\d.]+$|:/.test(hostname) ? {} : { servername: hostname }),
    })
    const finish = (reached: boolean) => (): void => {
      resolve(reached)
      socket.destroy()
    }
    socket.setTimeout(PROBE_TIMEOUT_MS, finish(false))
    socket.once('secureConnect', finish(true))
    socket.once('error', finish(false))
  })
}

async function askAll(
  components: Components,
  cas: readonly ExternalCaOptions[],
  body: string | (() => Promise<string>),
): Promise<string> {
  const failures: string[] = []
  const text = typeof body === 'string' ? body : await body()
  for (const ca of cas) {
    try {
      return certificateOf(await post(components.credentials, ca, text))
    } catch (error) {
      failures.push(`${ca.url}: ${messageOf(error)}`)
    }
  }
  throw unavailable('external-ca-failed', `unable to get a certificate from the external CA: ${failures.join('; ')}`)
}

function checkSigned(pem: string, rootPem: string, subject: LeafSubject): void {
  const [signed] = parseCertificates(pem)
  const legacy = signed?.toLegacyObject().subject as
    { readonly CN?: unknown; readonly OU?: unknown; readonly O?: unknown } | undefined
  const named =
    legacy?.CN === subject.nodeId && legacy.OU === unitOfRole(subject.role) && legacy.O === subject.clusterId
  if (!named)
    throw internalError(
      'external-ca-refused',
      'the external CA signed a certificate with a different subject than requested',
    )
  // The node wrote the request, and the external CA may copy extensions from it. So a worker could obtain the CA flag,
  // or the DNS name by which agents recognise a manager.
  if (signed?.ca === true || (subject.role === 'worker' && signed?.checkHost(MANAGER_UNIT) !== undefined))
    throw internalError(
      'external-ca-refused',
      'the external CA gave the node the privileges of a CA or a manager: its profile must not copy extensions of requests',
    )
  if (!leadsTo(pem, rootPem))
    throw internalError(
      'external-ca-refused',
      "the certificate from the external CA does not chain to the swarm's root CA",
    )
}

function formatBody(csrPem: string, subject: LeafSubject): string {
  return JSON.stringify({
    certificate_request: csrPem,
    hosts: hostsOf(subject),
    subject: { CN: subject.nodeId, names: [{ OU: unitOfRole(subject.role), O: subject.clusterId }] },
  })
}

/** Returns the same DNS names as the internal CA. Managers also have the CA's name. */
function hostsOf(subject: LeafSubject): readonly string[] {
  const names = [unitOfRole(subject.role), subject.nodeId]
  return subject.role === 'manager' ? [...names, 'swarm-ca'] : names
}

/** Returns the subject for the request. cfssl uses it instead of the one in the certificate request. */
function subjectOf(certificatePem: string): { readonly CN: string; readonly names: readonly object[] } {
  const subject = (parseCertificates(certificatePem)[0]?.toLegacyObject().subject ?? {}) as unknown as Readonly<
    Record<string, unknown>
  >
  const { CN, ...rest } = subject
  const names = Object.entries(rest).filter((entry): entry is [string, string] => typeof entry[1] === 'string')
  return { CN: typeof CN === 'string' ? CN : '', names: names.length === 0 ? [] : [Object.fromEntries(names)] }
}

function tlsOf(
  credentials: CredentialSource,
  ca: ExternalCaOptions,
): { readonly ca: string; readonly cert?: string; readonly key?: string } {
  const own = credentials.current()
  const trusted = ca.caCertificatePem === '' ? own.ca : ca.caCertificatePem
  // The first manager of a cluster has no certificate yet.
  return own.certificate === '' ? { ca: trusted } : { ca: trusted, cert: own.certificate, key: own.privateKey }
}

function post(credentials: CredentialSource, ca: ExternalCaOptions, body: string): Promise<string> {
  // Limits the whole request, so that a CA that sends single bytes slowly cannot block a join.
  const limit = AbortSignal.timeout(TIMEOUT_MS)
  return new Promise((resolve, reject) => {
    const request = httpsRequest(
      ca.url,
      {
        method: 'POST',
        headers: { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) },
        ...tlsOf(credentials, ca),
        agent: false,
        signal: limit,
      },
      (response) => {
        const chunks: Buffer[] = []
        let bytes = 0
        response.on('data', (chunk: Buffer) => {
          bytes += chunk.length
          if (bytes > MAX_REPLY_BYTES) request.destroy(new Error('the reply is too large'))
          else chunks.push(chunk)
        })
        response.on('error', reject)
        response.on('end', () => resolve(Buffer.concat(chunks).toString()))
      },
    )
    request.on('error', (error) => reject(limit.aborted ? new Error('no reply in time') : error))
    request.end(body)
  })
}

function certificateOf(reply: string): string {
  const parsed = parsedReply(reply)
  if (
    typeof parsed === 'object' &&
    parsed !== null &&
    'success' in parsed &&
    parsed.success === true &&
    'result' in parsed
  ) {
    const { result } = parsed
    if (
      typeof result === 'object' &&
      result !== null &&
      'certificate' in result &&
      typeof result.certificate === 'string'
    ) {
      return result.certificate
    }
  }
  throw internalError('external-ca-refused', 'the external CA did not sign the certificate')
}

function parsedReply(reply: string): unknown {
  try {
    return JSON.parse(reply)
  } catch {
    throw internalError('external-ca-refused', 'the response of the external CA is not JSON')
  }
}
