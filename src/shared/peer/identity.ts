/**
 * Decides who is at the other end of a connection. Every server and client between nodes uses these functions.
 *
 * A node certificate contains the node's id (CN), its role (OU) and the cluster's id (O). It stays valid after a
 * demotion or a removal, so `currentRole` also compares it with what the cluster says now.
 */
import type { PeerCertificate, TLSSocket } from 'node:tls'
import { refusalOfCertificate } from '../base/certificate-chain.ts'
import { permissionDenied, type EssaimError } from '../base/errors.ts'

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

/** The identity that a certificate must contain. An absent field accepts any value. */
export type ExpectedIdentity = { readonly [Field in keyof NodeIdentity]?: NodeIdentity[Field] | undefined }

/** Returns why a verified certificate is not the expected one, or undefined if it is. */
export function identityMismatch(certificate: PeerCertificate, expected: ExpectedIdentity): string | undefined {
  const found = parseIdentity(certificate)
  if (found === undefined) return 'the certificate is not a node certificate'
  const { clusterId = found.clusterId, role = found.role, nodeId = found.nodeId } = expected
  if (found.clusterId !== clusterId) return 'the certificate belongs to another swarm'
  if (found.role !== role) return `the certificate is not a ${role} certificate`
  return found.nodeId === nodeId ? undefined : `the certificate does not belong to node ${nodeId}`
}

/** The identity that a client has proved in its TLS handshake. */
export type Handshake =
  | { readonly kind: 'node'; readonly identity: NodeIdentity }
  | { readonly kind: 'anonymous' }
  | { readonly kind: 'refused'; readonly reason: string }

/** Identifies the client of a server that requests certificates but does not reject any by itself. */
export function identifyClient(socket: TLSSocket, expected: ExpectedIdentity): Handshake {
  const certificate = socket.getPeerCertificate()
  if (Object.keys(certificate).length === 0) return { kind: 'anonymous' }
  // At runtime this is a code, although the type is Error.
  if (!socket.authorized) return { kind: 'refused', reason: refusalOfCertificate(String(socket.authorizationError)) }
  const identity = parseIdentity(certificate)
  const reason = identityMismatch(certificate, expected)
  return identity && reason === undefined ? { kind: 'node', identity } : { kind: 'refused', reason: reason ?? '' }
}

/** A node's current status in the cluster. */
export type Standing = NodeRoleName | 'removed'

/**
 * Returns the role in which a node may act. It is a manager only if both its certificate and the cluster say so.
 *
 * @throws permission-denied `node-removed`
 */
export function currentRole({ nodeId, role }: NodeIdentity, standing: Standing): NodeRoleName {
  if (standing === 'removed') throw nodeRemoved(nodeId)
  return role === 'manager' ? standing : 'worker'
}

export function nodeRemoved(nodeId: string): EssaimError {
  return permissionDenied('node-removed', `node ${nodeId} was removed from the swarm`, { facts: { nodeId } })
}
