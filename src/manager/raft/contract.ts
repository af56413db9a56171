/**
 * The interface of Raft for the store and the manager. The other files of this directory are internal.
 *
 * `createRaftNode` (node.ts) runs the node on a worker thread. The simulator and the tests run its driver on their own
 * thread.
 */
import type { NodeCredentials } from '../../shared/peer/credentials.ts'
import type { ExpectedIdentity } from '../../shared/peer/identity.ts'

/** A manager, as the replicated configuration describes it. */
export interface Member {
  /** A safe integer above 0. A cluster never uses it twice, even after the member was removed. */
  readonly raftId: number
  /** The node's id: the common name of its certificate. */
  readonly nodeId: string
  /** Address of its control API, `host:port`. */
  readonly address: string
  /** Port of its Raft thread, at the same host. transport/index.ts says why Raft has its own port. */
  readonly raftPort: number
}

export type RaftRole = 'follower' | 'pre-candidate' | 'candidate' | 'leader'

export interface MemberStatus extends Member {
  readonly voter: boolean
  readonly leader: boolean
  /**
   * On the leader: the member responded within an election timeout. On others: a connection to it is open. Always true
   * for this member itself.
   */
  readonly reachable: boolean
  /** Index of the last entry known to be on its disk. Only the leader knows it; 0 elsewhere. */
  readonly matchIndex: number
}

export interface RaftStatus {
  readonly raftId: number
  readonly role: RaftRole
  /** This member is the leader and has applied all entries committed before its term. The leader's loops may start. */
  readonly leaderReady: boolean
  readonly term: number
  /** The leader of this term; undefined while it is unknown. */
  readonly leader: Member | undefined
  readonly members: readonly MemberStatus[]
  readonly commitIndex: number
  readonly appliedIndex: number
  readonly lastIndex: number
  readonly snapshotIndex: number
  /** The disk is full. The node still follows and serves reads, but acknowledges no entries. */
  readonly diskFull: boolean
  /**
   * An incomplete write at the end of the log was removed at the start. Until the leader has sent the missing entries,
   * the node's votes are weak (core/quorum.ts).
   */
  readonly catchingUp: boolean
  /** This node is no longer in the configuration. */
  readonly removed: boolean
}

/**
 * A committed entry or membership change. `data` is empty for a membership change: the store only records the index.
 */
export interface AppliedEntry {
  readonly index: number
  readonly term: number
  readonly data: Uint8Array
}

/** The state machine to which entries are applied. It runs on the caller's thread. */
export interface StateMachine {
  /**
   * Applies entries in order, each once per process. `data` is empty for membership changes and for the first entry of
   * a leader. If it throws, this manager's state may differ from the others', so the node stops and calls `onFatal`.
   */
  apply(entries: readonly AppliedEntry[]): void
  /**
   * Returns the state as of the last applied entry, in chunks of at most 1 MiB. The state is captured synchronously in
   * this call. The chunks may be produced while later entries are applied.
   */
  snapshot(): Promise<AsyncIterable<Uint8Array>>
  /** Replaces the whole state. No entry is applied before the promise resolves. */
  restore(chunks: AsyncIterable<Uint8Array>, index: number): Promise<void>
}

/** Encryption keys for the files on disk, 32 bytes each. `previous` decrypts files written before a key rotation. */
export interface RaftKeys {
  readonly current: Uint8Array
  readonly previous?: Uint8Array
}

export type RaftCredentials = NodeCredentials

/**
 * The identity that a peer's certificate must contain. The certificate must also be a manager's, be signed by the CA,
 * and belong to a member.
 */
export type PeerPolicy = Pick<ExpectedIdentity, 'clusterId'>

export interface RefusedNodes {
  /** Ids of the nodes that were removed from the cluster. */
  readonly removed: readonly string[]
  /** A time (ms) for each demoted node. Certificates that are valid from this time or earlier predate the demotion. */
  readonly demoted: Readonly<Record<string, number>>
}

/** How the node starts. */
export type RaftStart =
  /** Starts the first member of a new cluster. Throws `raft-state-exists` if the directory already holds a log. */
  | { readonly mode: 'bootstrap' }
  /**
   * Starts a new member, which the leader adds. `peers` are used until the configuration arrives. If the directory
   * already holds a log, this is the same as `restart`.
   */
  | { readonly mode: 'join'; readonly peers: readonly Member[] }
  /** Starts a member that has a log. Throws `raft-state-missing` if the directory is empty. */
  | { readonly mode: 'restart' }
  /** Recovers from a lost quorum: this node becomes the only member and keeps all data on its disk. */
  | { readonly mode: 'force-new-cluster' }

export interface RaftTimings {
  /** Default 50. Ticks that are missed in a pause of the process are not made up for. */
  readonly tickMs: number
  /** Default 200. */
  readonly heartbeatMs: number
  /** Default 600, and at least ten round trips. Each election timeout is random in [electionMs, 2 × electionMs). */
  readonly electionMs: number
}

export interface RaftTuning {
  /**
   * A snapshot is taken after this many applied entries (default 10,000) or after `snapshotBytes` of them (default 64
   * MiB), whichever comes first.
   */
  readonly snapshotEntries: number
  readonly snapshotBytes: number
  /** Entries kept before a snapshot for slow followers. Default 500. */
  readonly keptEntries: number
}

