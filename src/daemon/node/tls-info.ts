/** Returns what a node reports about the root CA it trusts and the issuer of its certificate. */
import type { NodeTlsInfo } from '../../../proto/gen/objects.ts'
import { toTlsInfo } from '../../api/convert/tls-info.ts'
import { findIssuer } from '../../shared/base/certificate-chain.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'

/** The node's loops ask every few seconds, and checking a signature takes about a millisecond. */
const known = new WeakMap<NodeCredentials, NodeTlsInfo>()

export function nodeTlsInfo(credentials: NodeCredentials | undefined): NodeTlsInfo | undefined {
  if (credentials && !known.has(credentials)) known.set(credentials, describe(credentials))
  return credentials && known.get(credentials)
}

function describe(credentials: NodeCredentials): NodeTlsInfo {
  const {
    TrustRoot = '',
    CertIssuerSubject = '',
    CertIssuerPublicKey = '',
  } = toTlsInfo(credentials.ca, findIssuer(credentials.certificate, credentials.ca))
  return {
    trustRootPem: TrustRoot,
    certIssuerSubject: Buffer.from(CertIssuerSubject, 'base64'),
    certIssuerPublicKey: Buffer.from(CertIssuerPublicKey, 'base64'),
  }
}
