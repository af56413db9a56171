/**
 * The leader's loop that applies desired roles: it changes the role in certificates and the membership in the Raft
 * group.
 */
import { messageOf } from '../../shared/base/errors.ts'
import { isBug } from '../../shared/base/faults.ts'
import type { Clock } from '../../shared/base/clock.ts'
import {
  DATABASES_LEVEL,
  DELEGATION_LEVEL,
  FEATURE_LEVEL,
  GRANT_REVIEWS_LEVEL,
  IMAGE_REVIEWS_LEVEL,
  OLDEST_LEVEL,
} from '../../shared/base/feature-level.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { NodeRole, Reachability, type Cluster, type Node } from '../../../proto/gen/objects.ts'
import type { RaftNode } from '../raft/contract.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import { updateEach } from '../store/update-each.ts'
import type { Change, LeaderLoop, Store, WriteView } from '../store/contract.ts'
import { holdsLevel, planFeatureLevel, planHandover, planRoles, type RoleStep } from './role-plan.ts'
import { writeRole } from './roles.ts'
import { keepExistingSharing } from '../volumes/index.ts'
import { beginGrantReviews, beginImageReviews } from '../access/grant-reviews.ts'
import { moveGrantsToStacks } from '../access/stack-accounts.ts'
import { LARGE_TRANSACTION } from '../store/limits.ts'

/** Pause until a step is tried again after it failed or had to wait for a quorum. */
const RETRY_MS = 1_000
/**
 * Timeout for one step. A learner that has not caught up by then is tried again in the next round, so that a slow
 * manager does not delay a demotion.
 */
const STEP_TIMEOUT_MS = 10_000
/** Time that a crashed essaimd on the leader gets to return, before another manager takes over. */
const HANDOVER_DELAY_MS = 60_000

export interface RoleManagerComponents {
  readonly store: Store
  readonly raft: RaftNode
  readonly clock: Clock
  readonly logger: Logger
}

export function createRoleManager(components: RoleManagerComponents): LeaderLoop {
  return new RoleManager(components)
}

