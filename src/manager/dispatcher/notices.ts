/** The messages to an agent besides its assignments: its node, the managers and its certificate. Pure. */
import type { CertificateNotice, ManagerList, Welcome } from '../../../proto/gen/dispatcher.ts'
import { IssuanceState, type Cluster, type Node } from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'

/** Returns the managers that agents can connect to, ordered by node id. */
export function managerList(view: ReadView): ManagerList {
  const managers: { nodeId: string; address: string }[] = []
  for (const node of view.list('node')) {
    if (node.manager !== undefined && node.manager.address !== '')
      managers.push({ nodeId: node.id, address: node.manager.address })
  }
  return { managers }
}

export function sameManagers(a: ManagerList, b: ManagerList): boolean {
  const text = (list: ManagerList): string =>
    list.managers.map((manager) => `${manager.nodeId}@${manager.address}`).join()
  return text(a) === text(b)
}

/** Returns true if a change concerns the node's agent or its Engine API. */
export function concernsOwnNode(before: Node | undefined, after: Node): boolean {
  if (before === undefined) return true
  const text = (node: Node): string =>
    JSON.stringify([
      node.spec?.availability,
      node.spec?.desiredRole,
      node.role,
      node.spec?.annotations,
      node.attachments,
      node.ordinal,
      node.status?.state,
      node.status?.conditions,
      node.withdrawal,
    ])
  return text(before) !== text(after)
}

/** Returns the trusted root as PEM. During a rotation this is the old root. */
export function trustRoot(cluster: Cluster | undefined): string {
  return cluster?.rootCa?.certificatePem ?? ''
}

/** Returns true if a manager requested a new certificate and the node has not renewed it yet. */
export function isAskedToRenew(node: Node | undefined): boolean {
  return node?.certificate?.state === IssuanceState.RENEW || node?.certificate?.state === IssuanceState.ROTATE
}

/** Returns a notice if the node must renew its certificate, because its role changed or a manager requested it. */
export function certificateNotice(
  before: Node | undefined,
  after: Node,
  cluster: Cluster | undefined,
): CertificateNotice | undefined {
  const roleChanged = before !== undefined && before.role !== after.role
  if (!roleChanged && !(isAskedToRenew(after) && !isAskedToRenew(before))) return undefined
  return { rootCaPem: trustRoot(cluster), role: after.role, renewNow: true }
}

/** Returns the part of a welcome that comes from the store. */
export function describeCluster(
  view: ReadView,
  nodeId: string,
): Pick<Welcome, 'node' | 'rootCaPem' | 'dataPathPort' | 'clusterId'> {
  const cluster = view.cluster()
  const { id: clusterId = '', dataPathPort = 0 } = cluster ?? {}
  return { node: view.get('node', nodeId), rootCaPem: trustRoot(cluster), dataPathPort, clusterId }
}
