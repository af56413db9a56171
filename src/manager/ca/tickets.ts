/**
 * Tickets allow one node to fetch one image from other nodes. Managers issue them.
 *
 * A ticket contains the claims, a manager's signature and that manager's certificate. Nodes verify it with the root
 * that they already trust, so no further keys are needed. Only the node named in the ticket can use it, because it must
 * prove its identity with its own certificate.
 *
 * Format, separated by dots, each part in base64url:
 *
 *     JSON claims . ECDSA P-256 SHA-256 signature . DER certificate [. DER intermediate certificate]…
 */
import { createPrivateKey, sign, verify, X509Certificate, type KeyObject } from 'node:crypto'
import type { Clock } from '../../shared/base/clock.ts'
import { permissionDenied, unavailable } from '../../shared/base/errors.ts'
import { MANAGER_UNIT } from '../../shared/peer/identity.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import { parseCertificates, leadsTo } from '../../shared/base/certificate-chain.ts'

/** A task is prepared within minutes. A day is enough for slow links and clock differences. */
const LIFE_MS = 24 * 3_600_000

/** Claims, signature, the certificate, and the intermediate certificates of a few root rotations. */
const MAX_PARTS = 8

interface Claims {
  /** Digest of the pinned image. */
  readonly digest: string
  readonly nodeId: string
  readonly expiresAtMs: number
}

/** Returns a function that issues tickets, signed with the key of this manager's current certificate. */
export function ticketIssuer(components: {
  readonly credentials: CredentialSource
  readonly clock: Clock
}): (nodeId: string, digest: string) => string {
  let signer: { readonly privateKey: string; readonly key: KeyObject; readonly certificate: string } | undefined
  return (nodeId, digest) => {
    const { privateKey, certificate } = components.credentials.current()
    if (signer?.privateKey !== privateKey) {
      signer = {
        privateKey,
        key: createPrivateKey(privateKey),
        certificate: parseCertificates(certificate)
          .map(({ raw }) => raw.toString('base64url'))
          .join('.'),
      }
    }
    const claims: Claims = { digest, nodeId, expiresAtMs: components.clock.wallMs() + LIFE_MS }
    const payload = Buffer.from(JSON.stringify(claims)).toString('base64url')
    return `${payload}.${sign('sha256', Buffer.from(payload), signer.key).toString('base64url')}.${signer.certificate}`
  }
}

export interface TicketCheck {
  /** The trusted roots as PEM. */
  readonly rootPem: string
  /** The node that presents the ticket, from its own certificate. */
  readonly nodeId: string
  /** Returns true if the node is a manager now. A certificate remains valid after a demotion. */
  isManager(nodeId: string): boolean
  readonly nowMs: number
}

/**
 * Returns the digest of the image that the ticket's holder may fetch.
 *
 * @throws permission-denied `bad-ticket`, `ticket-expired`; unavailable `unknown-issuer`, because the issuer may be a
 * new manager that this node does not know yet
 */
export function checkTicket(ticket: string, check: TicketCheck): string {
  const [payload = '', signature = '', ...certificates] = ticket.split('.').slice(0, MAX_PARTS)
  const [issuer, ...intermediates] = certificates.map(readCertificate)
  if (!issuer) throw permissionDenied('bad-ticket', 'the ticket cannot be read')
  const trusted = leadsTo([issuer, ...intermediates].map(String).join(''), check.rootPem)
  const subject = issuer.subject.split('\n')
  const ofManager = subject.includes(`OU=${MANAGER_UNIT}`)
  const genuine =
    trusted &&
    ofManager &&
    verify('sha256', Buffer.from(payload), issuer.publicKey, Buffer.from(signature, 'base64url'))
  if (!genuine) throw permissionDenied('bad-ticket', 'the ticket was not issued by this cluster')
  const issuerId = subject.find((line) => line.startsWith('CN='))?.slice('CN='.length) ?? ''
  if (!check.isManager(issuerId))
    throw unavailable('unknown-issuer', `the ticket was signed by node ${issuerId}, which is not known as a manager`)
  const claims = JSON.parse(Buffer.from(payload, 'base64url').toString('utf8')) as Claims
  if (claims.nodeId !== check.nodeId) throw permissionDenied('bad-ticket', 'the ticket is for another node')
  if (claims.expiresAtMs < check.nowMs) throw permissionDenied('ticket-expired', 'the ticket has expired')
  return claims.digest
}

function readCertificate(text: string): X509Certificate {
  try {
    return new X509Certificate(Buffer.from(text, 'base64url'))
  } catch {
    throw permissionDenied('bad-ticket', 'the ticket cannot be read')
  }
}
