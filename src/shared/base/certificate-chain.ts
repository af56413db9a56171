/**
 * Reads PEM certificates and checks who issued them. A PEM text often holds several certificates: a node's certificate
 * is followed by the intermediates of root rotations. This file does not load the X.509 library.
 */
import { X509Certificate } from 'node:crypto'
import { unlessMalformed } from './errors.ts'

const BLOCK = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g
const LINE_CHARACTERS = 64
/** A leaf, the intermediates of a few root rotations, and a root. */
const MAX_DEPTH = 8

/** Returns the certificates of a PEM text, in their order. Skips those that cannot be parsed. */
export function parseCertificates(pem: string): readonly X509Certificate[] {
  return (pem.match(BLOCK) ?? []).flatMap((block) => {
    return unlessMalformed(() => [new X509Certificate(block)]) ?? []
  })
}

/**
 * Returns a PEM text in one normal form, without comments, carriage returns or unusual line lengths. Returns '' when
 * the text has no certificates.
 */
export function normalPem(pem: string): string {
  return parseCertificates(pem).map(pemOf).join('')
}

function pemOf(certificate: X509Certificate): string {
  const lines = certificate.raw.toString('base64').match(new RegExp(`.{1,${String(LINE_CHARACTERS)}}`, 'g')) ?? []
  return `-----BEGIN CERTIFICATE-----\n${lines.join('\n')}\n-----END CERTIFICATE-----\n`
}

/** Returns whether `issuer` signed the certificate. This checks the key, because all our roots have the same name. */
export function isIssuedBy(certificate: X509Certificate, issuer: X509Certificate): boolean {
  return certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey)
}

/**
 * Returns the certificate that issued the first one of the chain. Searches the rest of the chain, then the roots.
 * Returns undefined when neither contains it.
 *
 * During a root rotation, the new root is in the chain as an intermediate, with the same name and key.
 */
export function findIssuer(chainPem: string, rootsPem: string): X509Certificate | undefined {
  const [leaf, ...rest] = parseCertificates(chainPem)
  return leaf && [...rest, ...parseCertificates(rootsPem)].find((each) => isIssuedBy(leaf, each))
}

/**
 * Returns whether the first certificate of the chain leads to one of the roots, directly or through the intermediates
 * of the chain. Does not check expiry dates.
 */
export function leadsTo(chainPem: string, rootsPem: string): boolean {
  const [leaf, ...rest] = parseCertificates(chainPem)
  if (!leaf) return false
  const roots = parseCertificates(rootsPem)
  // Each intermediate is used once. Trying every order would take very long for certificates that sign each other.
  let unused = rest.filter((each) => each.ca)
  let reached = [leaf]
  const hasIssued = (issuer: X509Certificate): boolean => reached.some((each) => isIssuedBy(each, issuer))
  for (let depth = 0; depth <= MAX_DEPTH; depth += 1) {
    if (roots.some(hasIssued)) return true
    reached = unused.filter(hasIssued)
    unused = unused.filter((each) => !reached.includes(each))
  }
  return false
}

/**
 * Returns why the certificate of a peer was refused in a handshake.
 *
 * @param code OpenSSL's error code
 */
export function refusalOfCertificate(code: string): string {
  if (code === 'CERT_HAS_EXPIRED') return 'the certificate has expired'
  if (code === 'CERT_NOT_YET_VALID') return 'the certificate is not valid yet: compare the clocks of the machines'
  return `the certificate was not issued by this swarm's CA (${code})`
}

/** Returns whether both texts hold the same certificates in the same order. Ignores differences in formatting. */
export function samePem(left: string, right: string): boolean {
  return left === right || normalPem(left) === normalPem(right)
}

/**
 * Returns the certificate's public key (SPKI, DER). Nodes report the key of their certificate's issuer in this form.
 */
export function publicKeyOf(certificate: X509Certificate): Buffer {
  return certificate.publicKey.export({ type: 'spki', format: 'der' })
}
