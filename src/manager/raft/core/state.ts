/** The state of a Raft member, and the messages that it has yet to send. The functions of the roles change it. */
import { CatchUp } from './catch-up.ts'
import { RaftLog } from './log.ts'
import { findMember, votersOf } from './configuration.ts'
import { Progress } from './progress.ts'
import { majorityOf, type Vote } from './quorum.ts'
import { ReadRounds } from './read-rounds.ts'
import {
  message,
  type RaftConfiguration,
  type CoreOptions,
  type InitialState,
  type Message,
  type ReadState,
  type Role,
  type SnapshotMeta,
} from './types.ts'

/** These messages promise something that must be on disk before they are sent. */
const AFTER_WRITE: ReadonlySet<string> = new Set(['append-response', 'vote-response', 'pre-vote-response'])

export class CoreState {
  readonly id: number
  readonly options: CoreOptions
  readonly log: RaftLog
  readonly reads = new ReadRounds()
  readonly catchUp: CatchUp
  term: number
  vote: number
  role: Role = 'follower'
  leader = 0
  configuration: RaftConfiguration
  voters: readonly number[] = []
  /** Leader only: the progress of every member, including this one. */
  readonly progress = new Map<number, Progress>()
  readonly votes = new Map<number, Vote>()
  /** Target of the leadership transfer in progress; 0 if there is none. */
  transferee = 0
  /** The target was told to start an election. */
  hasHandedOver = false
  /** No membership change is appended before this index is applied (thesis 4.1: one at a time). */
  pendingChangeIndex = 0
  uncommittedBytes = 0
  /** Leader only: some followers may not know the newest commit index yet. See `announceCommit`. */
  hasUnannouncedCommit = false
  electionElapsed = 0
  heartbeatElapsed = 0
  electionTimeout = 0
  /**
   * Follower only: ticks until it starts an election because its connection to the leader was reset. -1 if the
   * connection was not reset.
   */
  suspicionTicks = -1
  diskFull = false
  /** The newest snapshot on this node's disk. */
  snapshot: SnapshotMeta

  protected messages: Message[] = []
  protected afterWrite: Message[] = []
  protected readStates: ReadState[] = []
  protected snapshotToWrite: SnapshotMeta | undefined

  constructor(options: CoreOptions, initial: InitialState) {
    this.id = options.raftId
    this.options = options
    this.term = initial.hardState.term
    this.vote = initial.hardState.vote
    this.snapshot = initial.snapshot
    this.log = new RaftLog(initial.snapshot, initial.entries, initial.hardState.commit)
    this.configuration = initial.snapshot.members
    this.setConfiguration(initial.snapshot.members)
    this.catchUp = new CatchUp(initial.hardState.catchingUp)
  }

  hasCommittedInTerm(): boolean {
    return this.log.termAt(this.log.committed) === this.term
  }

  send(outgoing: Message): void {
    const isVote = outgoing.type === 'vote' || outgoing.type === 'pre-vote' || outgoing.type === 'pre-vote-response'
    const sent = { ...outgoing, from: this.id, term: isVote && outgoing.term !== 0 ? outgoing.term : this.term }
    if (AFTER_WRITE.has(sent.type)) this.afterWrite.push(sent)
    else this.messages.push(sent)
  }

  respondToRead(from: number, context: number, index: number): void {
    if (from === this.id) this.readStates.push({ context, index })
    else this.send(message('read-index-response', from, { context, index }))
  }

  /** Returns true when a majority of the voters consists of this member and those for which `hasResponded` is true. */
  isQuorum(hasResponded: (raftId: number) => boolean): boolean {
    let count = 0
    for (const voter of this.voters) if (voter === this.id || hasResponded(voter)) count += 1
    return count >= majorityOf(this.voters.length) && this.voters.length > 0
  }

  isVoter(): boolean {
    return this.voters.includes(this.id)
  }

  /**
   * Resets the log and the configuration to a received snapshot. The driver restores the state machine from its
   * file.
   */
  restoreSnapshot(snapshot: SnapshotMeta): void {
    this.log.restore(snapshot)
    this.snapshot = snapshot
    this.snapshotToWrite = snapshot
    this.setConfiguration(snapshot.members)
  }

  setConfiguration(configuration: RaftConfiguration): void {
    this.configuration = configuration
    this.voters = votersOf(configuration)
    if (this.role !== 'leader') return
    for (const raftId of this.progress.keys()) if (!findMember(configuration, raftId)) this.progress.delete(raftId)
    for (const member of configuration) {
      if (this.progress.has(member.raftId)) continue
      const progress = new Progress(this.log.lastIndex + 1)
      // A new member counts as active for one election timeout, so that adding it does not depose the leader.
      progress.recentlyActive = true
      this.progress.set(member.raftId, progress)
    }
  }
}

export function resetElectionTimer(core: CoreState): void {
  core.electionElapsed = 0
  core.electionTimeout = core.options.electionTicks + core.options.random(core.options.electionTicks)
}

export function becomeFollower(core: CoreState, term: number, leader: number): void {
  const wasLeader = core.role === 'leader'
  if (core.term !== term) {
    core.term = term
    core.vote = 0
  }
  core.role = 'follower'
  core.leader = leader
  core.votes.clear()
  core.transferee = 0
  core.uncommittedBytes = 0
  core.heartbeatElapsed = 0
  core.suspicionTicks = -1
  resetElectionTimer(core)
  if (!wasLeader) return
  core.progress.clear()
  for (const request of core.reads.abandon()) core.respondToRead(request.from, request.context, 0)
}
