/** Types of the Raft core. Indexes, terms and Raft ids are safe integers; 0 means none. */

export type EntryType = 'normal' | 'membership'

export interface Entry {
  readonly index: number
  readonly term: number
  readonly type: EntryType
  readonly data: Uint8Array
}

/** A member of the group. A learner receives entries but does not count in any quorum. */
export interface CoreMember {
  readonly raftId: number
  readonly nodeId: string
  readonly address: string
  readonly raftPort: number
  readonly learner: boolean
}

/** The members, ordered by id. */
export type RaftConfiguration = readonly CoreMember[]

export interface SnapshotMeta {
  readonly index: number
  readonly term: number
  /**
   * The configuration as of `index`. Without it, a member that starts from this snapshot could not take part in
   * elections.
   */
  readonly members: RaftConfiguration
}

/** State that must be on disk before a vote or an acknowledgement is sent (paper, figure 2: persistent state). */
export interface HardState {
  readonly term: number
  readonly vote: number
  /**
   * The paper does not require the commit index on disk. Each write includes it anyway, so that a restarted member
   * applies the committed membership changes before it starts an election.
   */
  readonly commit: number
  /**
   * An incomplete write was removed from the end of the log, so acknowledged entries may be missing (catch-up.ts). Kept
   * across restarts.
   */
  readonly catchingUp: boolean
}

export type MessageType =
  | 'append'
  | 'append-response'
  | 'heartbeat'
  | 'heartbeat-response'
  | 'pre-vote'
  | 'pre-vote-response'
  | 'vote'
  | 'vote-response'
  | 'snapshot'
  | 'read-index'
  | 'read-index-response'
  | 'timeout-now'
  | 'transfer-leader'

/** A message. All types share one flat shape, so that V8 uses a single hidden class on this busy path. */
export interface Message {
  readonly type: MessageType
  readonly from: number
  readonly to: number
  readonly term: number
  /**
   * append: term of the entry before `entries`. Votes: term of the last log entry. Refusal: term at `rejectHint`.
   * heartbeat: term at `commit`, or 0 if the leader no longer has that entry.
   */
  readonly logTerm: number
  /**
   * append: index of the entry before `entries`. Votes: last index of the log. Responses: index acknowledged or
   * refused.
   */
  readonly index: number
  readonly commit: number
  readonly reject: boolean
  readonly rejectHint: number
  /**
   * heartbeat: read round. read-index: id of the request. vote: 1 if a leadership transfer asks for it. See also
   * catch-up.ts.
   */
  readonly context: number
  readonly entries: readonly Entry[]
  readonly snapshot: SnapshotMeta | undefined
}

export const NO_ENTRIES: readonly Entry[] = []

type Fields = Partial<Omit<Message, 'type' | 'to'>>

/** Creates a message whose other fields are 0. `from` and `term` are set when it is sent. */
export function message(type: MessageType, to: number, fields: Fields = {}): Message {
  return {
    type,
    from: fields.from ?? 0,
    to,
    term: fields.term ?? 0,
    logTerm: fields.logTerm ?? 0,
    index: fields.index ?? 0,
    commit: fields.commit ?? 0,
    reject: fields.reject ?? false,
    rejectHint: fields.rejectHint ?? 0,
    context: fields.context ?? 0,
    entries: fields.entries ?? NO_ENTRIES,
    snapshot: fields.snapshot,
  }
}

export type Role = 'follower' | 'pre-candidate' | 'candidate' | 'leader'

/**
 * The response to a linearizable read: it may be served once `index` is applied. Index 0 means that the round failed
 * and can be retried.
 */
export interface ReadState {
  readonly context: number
  readonly index: number
}

/** One write to the disk. Writes complete in the order of `sequence`. */
export interface Write {
  readonly sequence: number
  /**
   * The hard state as of this write. Undefined if neither it nor entries changed: the write then only waits for earlier
   * ones.
   */
  readonly hardState: HardState | undefined
  /** Entries to write. They replace all log entries from the first one's index on. */
  readonly entries: readonly Entry[]
  /** A received snapshot that replaces the whole log. Its file is already on disk. */
  readonly snapshot: SnapshotMeta | undefined
}

/** The work that the core asks the driver to do. Fields may be handled in parallel unless they say otherwise. */
export interface Ready {
  /** Messages to send immediately, without waiting for the disk. */
  readonly messages: readonly Message[]
  /** Give this to the log immediately. When it is durable, call `RaftCore.written(sequence)`. */
  readonly write: Write | undefined
  /** Messages to send only when `write` and all earlier writes are durable. */
  readonly messagesAfterWrite: readonly Message[]
  readonly readStates: readonly ReadState[]
}

export interface CoreOptions {
  readonly raftId: number
  /** Ticks without a leader before an election. Each timeout is random in [electionTicks, 2 × electionTicks). */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  /** Limit for the entries of one append message. A single larger entry is still sent. */
  readonly maxMessageBytes: number
  /** Limit of unacknowledged append messages to one follower in the replicate state. */
  readonly maxInflight: number
  /** A leader refuses proposals while it has more uncommitted bytes than this. */
  readonly maxUncommittedBytes: number
  /** Returns a random integer in [0, bound). */
  readonly random: (bound: number) => number
}

/** The content of the disk when the node started. */
export interface InitialState {
  readonly hardState: HardState
  readonly snapshot: SnapshotMeta
  /** All entries after the snapshot, without gaps. */
  readonly entries: readonly Entry[]
}

export type ProposalRefusal = 'not-leader' | 'transferring' | 'too-much-uncommitted' | 'change-pending' | 'disk-full'
