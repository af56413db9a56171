/** Plans the steps that bring roles and Raft membership to the desired state. Pure. */
import { isOpen } from '../../shared/api-types/maintenance.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../shared/base/feature-level.ts'
import { NodeRole, NodeState, type Cluster, type Node } from '../../../proto/gen/objects.ts'
import type { MemberStatus } from '../raft/contract.ts'
import { memberOfNode, removalKeepsQuorum } from './safeguards.ts'

export type RoleStep =
  /**
   * Sets the role for the node's next certificate. The node's agent is notified, renews the certificate, and starts or
   * stops the manager.
   */
  | { readonly kind: 'set-role'; readonly nodeId: string; readonly role: NodeRole }
  /**
   * The leader is to be demoted, or its essaimd is down. The new leader continues. Without `raftId`, Raft chooses it.
   */
  | { readonly kind: 'transfer'; readonly raftId?: number }
  | { readonly kind: 'remove-member'; readonly nodeId: string; readonly raftId: number }
  /** Writes a member's changed address to the node object, from which agents learn the managers' addresses. */
  | { readonly kind: 'note-address'; readonly nodeId: string; readonly raftId: number; readonly address: string }
  | { readonly kind: 'promote-learner'; readonly nodeId: string; readonly raftId: number }
  | { readonly kind: 'raise-feature-level'; readonly level: number }

/** Returns the steps, ordered by node id. Steps that would cost the quorum are delayed. */
export function planRoles(
  nodes: Iterable<Node>,
  members: readonly MemberStatus[],
  selfRaftId: number,
): readonly RoleStep[] {
  const steps: RoleStep[] = []
  const known = new Set<string>()
  for (const node of nodes) {
    known.add(node.id)
    const step = planNode(node, memberOfNode(members, node.id), members, selfRaftId)
    if (step) steps.push(step)
  }
  for (const member of members) {
    if (known.has(member.nodeId) || member.raftId === selfRaftId) continue
    if (!member.voter || removalKeepsQuorum(members, member.raftId)) {
      steps.push({ kind: 'remove-member', nodeId: member.nodeId, raftId: member.raftId })
    }
  }
  return steps
}

function planNode(
  node: Node,
  member: MemberStatus | undefined,
  members: readonly MemberStatus[],
  selfRaftId: number,
): RoleStep | undefined {
  const desired = node.spec?.desiredRole ?? NodeRole.WORKER
  if (desired === NodeRole.MANAGER) {
    if (node.role !== NodeRole.MANAGER) return { kind: 'set-role', nodeId: node.id, role: NodeRole.MANAGER }
    if (member && !member.voter && member.reachable)
      return { kind: 'promote-learner', nodeId: node.id, raftId: member.raftId }
    if (member && (node.manager?.raftId !== member.raftId || node.manager.address !== member.address)) {
      return { kind: 'note-address', nodeId: node.id, raftId: member.raftId, address: member.address }
    }
    return undefined
  }
  if (!member)
    return node.role === NodeRole.MANAGER ? { kind: 'set-role', nodeId: node.id, role: NodeRole.WORKER } : undefined
  if (member.raftId === selfRaftId) {
    return members.some((other) => other.voter && other.reachable && other.raftId !== selfRaftId)
      ? { kind: 'transfer' }
      : undefined
  }
  if (member.voter && !removalKeepsQuorum(members, member.raftId)) return undefined
  return { kind: 'remove-member', nodeId: node.id, raftId: member.raftId }
}

/**
 * Hands the leadership to a manager whose node is ready, if the leader's own node is down. The manager's process
 * outlives essaimd, but it is the leader's essaimd that sends alerts, makes backups and writes the history.
 */
export function planHandover(
  findNode: (id: string) => Node | undefined,
  members: readonly MemberStatus[],
  selfRaftId: number,
): readonly RoleStep[] {
  const isIn = (state: NodeState, { nodeId }: MemberStatus): boolean => findNode(nodeId)?.status?.state === state
  if (!members.some((member) => member.raftId === selfRaftId && isIn(NodeState.DOWN, member))) return []
  // A manager with a full disk responds too, but takes no entries.
  const [next] = members
    .filter((member) => member.voter && member.reachable && isIn(NodeState.READY, member))
    .sort((left, right) => right.matchIndex - left.matchIndex)
  return next ? [{ kind: 'transfer', raftId: next.raftId }] : []
}

/**
 * Raises the feature level when every manager supports a higher one. For a manager that is offline, its last report
 * counts. A manager below `OLDEST_LEVEL` is not waited for, because it cannot read the log anyway.
 */
export function planFeatureLevel(
  inForce: number,
  nodes: Iterable<Node>,
  members: readonly MemberStatus[],
): readonly RoleStep[] {
  const levels = new Map([...nodes].map((node) => [node.id, node.description?.featureLevel ?? 0]))
  const common = Math.min(FEATURE_LEVEL, ...members.map(({ nodeId }) => levels.get(nodeId) ?? 0))
  const level = Math.max(OLDEST_LEVEL, common)
  return level > inForce ? [{ kind: 'raise-feature-level', level }] : []
}

/** Returns true while an upgrade can be undone. The managers must write nothing that the old build cannot read. */
export function holdsLevel(cluster: Cluster | undefined): boolean {
  if (cluster === undefined || cluster.featureLevel < OLDEST_LEVEL) return false
  return cluster.maintenance?.upgrade !== undefined && isOpen(cluster.maintenance.state)
}