class RoleManager extends RoundLoop {
  readonly #components: RoleManagerComponents
  readonly #execute: {
    readonly [K in RoleStep['kind']]: (step: Extract<RoleStep, { kind: K }>, signal: AbortSignal) => Promise<void>
  }
  #handoverAtMs: number | undefined

  constructor(components: RoleManagerComponents) {
    super(components, { name: 'role-manager', retryMs: RETRY_MS })
    this.#components = components
    const { store, raft } = components
    this.#execute = {
      'set-role': async (step, signal) => {
        await store.update((view) => {
          const node = view.get('node', step.nodeId)
          // `writeRole` also clears `node.manager`, in case a leader failed half-way through `remove-member`.
          if (node && node.role !== step.role) writeRole(view, node, step.role)
        }, signal)
      },
      transfer: ({ raftId }, signal) => raft.transferLeadership(raftId, signal),
      'remove-member': async (step, signal) => {
        await raft.removeMember(step.raftId, signal)
        await store.update((view) => {
          const node = view.get('node', step.nodeId)
          if (node?.manager) view.update('node', { ...node, manager: undefined })
        }, signal)
      },
      'note-address': async ({ nodeId, raftId, address }, signal) => {
        await this.#markStrandedNodes(nodeId, address, signal)
        await store.update((view) => {
          const node = view.get('node', nodeId)
          if (node)
            view.update('node', {
              ...node,
              manager: { leader: false, reachability: Reachability.UNKNOWN, ...node.manager, raftId, address },
            })
        }, signal)
      },
      'promote-learner': (step, signal) => raft.promote(step.raftId, signal),
      'raise-feature-level': ({ level }, signal) =>
        store.update((view) => raiseLevel(view, level), signal, LARGE_TRANSACTION),
    }
  }

  protected follow(): readonly Cleanup[] {
    this.onChange((change) => {
      if (concernsRoles(change)) this.wake()
    })
    return [this.#components.raft.onStateChange(() => this.wake()), () => (this.#handoverAtMs = undefined)]
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const { store, raft } = this.#components
    const status = raft.status()
    const steps = store.view((view) => [
      ...planRoles(view.list('node'), status.members, status.raftId),
      ...(holdsLevel(view.cluster())
        ? []
        : planFeatureLevel(view.cluster()?.featureLevel ?? FEATURE_LEVEL, view.list('node'), status.members)),
      ...this.#whenDue(planHandover((id) => view.get('node', id), status.members, status.raftId)),
    ])
    let failed = false
    for (const step of steps) {
      if (signal.aborted) return
      failed = !(await this.#try(step, signal)) || failed
    }
    if (failed) this.wakeWithin(RETRY_MS)
  }

  /** Agents learn a manager's new address from another manager. If there is none, `essaim status` must say so. */
  async #markStrandedNodes(managerId: string, address: string, signal: AbortSignal): Promise<void> {
    const { store, raft } = this.#components
    const before = store.view((view) => view.get('node', managerId)?.manager?.address ?? address)
    if (before === address || raft.status().members.length > 1) return
    const others = store.view((view) => [...view.list('node')].map(({ id }) => id)).filter((id) => id !== managerId)
    const mark = (view: WriteView, id: string): void => {
      const node = view.get('node', id)
      if (node && node.staleManagerAddress === undefined) view.update('node', { ...node, staleManagerAddress: before })
    }
    await updateEach(store, others, mark, signal)
  }

  #whenDue(handover: readonly RoleStep[]): readonly RoleStep[] {
    const nowMs = this.#components.clock.monotonicMs()
    const isDue = this.#handoverAtMs !== undefined && this.#handoverAtMs <= nowMs
    // Writes fail during an attempt, so a failed attempt is not repeated immediately.
    if (isDue || handover.length === 0) this.#handoverAtMs = undefined
    if (handover.length > 0) this.wakeWithin((this.#handoverAtMs ??= nowMs + HANDOVER_DELAY_MS) - nowMs)
    return isDue ? handover : []
  }

  async #try(step: RoleStep, signal: AbortSignal): Promise<boolean> {
    const limit = new AbortController()
    const timer = this.#components.clock.after(STEP_TIMEOUT_MS, () => limit.abort(new Error('the step timed out')))
    try {
      const execute = this.#execute[step.kind] as (step: RoleStep, signal: AbortSignal) => Promise<void>
      await execute(step, AbortSignal.any([signal, limit.signal]))
      this.#components.logger.info({ step }, 'membership step completed')
      return true
    } catch (error) {
      if (isBug(error)) this.#components.store.faults.note({ part: 'changing of roles' }, error)
      else if (!signal.aborted)
        this.#components.logger.warn({ step, error: messageOf(error) }, 'membership step failed; retrying')
      return false
    } finally {
      timer.clear()
    }
  }
}

/**
 * Returns true if the change concerns fields that the plans use. Other changes of nodes are ignored, because there may
 * be thousands and each plan reads all nodes.
 */
function concernsRoles({ kind, type, object, previous }: Change): boolean {
  if (kind === 'cluster') return holdsLevel(previous as Cluster | undefined) && !holdsLevel(object as Cluster)
  if (kind !== 'node') return false
  const after = object as Node
  const before = previous as Node | undefined
  return (
    type !== 'update' ||
    after.role !== before?.role ||
    after.spec?.desiredRole !== before.spec?.desiredRole ||
    (after.role === NodeRole.MANAGER && after.status?.state !== before.status?.state) ||
    after.manager?.raftId !== before.manager?.raftId ||
    after.manager?.address !== before.manager?.address ||
    after.description?.featureLevel !== before.description?.featureLevel
  )
}

function raiseLevel(view: WriteView, level: number): void {
  const cluster = view.cluster()
  if (cluster === undefined || cluster.featureLevel >= level || holdsLevel(cluster)) return
  // The packages of such an upgrade cannot read the log any more, so it must neither continue nor be undone.
  const isObsolete = cluster.featureLevel < OLDEST_LEVEL && cluster.maintenance?.upgrade !== undefined
  view.update('cluster', { ...cluster, featureLevel: level, ...(isObsolete && { maintenance: undefined }) })
  if (cluster.featureLevel < DELEGATION_LEVEL) moveGrantsToStacks(view)
  if (cluster.featureLevel < GRANT_REVIEWS_LEVEL) beginGrantReviews(view)
  if (cluster.featureLevel < IMAGE_REVIEWS_LEVEL) beginImageReviews(view)
  if (cluster.featureLevel < DATABASES_LEVEL) keepExistingSharing(view)
}
