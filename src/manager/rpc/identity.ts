/** The identity in a node certificate: CN is the node's id, OU its role, O the cluster's id. */
import type { PeerCertificate } from 'node:tls'

const WORKER_UNIT = 'swarm-worker'
export const MANAGER_UNIT = 'swarm-manager'

export type NodeRoleName = 'worker' | 'manager'

export interface NodeIdentity {
  readonly nodeId: string
  readonly role: NodeRoleName
  readonly clusterId: string
}

export function unitOfRole(role: NodeRoleName): string {
  return role === 'manager' ? MANAGER_UNIT : WORKER_UNIT
}

function roleOfUnit(unit: string): NodeRoleName | undefined {
  if (unit === MANAGER_UNIT) return 'manager'
  return unit === WORKER_UNIT ? 'worker' : undefined
}

/** Returns the identity in a certificate that the TLS layer has verified. Undefined if it is not a node certificate. */
export function parseIdentity(certificate: PeerCertificate): NodeIdentity | undefined {
  // At runtime the subject is missing if the peer sent no certificate, although the type does not say so.
  const subject = certificate.subject as PeerCertificate['subject'] | undefined
  if (!subject) return undefined
  // A repeated attribute is a list. No node certificate has one.
  const { CN, OU, O } = subject
  if (typeof CN !== 'string' || typeof OU !== 'string' || typeof O !== 'string') return undefined
  const role = roleOfUnit(OU)
  return role && CN !== '' ? { nodeId: CN, role, clusterId: O } : undefined
}
