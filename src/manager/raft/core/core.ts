/**
 * The Raft algorithm for one member: its inputs (such as `tick` and `step`) and its output (`ready`). It passes each
 * input to the current role: election.ts, follower.ts or leader.ts. index.ts lists the caller's duties.
 */
import { campaign, onVoteRequest, tickElection } from './election.ts'
import { stepCandidate, stepFollower } from './follower.ts'
import {
  announceCommit,
  appendAsLeader,
  broadcastAppend,
  maybeCommit,
  maybeHandOver,
  sendAppend,
  stepLeader,
  tickLeader,
} from './leader.ts'
import { applyChange, decodeChange, encodeChange, findMember, type ConfigurationChange } from './configuration.ts'
import { becomeFollower, CoreState } from './state.ts'
import {
  message,
  type CoreOptions,
  type Entry,
  type HardState,
  type InitialState,
  type Message,
  type ProposalRefusal,
  type Ready,
  type SnapshotMeta,
  type Write,
} from './types.ts'

/** One heartbeat may be in flight, and one response may be late. */
const MAX_MISSED_HEARTBEATS = 2

/** A heartbeat is overdue when it is this many ticks late. One of them covers the phase of the follower's own ticks. */
const OVERDUE_TICKS = 2

export interface Proposed {
  readonly index: number
  readonly term: number
}

export class RaftCore extends CoreState {
  #sequence = 0
  #writtenState: HardState
  /** Messages to this member itself, with the write that each waits for. */
  readonly #selfMessages: { readonly sequence: number; readonly message: Message }[] = []

  constructor(options: CoreOptions, initial: InitialState) {
    super(options, initial)
    this.#writtenState = initial.hardState
    becomeFollower(this, this.term, 0)
  }

  // Inputs.

  /** Advances time by one tick. The driver does not make up for the ticks that it misses in a pause. */
  tick(): void {
    if (this.role === 'leader') tickLeader(this)
    else tickElection(this)
  }

  /**
   * Returns the number of ticks that the caller may sleep through, and then count together. Infinity if none matters.
   *
   * A follower sleeps only until a heartbeat is overdue. The rest of its timeout passes tick by tick, so that a pause
   * of its own process cannot start an election.
   */
  ticksUntilDue(): number {
    const { heartbeatTicks, electionTicks } = this.options
    if (this.role === 'leader') {
      if (this.configuration.length === 1) return Infinity
      return Math.max(1, Math.min(heartbeatTicks - this.heartbeatElapsed, electionTicks - this.electionElapsed))
    }
    if (this.leader === 0 || this.suspicionTicks >= 0) return 1
    const overdueTicks = Math.min(heartbeatTicks + OVERDUE_TICKS, Math.floor(electionTicks / 2))
    return Math.max(1, overdueTicks - this.electionElapsed)
  }

  /** Handles a message from a peer. */
  step(incoming: Message): void {
    if (incoming.term > this.term) {
      if (!this.#admitsHigherTerm(incoming)) return
    } else if (incoming.term < this.term && incoming.term !== 0) {
      this.#respondToStale(incoming)
      return
    }
    if (incoming.type === 'vote' || incoming.type === 'pre-vote') onVoteRequest(this, incoming)
    else if (this.role === 'leader') stepLeader(this, incoming)
    else if (this.role === 'follower') stepFollower(this, incoming)
    else stepCandidate(this, incoming)
  }

  #admitsHigherTerm(incoming: Message): boolean {
    const asksForVote = incoming.type === 'vote' || incoming.type === 'pre-vote'
    if (asksForVote && incoming.context === 0 && this.#hearsLeader()) return false
    // A pre-vote asks about a future term that may never begin. The response that grants it carries that term.
    if (incoming.type === 'pre-vote' || (incoming.type === 'pre-vote-response' && !incoming.reject)) return true
    const fromLeader = incoming.type === 'append' || incoming.type === 'heartbeat' || incoming.type === 'snapshot'
    becomeFollower(this, incoming.term, fromLeader ? incoming.from : 0)
    return true
  }

  /** Returns true while this member has a working leader. It then ignores requests for votes (thesis 4.2.3). */
  #hearsLeader(): boolean {
    if (this.role === 'leader') return true
    return this.leader !== 0 && this.electionElapsed < this.options.electionTicks && this.suspicionTicks < 0
  }

