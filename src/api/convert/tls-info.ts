/** Converts a root certificate to the API's `TLSInfo`. */
import { X509Certificate } from 'node:crypto'
import type { TlsInfo } from '../../shared/api-types/cluster.ts'

/** Returns the trusted root and the CA that issues certificates. The two differ during a root rotation. */
export function toTlsInfo(rootPem: string, issuer?: X509Certificate): TlsInfo {
  if (rootPem === '') return {}
  const certificate = issuer ?? new X509Certificate(rootPem)
  return {
    TrustRoot: rootPem,
    CertIssuerSubject: subjectOf(certificate.raw).toString('base64'),
    CertIssuerPublicKey: certificate.publicKey.export({ type: 'spki', format: 'der' }).toString('base64'),
  }
}

const EXPLICIT_VERSION_TAG = 0xa0

/**
 * Returns the encoded subject of a certificate. The fields before it are version, serial number, signature, issuer and
 * validity (RFC 5280, 4.1).
 */
function subjectOf(der: Buffer): Buffer {
  const body = content(content(der))
  const fields: Buffer[] = []
  for (let at = 0; at < body.length && fields.length < 7;) {
    const length = elementLength(body, at)
    fields.push(body.subarray(at, at + length))
    at += length
  }
  const versioned = fields[0]?.[0] === EXPLICIT_VERSION_TAG
  return fields[versioned ? 5 : 4] ?? Buffer.alloc(0)
}

/** Returns the content of the first DER element. */
function content(der: Buffer): Buffer {
  const header = headerLength(der, 0)
  return der.subarray(header, elementLength(der, 0))
}

/**
 * Returns the header length of a DER element (X.690): one byte for the tag, and one for a length up to 127. For a
 * greater length, the second byte is the number of length bytes that follow.
 */
function headerLength(der: Buffer, at: number): number {
  const first = der[at + 1] ?? 0
  return first < 0x80 ? 2 : 2 + (first & 0x7f)
}

function elementLength(der: Buffer, at: number): number {
  const first = der[at + 1] ?? 0
  if (first < 0x80) return 2 + first
  const octets = first & 0x7f
  return 2 + octets + der.readUIntBE(at + 2, octets)
}