/** Options that can be sent to the thread as plain data. */
export interface RaftSettings {
  /** This member. Its address and port may change on a restart; the leader then replicates them. */
  readonly self: Member
  readonly start: RaftStart
  /**
   * When the group was recovered from a single member or from a backup; absent if never. Members from before the
   * recovery could form a majority of the old group. They are told that they are removed, and their messages are
   * ignored.
   */
  readonly recoveredAtMs?: number
  /** Directory for the log and snapshots of this node only. Created with mode 0700 if missing. */
  readonly dir: string
  readonly keys: RaftKeys
  readonly listen: { readonly host: string; readonly port: number }
  /** Without credentials the transport uses plain TCP: for benchmarks and tests on loopback. */
  readonly credentials?: RaftCredentials
  readonly peerPolicy?: PeerPolicy
  readonly timings?: Partial<RaftTimings>
  readonly tuning?: Partial<RaftTuning>
}

export interface RaftEvents {
  /**
   * The node can no longer work correctly: an fsync failed, the log is corrupt, or `apply` threw. Terminate the
   * process.
   */
  onFatal(error: Error): void
  /** A committed change removed this member. The node no longer takes part; call `stop`. */
  onRemoved(): void
}

/**
 * A member of the Raft group. Errors are `EssaimError`s with these codes:
 * - `not-leader` (facts: `leaderRaftId`, `leaderAddress`; 0 and '' if the leader is unknown)
 * - `proposal-dropped`: the proposal was not committed and can be retried
 * - `proposal-too-large` (facts: `bytes`, `limit`)
 * - `lost-leadership`: the outcome is unknown
 * - `no-quorum`: no majority responded in time; the outcome of a proposal is unknown
 * - `membership-change-pending`, `member-exists`, `member-unknown`, `learner-behind`, `last-member`
 * - `raft-stopped`, `disk-full`
 */
export interface RaftNode {
  /**
   * Opens the log, restores the state machine and starts to listen.
   *
   * @throws `raft-log-corrupt` (facts `file`, `offset`), `raft-key-wrong`, `raft-state-exists`, `raft-state-missing`,
   * or the system's error
   */
  start(): Promise<void>
  stop(): Promise<void>
  /** The port on which the transport listens. Valid after `start`. */
  readonly raftPort: number
  /** Proposes an entry of at most 8 MiB. Resolves when it is committed and applied to the local state machine. */
  propose(data: Uint8Array, signal?: AbortSignal): Promise<{ readonly index: number; readonly term: number }>
  /**
   * Resolves when a read of the local state machine is linearizable: a quorum confirmed the leader after this call, and
   * the returned index is applied here. Works on followers too.
   */
  readIndex(signal?: AbortSignal): Promise<number>
  /** Starts an election now. Resolves when it has started; `status` shows the outcome. */
  campaign(): Promise<void>
  /**
   * Leader only. Transfers the leadership to `raftId`, by default to the voter with the most complete log. Resolves
   * when another member leads.
   *
   * @throws `no-quorum` if none does in time
   */
  transferLeadership(raftId?: number, signal?: AbortSignal): Promise<void>
  /**
   * Leader only. Adds a learner, or updates its address if it is already a member. This method and the next three run
   * one at a time and can be repeated safely. They resolve when the change is committed and applied.
   */
  addLearner(member: Member, signal?: AbortSignal): Promise<void>
  /**
   * Leader only. Makes a learner a voter, after waiting until its log has caught up.
   *
   * When this or `removeMember` resolves, all voters that respond already use the new majority. So even the leader may
   * then be lost without blocking elections.
   *
   * @throws `learner-behind` if the learner has not caught up within 30 s
   */
  promote(raftId: number, signal?: AbortSignal): Promise<void>
  /**
   * Leader only. Removes a member. A leader that is asked to remove itself transfers the leadership and throws
   * `not-leader`: ask the new leader.
   */
  removeMember(raftId: number, signal?: AbortSignal): Promise<void>
  /** Leader only. Changes a member's address or port. */
  updateMember(member: Member, signal?: AbortSignal): Promise<void>
  /** Returns the last known status without waiting. */
  status(): RaftStatus
  /**
   * Returns for how long the node has made no progress, in milliseconds (stall.ts). Only these calls observe it, so
   * call it regularly. Always 0 if the node runs on the caller's thread.
   */
  stalledMs(): number
  /**
   * Calls `listener` after each change of role, term, leader, members, reachability or disk state. Returns a function
   * that unsubscribes.
   */
  onStateChange(listener: (status: RaftStatus) => void): () => void
  /** Sets renewed certificates. Open connections of members stay open. */
  setCredentials(credentials: RaftCredentials): void
  /** Refuses connections of nodes that are no longer managers, although their certificates are still valid. */
  refuseNodes(nodes: RefusedNodes): void
  /** Rewrites log and snapshot with a new key. Resolves when no file on disk needs the old key. */
  rotateKey(current: Uint8Array): Promise<void>
  /** Changes the given values from now on and keeps the others. */
  tune(tuning: Partial<RaftTuning>): void
  /** Takes a snapshot now, regardless of the thresholds. */
  snapshotNow(): Promise<void>
}
