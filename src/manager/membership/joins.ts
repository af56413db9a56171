/** Lets managers join and leave the Raft group. Runs on the leader, one request at a time. */
import { failedPrecondition, invalidArgument, permissionDenied } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { JoinReply, JoinRequest, MembershipService } from '../../../proto/gen/membership.ts'
import { NodeRole, Reachability } from '../../../proto/gen/objects.ts'
import type { MemberStatus, RaftNode } from '../raft/contract.ts'
import type { CallContext, Handlers } from '../rpc/contract.ts'
import type { Store } from '../store/contract.ts'
import { memberOfNode, quorumLoss, removalKeepsQuorum } from './safeguards.ts'

export interface JoinComponents {
  readonly store: Store
  readonly raft: Pick<RaftNode, 'status' | 'addLearner' | 'removeMember' | 'updateMember'>
  readonly logger: Logger
  /** When the Raft group was recovered (`RaftSettings`). */
  readonly recoveredAtMs: number
}

export function createMembershipHandlers(components: JoinComponents): Handlers<typeof MembershipService> {
  const queue = new SerialQueue()
  return {
    join: (request, call) => queue.run(() => join(components, request, call)),
    leave: (_request, call) => queue.run(() => leave(components, call)),
  }
}

async function join(components: JoinComponents, request: JoinRequest, call: CallContext): Promise<JoinReply> {
  const { store, raft, logger } = components
  const nodeId = callerNode(call)
  const node = store.view((view) => view.get('node', nodeId))
  if (node?.role !== NodeRole.MANAGER) {
    throw permissionDenied('node-not-manager', `node ${nodeId} is not a manager of this swarm`, { facts: { nodeId } })
  }
  const { featureLevel = 0 } = store.view((view) => view.cluster()) ?? {}
  if (request.featureLevel < featureLevel) {
    throw failedPrecondition(
      'manager-too-old',
      'this version of Essaim is too old for the swarm: install the version that the managers run',
      { facts: { nodeId, featureLevel } },
    )
  }
  if (!/:\d+$/.test(request.address) || request.raftPort === 0)
    throw invalidArgument('member-address', `invalid manager address: "${request.address}"`)
  const known = memberOfNode(raft.status().members, nodeId)
  const raftId =
    known && known.raftId === request.previousRaftId
      ? known.raftId
      : await addAsLearner(components, nodeId, request, known, call.signal)
  if (known?.raftId === raftId && (known.address !== request.address || known.raftPort !== request.raftPort)) {
    await raft.updateMember({ raftId, nodeId, address: request.address, raftPort: request.raftPort }, call.signal)
  }
  await noteManager(components, nodeId, { raftId, address: request.address }, call.signal)
  logger.info({ nodeId, raftId, address: request.address }, 'manager joined the raft group')
  return { raftId, members: raft.status().members.map(wireMember), recoveredAtMs: components.recoveredAtMs }
}

/**
 * Adds a member with a new id. A manager that lost its log no longer knows its votes, so it must not keep its old id.
 */
async function addAsLearner(
  components: JoinComponents,
  nodeId: string,
  request: JoinRequest,
  known: MemberStatus | undefined,
  signal: AbortSignal,
): Promise<number> {
  const { raft } = components
  if (known) {
    if (known.voter && !removalKeepsQuorum(raft.status().members, known.raftId)) throw quorumLoss()
    await raft.removeMember(known.raftId, signal)
  }
  const raftId = await nextRaftId(components, signal)
  await raft.addLearner({ raftId, nodeId, address: request.address, raftPort: request.raftPort }, signal)
  return raftId
}

/** Reserves the next id in the log, so that no id is used twice, even if the new member never connects. */
async function nextRaftId(components: JoinComponents, signal: AbortSignal): Promise<number> {
  return components.store.update((view) => {
    const cluster = view.cluster()
    if (!cluster) throw permissionDenied('no-cluster', 'this manager has no cluster yet')
    view.update('cluster', { ...cluster, nextRaftId: cluster.nextRaftId + 1 })
    return cluster.nextRaftId
  }, signal)
}

async function noteManager(
  components: JoinComponents,
  nodeId: string,
  manager: { readonly raftId: number; readonly address: string },
  signal: AbortSignal,
): Promise<void> {
  await components.store.update((view) => {
    const node = view.get('node', nodeId)
    if (!node || (node.manager?.raftId === manager.raftId && node.manager.address === manager.address)) return
    view.update('node', { ...node, manager: { ...manager, leader: false, reachability: Reachability.UNKNOWN } })
  }, signal)
}

async function leave(components: JoinComponents, call: CallContext): Promise<Record<string, never>> {
  const { store, raft, logger } = components
  const nodeId = callerNode(call)
  const { members } = raft.status()
  const member = memberOfNode(members, nodeId)
  if (!member) return {}
  if (member.voter && !removalKeepsQuorum(members, member.raftId)) throw quorumLoss()
  await raft.removeMember(member.raftId, call.signal)
  await store.update((view) => {
    const node = view.get('node', nodeId)
    if (node?.manager) view.update('node', { ...node, manager: undefined })
  }, call.signal)
  logger.info({ nodeId, raftId: member.raftId }, 'manager left the raft group')
  return {}
}

function callerNode(call: CallContext): string {
  if (call.caller.kind !== 'node') throw permissionDenied('node-not-manager', 'only a manager may join the raft group')
  return call.caller.nodeId
}

function wireMember(member: MemberStatus): JoinReply['members'][number] {
  return {
    raftId: member.raftId,
    nodeId: member.nodeId,
    address: member.address,
    raftPort: member.raftPort,
    learner: !member.voter,
  }
}
