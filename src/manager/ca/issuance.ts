/** Decides which certificate a client receives. Pure. */
import { parseCertificates } from '../../shared/base/certificate-chain.ts'
import { invalidArgument, notFound, permissionDenied, unauthenticated } from '../../shared/base/errors.ts'
import type { IssueCertificateRequest } from '../../../proto/gen/ca.ts'
import type { Cluster, ClusterSpec, Node } from '../../../proto/gen/objects.ts'
import { NodeRole } from '../../../proto/gen/objects.ts'
import type { RpcCaller } from '../rpc/contract.ts'
import type { NodeRoleName } from '../../shared/peer/identity.ts'
import { roleOfToken, TOKEN_ADVICE } from './tokens.ts'

export const DEFAULT_CERTIFICATE_LIFE_MS = 90 * 24 * 3_600_000
/** As in swarm. Renewal starts at half of the lifetime, which leaves time to notice an unavailable CA. */
export const MIN_CERTIFICATE_LIFE_MS = 3_600_000

const TOKEN_REFUSAL = 'A valid join token is necessary to join this cluster'

export type Issuance =
  | { readonly kind: 'join'; readonly role: NodeRoleName }
  | { readonly kind: 'renewal' | 'readmission'; readonly nodeId: string; readonly role: NodeRoleName }

/**
 * @throws invalid-argument or unauthenticated `join-token-refused` without a valid token
 * @throws not-found `node-not-found` if the calling node was removed
 */
export function decideIssuance(
  cluster: Cluster,
  { token, readmission }: Pick<IssueCertificateRequest, 'token' | 'readmission'>,
  caller: RpcCaller,
  nodeOf: (nodeId: string) => Node | undefined,
): Issuance {
  const renew = (kind: 'renewal' | 'readmission', nodeId: string): Issuance => {
    const node = nodeOf(nodeId)
    if (!node) throw notFound('node-not-found', `node ${nodeId} not found`)
    return { kind, nodeId, role: roleName(node.role) }
  }
  if (readmission) {
    requireToken(cluster, readmission.token)
    return renew('readmission', readmission.nodeId)
  }
  if (token !== '') return { kind: 'join', role: requireToken(cluster, token) }
  if (caller.kind !== 'node') throw unauthenticated('join-token-refused', TOKEN_REFUSAL)
  return renew('renewal', caller.nodeId)
}

function requireToken({ rootCa }: Cluster, token: string): NodeRoleName {
  const role = roleOfToken(token, {
    worker: rootCa?.joinTokens?.worker ?? '',
    manager: rootCa?.joinTokens?.manager ?? '',
  })
  if (!role) throw invalidArgument('join-token-refused', TOKEN_REFUSAL, { hint: TOKEN_ADVICE })
  return role
}

/**
 * Checks that a new certificate is for the node's last key. Only the node can use it then, whoever has asked for it.
 *
 * @throws permission-denied `unknown-key`
 */
export function requireLastKey({ id, certificate }: Node, certificatePem: string): void {
  const [last] = parseCertificates(certificate?.certificatePem ?? '')
  const [issued] = parseCertificates(certificatePem)
  if (last && issued?.publicKey.equals(last.publicKey)) return
  throw permissionDenied('unknown-key', `this machine does not have the newest key of node ${id}`, {
    hint: 'run "essaim swarm leave", and join as a new node',
  })
}

export function roleName(role: NodeRole): NodeRoleName {
  return role === NodeRole.MANAGER ? 'manager' : 'worker'
}

export function roleNumber(role: NodeRoleName): NodeRole {
  return role === 'manager' ? NodeRole.MANAGER : NodeRole.WORKER
}

export function certificateLifeMs(
  spec: Pick<ClusterSpec, 'nodeCertExpiryNs' | 'nodeCertExpiryMs'> | undefined,
): number {
  const chosenMs = spec?.nodeCertExpiryMs || Math.ceil((spec?.nodeCertExpiryNs ?? 0) / 1e6)
  return chosenMs > 0 ? Math.max(chosenMs, MIN_CERTIFICATE_LIFE_MS) : DEFAULT_CERTIFICATE_LIFE_MS
}

/** The CA that signs now. During a rotation this is the new root. */
export interface IssuingRoot {
  readonly certificatePem: string
  /** '' if an external CA has the key. */
  readonly keyPem: string
  /**
   * Appended to each certificate: the intermediate certificates that lead from this root to older roots that nodes may
   * still trust.
   */
  readonly chainPem: string
}

export function issuingRoot(cluster: Cluster, nowMs: number): IssuingRoot {
  const root = cluster.rootCa
  const { certificatePem = '', keyPem = '' } = root?.rotation ?? root ?? {}
  const retired = (root?.retired ?? [])
    .filter(({ untilMs }) => untilMs > nowMs)
    .map(({ crossSignedPem }) => crossSignedPem)
  // Ordered from the newest to the oldest, as in a certificate chain.
  return { certificatePem, keyPem, chainPem: [root?.rotation?.crossSignedPem ?? '', ...retired.toReversed()].join('') }
}

/**
 * Returns the root that nodes must trust. During a rotation this is the old root, because certificates from the new one
 * lead to it too.
 */
export function trustRoot(cluster: Cluster | undefined): string {
  return cluster?.rootCa?.certificatePem ?? ''
}

/** Returns when the last of all certificates that the node has received expires; 0 if it has none. */
export function lastExpiryMs({ certificate }: Node): number {
  const [current] = parseCertificates(certificate?.certificatePem ?? '')
  return Math.max(current?.validToDate.getTime() ?? 0, certificate?.earlierExpiryMs ?? 0)
}

/** Returns the blacklist with a removed node added. Each entry is kept until the node's certificate expires. */
export function blacklistWith(
  blacklist: Readonly<Record<string, number>>,
  nodeId: string,
  expiresAtMs: number,
  nowMs: number,
): Record<string, number> {
  return {
    ...Object.fromEntries(Object.entries(blacklist).filter(([, endMs]) => endMs > nowMs)),
    [nodeId]: expiresAtMs,
  }
}
