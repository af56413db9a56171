/** The interface of the dispatcher. */
import type {
  AgentFrame,
  DispatcherFrame,
  HeartbeatReply,
  HeartbeatRequest,
  RelayDown,
  RelayUp,
} from '../../../proto/gen/dispatcher.ts'
import type { NodeRole } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Startable } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import type { Leadership } from '../rpc/leader-proxy.ts'
import type { Store } from '../store/contract.ts'
import type { ClusterUsage } from '../loop/usage.ts'
import type { Channel } from './channel.ts'
import type { SessionLogs } from './session-logs.ts'
import type { HeartbeatTimings } from './timings.ts'

/** The identity of the other side, from its certificate. */
export interface PeerIdentity {
  readonly nodeId: string
  readonly role: NodeRole
}

/** Opens `DispatcherRelay.Relay` to the leader. Errors are reported as a closed channel. */
export interface RelayConnector {
  open(leader: { readonly nodeId: string; readonly address: string }): Channel<RelayDown, RelayUp>
}

export interface DispatcherComponents {
  readonly store: Store
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  /** `here` is true when this manager is the leader and its loops may run. */
  readonly leadership: Leadership
  readonly relay: RelayConnector
  /** Returns for how long this manager's copy of the store has made no progress. */
  stalledMs(): number
  /** Resolves when this copy of the store has all changes that were committed before the call. Needs a leader. */
  readIndex(signal: AbortSignal): Promise<unknown>
  /** Returns a ticket that allows a node to fetch an image from other nodes (`ca/tickets.ts`). */
  issueTicket(nodeId: string, digest: string): string
}

/** Periods that are not set here are derived from the cluster's spec (timings.ts). */
export interface DispatcherOptions extends Partial<HeartbeatTimings> {
  /** Id of this manager's node. */
  readonly nodeId: string
  /** How long changes of assignments are collected before they are sent. Default 3. */
  readonly assignmentMergeMs?: number
  /** How long statuses are collected while earlier ones are being sent to the leader. Default 20. */
  readonly statusMergeMs?: number
  /**
   * Heartbeats get an unhealthy response after this time without a leader or without progress of the store. Default
   * 2,000.
   */
  readonly leaderlessAfterMs?: number
}

/**
 * Tells the withdrawal loop which network changes the nodes have applied. Works only on the leader; always false
 * elsewhere.
 */
export interface ProgrammedTracker {
  /**
   * Returns true when every node that is not known to be down has a session and has applied all network changes that
   * concern it up to this store index.
   */
  allProgrammedSince(storeIndex: number): boolean
  /** Calls the listener when a result may have changed. */
  onChange(listener: () => void): () => void
}

export interface Dispatcher extends Startable {
  /** Handles `Dispatcher.Session` of a worker or manager. */
  session(channel: Channel<AgentFrame, DispatcherFrame>, caller: PeerIdentity): void
  /** Handles `Dispatcher.Heartbeat`. */
  heartbeat(channel: Channel<HeartbeatRequest, HeartbeatReply>, caller: PeerIdentity): void
  /** Handles `DispatcherRelay.Relay` of a manager. */
  relay(channel: Channel<RelayUp, RelayDown>, caller: PeerIdentity): void
  readonly programmed: ProgrammedTracker
  readonly usage: ClusterUsage
  /**
   * Returns the time since the node's last heartbeat. Returns Infinity unless this manager has had one as the leader.
   */
  silenceMs(nodeId: string): number
  /** The log broker's access to the agents that have their session here. */
  readonly logs: SessionLogs
  /** Returns the ids of the nodes that have their session at this manager. */
  sessionNodes(): readonly string[]
}
