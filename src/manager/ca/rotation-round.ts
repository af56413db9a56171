/** Checks the progress of a root rotation and chooses the nodes to ask next. Pure. */
import { X509Certificate } from 'node:crypto'
import type { Random } from '../../shared/base/random.ts'
import { NodeState, type Cluster, type Node, type RootCa } from '../../../proto/gen/objects.ts'
import { publicKeyOf } from '../../shared/base/certificate-chain.ts'
import { newJoinToken } from './tokens.ts'

/**
 * Limit of renewals at the same time. Each needs a signature, which takes some milliseconds, and a log entry on the
 * leader, which also has other work.
 */
export const MAX_ASKED = 100
/**
 * After this time, a node that was asked but has not reported its new certificate no longer counts towards the limit.
 * Its certificate stays in state ROTATE, so the node keeps trying to renew it.
 */
export const PLACE_HELD_MS = 30_000

export interface RotationRound {
  /** Ids of the nodes to ask, in order. */
  readonly ask: readonly string[]
  /** True if every node has reported a certificate from the new root. */
  readonly converged: boolean
}

/**
 * Plans the next round.
 *
 * Only nodes that are up are asked, so that nodes that are down delay no others. They are asked when they return. The
 * rotation waits for them, because afterwards they could not trust any node. A node that will not return must be
 * removed.
 *
 * Only the issuer that the node itself reports counts, because an issued certificate may not have reached its disk.
 *
 * @param askedAtMs when each node was asked, by node id, on the clock of `nowMs`
 */
export function planRound(
  rotation: NonNullable<RootCa['rotation']>,
  nodes: Iterable<Node>,
  askedAtMs: ReadonlyMap<string, number>,
  nowMs: number,
): RotationRound {
  const issuer = publicKeyOf(new X509Certificate(rotation.certificatePem))
  const behind = [...nodes].filter((node) => !hasIssuer(node, issuer))
  const up = behind.filter((node) => node.status?.state === NodeState.READY)
  const waits = ({ id }: Node): boolean => nowMs - (askedAtMs.get(id) ?? -Infinity) < PLACE_HELD_MS
  const room = MAX_ASKED - up.filter(waits).length
  const ask = up.filter((node) => !waits(node)).map(({ id }) => id)
  return { ask: ask.slice(0, Math.max(0, room)), converged: behind.length === 0 }
}

function hasIssuer(node: Node, issuer: Buffer): boolean {
  const reported = node.description?.tls?.certIssuerPublicKey
  return reported !== undefined && issuer.equals(reported)
}

/**
 * Returns the root after the rotation. Undefined if a node still has an old certificate or another rotation has
 * started.
 */
export function finishedRoot(
  cluster: Cluster,
  nextPem: string,
  nodes: readonly Node[],
  parts: { readonly random: Random; readonly nowMs: number },
): RootCa | undefined {
  const root = cluster.rootCa
  const rotation = root?.rotation
  if (!root || !rotation || rotation.certificatePem !== nextPem || !planRound(rotation, nodes, new Map(), 0).converged)
    return undefined
  const { certificatePem, keyPem, crossSignedPem } = rotation
  return {
    ...root,
    certificatePem,
    keyPem,
    // Join tokens contain the root's digest, so the old ones are no longer valid.
    joinTokens: {
      worker: newJoinToken(certificatePem, parts.random),
      manager: newJoinToken(certificatePem, parts.random),
    },
    rotation: undefined,
    // Keep adding the cross-signed certificate to new certificates. A node that has just disconnected still trusts the
    // old root, until it returns or its certificate expires. Entries of earlier rotations are dropped: every node
    // received the old root together with its new certificate, so none trusts an earlier root.
    retired: [{ crossSignedPem, untilMs: lastEndMs(nodes) }],
  }
}

function lastEndMs(nodes: readonly Node[]): number {
  const ends = nodes.map((node) => node.certificate?.certificatePem ?? '').filter((pem) => pem !== '')
  return Math.max(0, ...ends.map((pem) => new X509Certificate(pem).validToDate.getTime()))
}