  /** Tells an old leader or candidate about the current term. */
  #respondToStale(incoming: Message): void {
    if (incoming.type === 'append' || incoming.type === 'heartbeat')
      this.send(message('append-response', incoming.from))
    else if (incoming.type === 'pre-vote')
      this.send(message('pre-vote-response', incoming.from, { term: this.term, reject: true }))
  }

  /** Appends several proposals together, as entries of the leader's term. */
  propose(payloads: readonly Uint8Array[]): Proposed | ProposalRefusal {
    const refusal = this.#refusal()
    if (refusal !== undefined) return refusal
    const bytes = payloads.reduce((sum, data) => sum + data.length, 0)
    // With nothing uncommitted, a batch of any size is accepted. Otherwise a large one could never pass.
    if (this.uncommittedBytes > 0 && this.uncommittedBytes + bytes > this.options.maxUncommittedBytes)
      return 'too-much-uncommitted'
    const first = this.log.lastIndex + 1
    appendAsLeader(
      this,
      payloads.map((data) => ({ type: 'normal' as const, data })),
    )
    broadcastAppend(this)
    return { index: first, term: this.term }
  }

  proposeChange(change: ConfigurationChange): Proposed | ProposalRefusal {
    const refusal = this.#refusal()
    if (refusal !== undefined) return refusal
    if (this.log.applied < this.pendingChangeIndex || !this.hasCommittedInTerm()) return 'change-pending'
    const index = this.log.lastIndex + 1
    appendAsLeader(this, [{ type: 'membership', data: encodeChange(change) }])
    this.pendingChangeIndex = index
    broadcastAppend(this)
    return { index, term: this.term }
  }

  /**
   * Leader only: appends an empty entry. Its append carries the commit index, which each member writes to disk together
   * with the entry.
   */
  announce(): Proposed {
    appendAsLeader(this, [{ type: 'normal', data: new Uint8Array(0) }])
    broadcastAppend(this)
    return { index: this.log.lastIndex, term: this.term }
  }

  /** Leader only: returns true when every voter that responds has the entry at `index` on its disk. */
  isHeldByVoters(index: number): boolean {
    return this.voters.every((raftId) => {
      const progress = this.progress.get(raftId)
      return progress === undefined || progress.match >= index || progress.missedHeartbeats > MAX_MISSED_HEARTBEATS
    })
  }

  #refusal(): ProposalRefusal | undefined {
    if (this.role !== 'leader' || !this.progress.has(this.id)) return 'not-leader'
    if (this.diskFull) return 'disk-full'
    return this.transferee === 0 ? undefined : 'transferring'
  }

  /**
   * Requests a linearizable read. The response is a `ReadState` with the same context. It may never come, so the driver
   * has a timeout.
   */
  readIndex(context: number): void {
    this.step(message('read-index', this.id, { from: this.id, context }))
  }

  campaign(): void {
    campaign(this, 'pre-vote')
  }

  transferLeadership(to: number): void {
    this.step(message('transfer-leader', this.id, { from: to }))
  }

  /** Notes that the connection to a peer was reset or that a message to it was lost. */
  unreachable(raftId: number): void {
    const progress = this.progress.get(raftId)
    if (this.role === 'leader') {
      if (progress?.state === 'replicate') progress.becomeProbe()
    } else if (raftId === this.leader && raftId !== 0 && this.role === 'follower' && this.suspicionTicks < 0) {
      // The members start their elections one after another, ordered by id, so that they do not split the vote.
      const others = this.voters.filter((voter) => voter !== raftId)
      const rank = others.indexOf(this.id)
      if (rank >= 0) this.suspicionTicks = rank
      else if (others.length > 0) this.suspicionTicks = this.options.electionTicks
      if (rank === 0) campaign(this, 'pre-vote')
    }
  }

  /** Notes that sending a snapshot succeeded or failed. */
  snapshotSent(raftId: number, delivered: boolean): void {
    const progress = this.progress.get(raftId)
    if (this.role !== 'leader' || progress?.state !== 'snapshot') return
    if (!delivered) progress.pendingSnapshot = 0
    progress.becomeProbe()
    // After a success the follower sends an append response. After a failure the leader waits for the next heartbeat
    // response.
    progress.probeSent = true
  }

  /**
   * Leader only: returns the voter with the most complete log. Voters that respond are preferred, and of equal ones the
   * voter that has responded last.
   */
  bestSuccessor(): number | undefined {
    const candidates = [...this.progress].filter(([raftId]) => raftId !== this.id && this.voters.includes(raftId))
    const responding = candidates.filter(([, { missedHeartbeats }]) => missedHeartbeats <= MAX_MISSED_HEARTBEATS)
    const [best] = (responding.length > 0 ? responding : candidates).toSorted(
      ([, left], [, right]) => right.match - left.match || left.missedHeartbeats - right.missedHeartbeats,
    )
    return best?.[0]
  }

  /**
   * Notes that the disk is full or has room again. A member with a full disk neither leads nor acknowledges entries.
   * Only a single voter stays leader, because no other member could lead: it refuses proposals and serves reads.
   */
  setDiskFull(full: boolean): void {
    this.diskFull = full
    if (!full || this.role === 'follower') return
    if (this.role === 'leader' && this.isVoter() && this.voters.length === 1) return
    const successor = this.bestSuccessor()
    if (successor !== undefined) this.send(message('timeout-now', successor))
    becomeFollower(this, this.term, 0)
  }

  /** Notes that every write up to `sequence` is durable. */
  written(sequence: number): void {
    this.log.noteWritten(sequence)
    if (this.role === 'leader') {
      const own = this.progress.get(this.id)
      if (own?.acknowledge(this.log.stable) === true && maybeCommit(this)) maybeHandOver(this)
    }
    while ((this.#selfMessages[0]?.sequence ?? Infinity) <= sequence) {
      const waiting = this.#selfMessages.shift()
      if (waiting !== undefined) this.step(waiting.message)
    }
  }

  /** Notes that this node's own snapshot is on disk, and forgets the entries up to `compactTo`. */
  compact(snapshot: SnapshotMeta, compactTo: number): void {
    if (snapshot.index > this.snapshot.index) this.snapshot = snapshot
    this.log.compact(Math.min(compactTo, snapshot.index))
  }

  // Outputs.

  /**
   * Returns the next committed entries to apply, in order. Membership changes among them take effect in the core
   * immediately.
   */
  takeCommitted(maxBytes: number): readonly Entry[] {
    const entries = this.log.nextCommitted(maxBytes)
    for (const entry of entries) {
      this.log.applied = entry.index
      if (entry.type === 'membership') this.#applyChange(entry)
    }
    return entries
  }

  /** Sends the commit index to the followers that have not received `index` or a later one with an append. */
  announceCommit(index: number): void {
    this.hasUnannouncedCommit = this.role === 'leader' && this.log.committed > index
    if (this.role === 'leader') announceCommit(this, index)
  }

  hasReady(): boolean {
    return (
      this.messages.length > 0 ||
      this.afterWrite.length > 0 ||
      this.readStates.length > 0 ||
      this.snapshotToWrite !== undefined ||
      this.log.hasUnwritten ||
      this.#stateChanged()
    )
  }

  #stateChanged(): boolean {
    const written = this.#writtenState
    return this.term !== written.term || this.vote !== written.vote || this.catchUp.needed !== written.catchingUp
  }

  /** Returns all work that has accumulated since the last call. */
  ready(): Ready {
    const needsDisk = this.log.hasUnwritten || this.#stateChanged() || this.snapshotToWrite !== undefined
    const after = this.afterWrite
    this.afterWrite = []
    const messages = this.messages
    this.messages = []
    const readStates = this.readStates
    this.readStates = []
    const isBarrier = !needsDisk && after.length > 0 && this.log.hasPendingWrites
    if (!needsDisk && !isBarrier) {
      messages.push(...after.filter((item) => item.to !== this.id))
      for (const own of after.filter((item) => item.to === this.id)) this.step(own)
      return { messages, write: undefined, messagesAfterWrite: [], readStates }
    }
    const write = this.#takeWrite(needsDisk)
    for (const own of after) if (own.to === this.id) this.#selfMessages.push({ sequence: write.sequence, message: own })
    return { messages, write, messagesAfterWrite: after.filter((item) => item.to !== this.id), readStates }
  }

  #takeWrite(needsDisk: boolean): Write {
    this.#sequence += 1
    const entries = this.log.takeUnwritten()
    this.log.noteWrite(this.#sequence)
    if (needsDisk) this.#writtenState = this.hardState()
    const snapshot = this.snapshotToWrite
    this.snapshotToWrite = undefined
    return { sequence: this.#sequence, hardState: needsDisk ? this.#writtenState : undefined, entries, snapshot }
  }

  hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed, catchingUp: this.catchUp.needed }
  }

  #applyChange(entry: Entry): void {
    const change = decodeChange(entry.data)
    // The removed member learns from this last message that its removal is committed.
    if (change.kind === 'remove' && this.role === 'leader') sendAppend(this, change.raftId, true)
    this.setConfiguration(applyChange(this.configuration, change))
    if (this.role !== 'leader') return
    if (!this.isVoter()) {
      // The remaining members learn the commit index from this append (thesis 4.2.2).
      broadcastAppend(this)
      becomeFollower(this, this.term, 0)
      return
    }
    maybeCommit(this)
    for (const [raftId, progress] of this.progress) if (progress.match === 0) sendAppend(this, raftId, false)
    if (this.transferee !== 0 && findMember(this.configuration, this.transferee)?.learner !== false) this.transferee = 0
    for (const round of this.reads.confirmed(() => false)) this.respondToRead(round.from, round.context, round.index)
  }
}
