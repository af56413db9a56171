/** Checks whether managers can be demoted or removed without harm to the Raft group. Pure; the texts are swarm's. */
import { failedPrecondition, type EssaimError } from '../../shared/base/errors.ts'
import { NodeRole, NodeState, type Node } from '../../../proto/gen/objects.ts'
import type { MemberStatus } from '../raft/contract.ts'

/** Returns true if a majority of the remaining voters is reachable after the removal. */
export function removalKeepsQuorum(members: readonly MemberStatus[], raftId: number): boolean {
  const left = members.filter((member) => member.voter && member.raftId !== raftId)
  const reachable = left.filter((member) => member.reachable).length
  return left.length > 0 && reachable > Math.floor(left.length / 2)
}

export function memberOfNode(members: readonly MemberStatus[], nodeId: string): MemberStatus | undefined {
  return members.find((member) => member.nodeId === nodeId)
}

/** Returns why a manager cannot be demoted, or undefined if it can. */
export function demotionRefusal(
  node: Node,
  nodes: Iterable<Node>,
  members: readonly MemberStatus[],
): EssaimError | undefined {
  const others = [...nodes].filter((other) => other.id !== node.id && other.spec?.desiredRole === NodeRole.MANAGER)
  const member = memberOfNode(members, node.id)
  const otherVoters = members.filter((other) => other.voter && other.nodeId !== node.id).length
  if (others.length === 0 || (member?.voter === true && otherVoters === 0)) {
    return failedPrecondition('last-manager', 'attempting to demote the last manager of the swarm', {
      hint: 'first make another node a manager with "essaim node promote"',
    })
  }
  if (member?.voter === true && !removalKeepsQuorum(members, member.raftId)) return quorumLoss()
  return undefined
}

export function quorumLoss(): EssaimError {
  return failedPrecondition('quorum-loss', "can't remove member from the raft: this would result in a loss of quorum", {
    hint: 'too few managers would be reachable; first start or demote those that "essaim node ls" shows as unreachable',
  })
}

/**
 * Returns why a node cannot be removed, or undefined if it can. With `force`, a manager that has failed permanently can
 * be removed.
 */
export function removalRefusal(node: Node, members: readonly MemberStatus[], force: boolean): EssaimError | undefined {
  const member = memberOfNode(members, node.id)
  if (member) {
    const gone = force && node.status?.state === NodeState.DOWN && !member.leader && !member.reachable
    if (!gone) {
      return failedPrecondition(
        'node-is-manager',
        `node ${node.id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal`,
        { facts: { nodeId: node.id }, hint: 'run "essaim node demote" for it' },
      )
    }
    if (member.voter && !removalKeepsQuorum(members, member.raftId)) return quorumLoss()
  }
  if (!force && node.status?.state === NodeState.READY) {
    return failedPrecondition('node-not-down', `node ${node.id} is not down and can't be removed`, {
      facts: { nodeId: node.id },
      hint: 'drain it with "essaim node drain", and run "essaim swarm leave" on it',
    })
  }
  return undefined
}
