/** The interface between the worker and the daemon. */
import type { ManagerAddress, NodePeer } from '../../proto/gen/dispatcher.ts'
import type { Node, NodeDescription, NodeCondition, Task } from '../../proto/gen/objects.ts'
import type { Clock } from '../shared/base/clock.ts'
import type { Faults } from '../shared/base/faults.ts'
import type { Startable } from '../shared/base/lifecycle.ts'
import type { Logger } from '../shared/base/logger.ts'
import type { Random } from '../shared/base/random.ts'
import type { ConnectDispatcher, CredentialsProvider } from './agent/connection.ts'
import type { Heartbeats } from './agent/heartbeats.ts'
import { DependencyStore } from './dependencies/index.ts'
import type { ReplicaCommands } from './tasks/replica.ts'
import type { Executor } from './executor/contract.ts'
import type { CreateWorkerFeature } from './features/contract.ts'
import type { ClusterPlane } from './network/network-sync.ts'
import type { AgentDatabase } from './state/level-database.ts'
import type { AssignedItems } from './state/assignment-set.ts'
import type { NodeFaults } from './tasks/node-faults.ts'
import type { VolumeComponents } from './volumes/index.ts'

/** The components that an executor needs from the worker. */
export interface ExecutorContext {
  readonly clock: Clock
  readonly dependencies: DependencyStore
  /** Returns the facts about this node that templates use. */
  node(): { readonly id: string; readonly hostname: string; readonly os: string; readonly architecture: string }
  assigned(): AssignedItems
  /**
   * Resolves when the kernel has the network state of all assignments so far.
   *
   * @throws unavailable `network-failed`
   */
  networkSettled(signal: AbortSignal, task: Task): Promise<void>
}

export interface WorkerComponents {
  readonly plane: ClusterPlane
  readonly credentials: CredentialsProvider
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly faults: Faults
  /** Logs, usage reports, HTTP routes and the like. Default: none. */
  readonly features?: readonly CreateWorkerFeature[]
  /** Absent in tests whose tasks have no volumes. */
  readonly volumes?: VolumeComponents
  /** Absent in tests whose nodes cannot fail. */
  readonly probes?: NodeFaults | undefined
  /** Production uses `containerExecutor`. */
  executor(context: ExecutorContext): Executor
  /** Called before each session, and by `descriptionChanged`. */
  describeNode(): Promise<NodeDescription>
  /** Replacements for gRPC, the heartbeat thread and LevelDB in simulations. */
  readonly overrides?: {
    readonly connect: ConnectDispatcher
    readonly heartbeats: Heartbeats
    readonly database: AgentDatabase
  }
  /**
   * Returns the address to connect to for a manager's advertised address. They differ if this machine's own manager is
   * behind NAT.
   */
  dialAddress?(address: string): string
  /** Called with all managers each time they change. */
  managersChanged?(managers: readonly ManagerAddress[]): void
  /**
   * Called when a session fails. The agent retries by itself. If the error says that the node was removed, call
   * `leave`.
   */
  sessionFailed?(error: Error, lastedMs: number): void
}

export interface WorkerOptions {
  readonly nodeId: string
  /** The agent's database is in `<dataRoot>/worker`. */
  readonly dataRoot: string
  /** The first managers to try. Managers stored by an earlier process replace them. */
  readonly managers: readonly ManagerAddress[]
  /**
   * URL of dist/heartbeat-thread.js or its .ts file. If absent, heartbeats run on the main event loop, for simulations.
   */
  readonly heartbeatThread?: URL
  /** How long statuses are collected while others are being sent. Default: 20. */
  readonly statusMergeMs?: number
}

export interface NodeWorker extends Startable {
  /** Returns the manager of the current session. Undefined without a session. */
  manager(): ManagerAddress | undefined
  /** Returns why this node's heartbeats have not reached the leader for some seconds. '' if they reach it. */
  trouble(): string
  /** Returns sentences about the nodes whose tasks this node cannot reach. */
  networkProblems(): readonly string[]
  /** Returns the ids of the other nodes that this one knows, and can ask for images. */
  blobPeers(): readonly string[]
  managers(): readonly ManagerAddress[]
  /** Gives an agent without a session further managers to try. Those that it knows may all have been demoted. */
  suggestManagers(managers: readonly ManagerAddress[]): void
  /** Returns a manager, or a node that shares a network with this one. Undefined for other nodes. */
  peer(nodeId: string): NodePeer | undefined
  /** Returns this node's object from the cluster's store. Undefined before the first session. */
  node(): Node | undefined
  /** Sends a new description to the managers. Call this when the node's resources, labels or addresses have changed. */
  descriptionChanged(): Promise<void>
  /** Sends the node's conditions. Call this every few seconds: when the calls stop, the managers assume a hung disk. */
  reportConditions(conditions: readonly NodeCondition[]): void
  /** Ends the session and opens another one with the current credentials. */
  reconnect(reason: string): void
  /** Delays the next session by this time. The current one continues. */
  delayNextSession(forMs: number): void
  /** Returns the tasks of containers that users started on a network of the cluster. */
  attachments(): readonly { readonly taskId: string; readonly containerId: string; readonly name: string }[]
  /** Resolves when such a task has arrived and the kernel has its network. */
  attachmentReady(taskId: string, signal: AbortSignal): Promise<void>
  /** Returns undefined unless the task is a replica that can be stopped and started. */
  replica(taskId: string): ReplicaCommands | undefined
  /** Returns the tasks for which `replica` has commands. */
  replicas(): readonly Task[]
  /** Returns the number of tasks that have not ended. */
  liveTasks(): number
  /**
   * Tells the managers that the process will be back within `graceMs`, so that its tasks are not moved. Call `stop`
   * afterwards.
   */
  announceRestart(graceMs: number): Promise<void>
  /**
   * Tells the managers that the machine shuts down. Resolves when its tasks have left the load balancers of all nodes,
   * or after five seconds. Call `stop` afterwards.
   */
  announceShutdown(): Promise<void>
  /**
   * Ends all tasks, removes their containers and the cluster's networks. Call this when the node has left the cluster,
   * and `stop` afterwards.
   */
  leave(): Promise<void>
}
