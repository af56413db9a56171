/** Decides what a node does with a root certificate that it receives from a manager. Pure. */
import type { NodeCredentials } from '../../../shared/peer/credentials.ts'
import { parseCertificates, leadsTo, samePem } from '../../../shared/base/certificate-chain.ts'

export type RootDecision =
  | 'keep'
  /** The node's certificate already leads to the new root, so no request is needed. */
  | 'adopt'
  /** The node needs a new certificate that leads to the new root. */
  | 'renew'

export function decideRoot(credentials: NodeCredentials, offeredPem: string): RootDecision {
  if (offeredPem === '' || samePem(offeredPem, credentials.ca)) return 'keep'
  if (isPredecessor(offeredPem, credentials)) return 'keep'
  return leadsTo(credentials.certificate, offeredPem) ? 'adopt' : 'renew'
}

/**
 * Returns true if the offered root is older than the trusted one. A manager that reads its log again after a restart
 * may offer such roots.
 */
function isPredecessor(offeredPem: string, { ca, certificate }: NodeCredentials): boolean {
  const [trusted] = parseCertificates(ca)
  const chain = parseCertificates(certificate)
  const at = chain.findIndex((each) => trusted?.publicKey.equals(each.publicKey))
  return at > 0 && leadsTo(chain.slice(at).join(''), offeredPem)
}
