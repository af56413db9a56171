/**
 * Handlers for ListNodes, GetNode, UpdateNode and RemoveNode. They run on the leader, because only it knows which
 * managers are reachable.
 */
import { readDate } from '../../shared/base/dates.ts'
import { invalidArgument, notFound } from '../../shared/base/errors.ts'
import { LIMITS, requireWithinLimit } from '../../shared/base/limits.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { hasHadLastRun } from '../../shared/service-spec/process.ts'
import type { ControlService } from '../../../proto/gen/control.ts'
import {
  Annotations,
  NodeRole,
  Reachability,
  TaskState,
  TaskStatus,
  type Cluster,
  type Node,
  type NodeSpec,
} from '../../../proto/gen/objects.ts'
import { blacklistWith, lastExpiryMs } from '../ca/issuance.ts'
import type { MemberStatus, RaftNode } from '../raft/contract.ts'
import type { Handlers } from '../rpc/contract.ts'
import { withoutDemotion } from './roles.ts'
import { toActingUser } from '../facts/acting-user.ts'
import { updateEach } from '../store/update-each.ts'
import type { Store, WriteView } from '../store/contract.ts'
import { requireSpecSeen } from '../store/spec-lock.ts'
import { dataRefusal } from '../volumes/status.ts'
import { nodeFilter } from './node-filters.ts'
import { resolveNode } from './references.ts'
import { demotionRefusal, memberOfNode, removalRefusal } from './safeguards.ts'

export interface NodeHandlerComponents {
  readonly store: Store
  readonly clock: Clock
  readonly raft: Pick<RaftNode, 'status' | 'removeMember'>
}

export type NodeHandlers = Pick<Handlers<typeof ControlService>, 'listNodes' | 'getNode' | 'updateNode' | 'removeNode'>

export function createNodeHandlers(components: NodeHandlerComponents): NodeHandlers {
  const { store, raft } = components
  return {
    listNodes: async (request) => {
      const fits = nodeFilter(request)
      const { members } = raft.status()
      return {
        nodes: store.view((view) =>
          [...view.list('node')].filter(fits).map((node) => withManagerStatus(node, members)),
        ),
      }
    },
    getNode: async ({ reference }) =>
      withManagerStatus(
        store.view((view) => resolveNode(view, reference)),
        raft.status().members,
      ),
    updateNode: async ({ reference, version, spec, user }, { signal }) => {
      if (!spec) throw invalidArgument('node-spec-missing', 'a node spec is required')
      const id = await store.update(
        (view) => updateNode(view, { reference, version, spec, user }, raft.status().members),
        signal,
      )
      const updated = store.view((view) => view.get('node', id))
      if (!updated) throw notFound('node-not-found', `node ${reference} not found`)
      return withManagerStatus(updated, raft.status().members)
    },
    removeNode: async ({ reference, force }, { signal }) => {
      const node = store.view((view) => resolveNode(view, reference))
      const { members } = raft.status()
      const refused =
        removalRefusal(node, members, force) ?? (force ? undefined : store.view((view) => dataRefusal(view, node)))
      if (refused) throw refused
      const member = memberOfNode(members, node.id)
      if (member) await raft.removeMember(member.raftId, signal)
      const nowMs = components.clock.wallMs()
      const tasks = store.view((view) => [...view.tasks({ nodeId: node.id })].map((task) => task.id))
      await updateEach(store, tasks, (view, taskId) => orphan(view, taskId, nowMs), signal)
      await store.update((view) => removeNode(view, node.id, readDate(components.clock).earliestMs), signal)
      return {}
    },
  }
}

/** Returns the node with its current Raft status, which is not in the store. */
function withManagerStatus(node: Node, members: readonly MemberStatus[]): Node {
  const member = memberOfNode(members, node.id)
  if (!member) {
    // The manager has not joined the Raft group yet or has left it.
    return node.manager
      ? { ...node, manager: { ...node.manager, leader: false, reachability: Reachability.UNREACHABLE } }
      : node
  }
  return {
    ...node,
    manager: {
      raftId: member.raftId,
      address: member.address,
      leader: member.leader,
      reachability: toReachability(member),
    },
  }
}

/**
 * Returns UNKNOWN for a reachable learner. Users count the REACHABLE managers to see how many may fail, and a learner
 * does not help the quorum.
 */
function toReachability({ reachable, voter }: MemberStatus): Reachability {
  if (!reachable) return Reachability.UNREACHABLE
  return voter ? Reachability.REACHABLE : Reachability.UNKNOWN
}

interface NodeUpdate {
  readonly reference: string
  readonly version: number
  readonly spec: NodeSpec
  readonly user: string | undefined
}

/** Writes the spec. The role manager then applies it. */
function updateNode(view: WriteView, update: NodeUpdate, members: readonly MemberStatus[]): string {
  const node = resolveNode(view, update.reference)
  const demotes = node.spec?.desiredRole === NodeRole.MANAGER && update.spec.desiredRole === NodeRole.WORKER
  const refused = demotes ? demotionRefusal(node, view.list('node'), members) : undefined
  if (refused) throw refused
  requireSpecSeen(node.meta, update.version)
  const [bytes = 0, stored] = [update.spec, node.spec].map(
    (spec) => spec?.annotations && Annotations.encode(spec.annotations).finish().length,
  )
  requireWithinLimit({ field: 'Labels', what: 'bytes in the labels of a node', limit: LIMITS.specBytes }, bytes, stored)
  view.update('node', { ...node, spec: update.spec, changedBy: toActingUser(view, update.user) })
  return node.id
}

function removeNode(view: WriteView, nodeId: string, nowMs: number): void {
  const node = view.get('node', nodeId)
  const cluster = view.cluster()
  if (!node || !cluster) return
  view.update('cluster', withBlacklisted(cluster, node, nowMs))
  view.remove('node', nodeId)
}

/** Marks a task as ORPHANED, because its node will never report on it again. */
function orphan(view: WriteView, taskId: string, nowMs: number): void {
  const task = view.get('task', taskId)
  if (!task || (task.status?.state ?? 0) >= TaskState.ORPHANED || hasHadLastRun(task)) return
  const before = TaskStatus.fromPartial(task.status ?? {})
  view.update('task', {
    ...task,
    status: {
      ...before,
      timestampMs: nowMs,
      state: TaskState.ORPHANED,
      message: 'Task belonged to a node that has been deleted',
    },
  })
}

function withBlacklisted(cluster: Cluster, node: Node, nowMs: number): Cluster {
  const expiresAtMs = lastExpiryMs(node)
  if (expiresAtMs === 0) return cluster
  return {
    ...withoutDemotion(cluster, node.id),
    blacklistedCertificates: blacklistWith(cluster.blacklistedCertificates, node.id, expiresAtMs, nowMs),
  }
}
