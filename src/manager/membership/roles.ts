/**
 * Changes the role of a node in the store, and records demotions in `cluster.demotedNodes`. The Raft transport uses
 * that list to refuse demoted managers.
 *
 * A manager that has missed changes must accept a leader that it does not know as a member (Raft thesis, 4.1). Its
 * store may even list that leader as a worker. So the transport cannot refuse peers by their role in the store: a
 * demoted manager may have been promoted again. It refuses only certificates that were issued before the demotion.
 */
import { IssuanceState, NodeRole, type Cluster, type Node } from '../../../proto/gen/objects.ts'
import { parseCertificates } from '../../shared/base/certificate-chain.ts'
import type { WriteView } from '../store/contract.ts'

/** Writes the node with another role. The node must not be a member of the Raft group. */
export function writeRole(view: WriteView, node: Node, role: NodeRole): void {
  const cluster = view.cluster()
  let { certificate } = node
  if (cluster && role === NodeRole.WORKER) {
    const [last] = parseCertificates(certificate?.certificatePem ?? '')
    if (last) {
      const demotedNodes = { ...cluster.demotedNodes, [node.id]: last.validFromDate.getTime() }
      view.update('cluster', { ...cluster, demotedNodes })
    }
  } else if (cluster && Object.hasOwn(cluster.demotedNodes, node.id)) {
    view.update('cluster', withoutDemotion(cluster, node.id))
    // The node may have missed its demotion. It needs a new certificate, because managers that miss this promotion
    // refuse the old one.
    if (certificate?.role === NodeRole.MANAGER) certificate = { ...certificate, state: IssuanceState.RENEW }
  }
  view.update('node', { ...node, role, certificate, manager: undefined })
}

export function withoutDemotion(cluster: Cluster, nodeId: string): Cluster {
  return {
    ...cluster,
    demotedNodes: Object.fromEntries(Object.entries(cluster.demotedNodes).filter(([id]) => id !== nodeId)),
  }
}
