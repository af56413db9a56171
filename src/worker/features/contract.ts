/** A feature follows the node's assignments and session, without being needed to run tasks. */
import type { AgentFrame, DispatcherFrame } from '../../../proto/gen/dispatcher.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { AssignedItems, ItemChange } from '../state/assignment-set.ts'
import type { TaskSet } from '../tasks/task-set.ts'

export type FrameToManager = NonNullable<AgentFrame['frame']>
export type FrameFromManager = NonNullable<DispatcherFrame['frame']>
/** Sends on the session of a received frame. Waits while the manager is slow. Resolves to false if it has ended. */
export type ReplyToManager = (frame: FrameToManager) => Promise<boolean>

/** The components that the worker offers to its features. */
export interface FeatureContext {
  readonly nodeId: string
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly tasks: Pick<TaskSet, 'runner' | 'runners'>
  /** Returns undefined until a manager has sent all assignments. Those from the disk are not complete. */
  assigned(): AssignedItems | undefined
  /** As `assigned`, with the endpoints that get traffic. They differ while the node has no leader. */
  routed(): AssignedItems | undefined
  /** Returns the nodes that this node has found dead by itself. */
  silentNodes(): ReadonlySet<string>
  /** Drops the frame if there is no session. */
  send(frame: FrameToManager): void
}

export interface WorkerFeature {
  start?(): void
  stop?(): void
  /** Removes the state that the feature keeps for the cluster. `stop` follows. */
  leave?(): Promise<void>
  sessionStarted?(): void
  sessionEnded?(): void
  /** Receives the frames that the agent does not handle itself. */
  received?(frame: FrameFromManager, reply: ReplyToManager): void
  /** Called for each accepted change of the assignments, before the kernel and the tasks follow it. */
  assigned?(changes: readonly ItemChange[]): void
  /**
   * Called when the kernel has the network state of the assignments. The node reports them as programmed after this has
   * resolved, and only then does the leader stop a task. Must not reject.
   */
  programmed?(): Promise<void>
  /** The result of `routed` or `silentNodes` has changed, without new assignments. */
  routingChanged?(): void
}

/** Called once for each swarm that the node joins. */
export type CreateWorkerFeature = (context: FeatureContext) => WorkerFeature
