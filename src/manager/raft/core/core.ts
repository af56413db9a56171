/**
 * The Raft algorithm for one member. The class holds its state, its inputs (such as `tick` and `step`) and its output
 * (`ready`). The functions after it handle elections, followers and leaders. index.ts lists the caller's duties.
 *
 * The file is long because it is one state machine: each role ends by becoming another.
 */
import { CatchUp } from './catch-up.ts'
import { RaftLog } from './log.ts'
import {
  applyChange,
  decodeChange,
  encodeChange,
  findMember,
  votersOf,
  type ConfigurationChange,
} from './configuration.ts'
import { Progress } from './progress.ts'
import { committedIndex, majorityOf, voteResult, type Vote } from './quorum.ts'
import { ReadRounds } from './read-rounds.ts'
import {
  message,
  type RaftConfiguration,
  type CoreOptions,
  type Entry,
  type EntryType,
  type HardState,
  type InitialState,
  type Message,
  type ProposalRefusal,
  type ReadState,
  type Ready,
  type Role,
  type SnapshotMeta,
  type Write,
} from './types.ts'

/** These messages promise something that must be on disk before they are sent. */
const AFTER_WRITE: ReadonlySet<string> = new Set(['append-response', 'vote-response', 'pre-vote-response'])

/** One heartbeat may be in flight, and one answer may be late. */
const MAX_UNANSWERED = 2

export interface Proposed {
  readonly index: number
  readonly term: number
}

/** The Raft state machine. The functions below use the members under "For the roles". */
export class RaftCore {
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

  #messages: Message[] = []
  #afterWrite: Message[] = []
  #readStates: ReadState[] = []
  #sequence = 0
  #writtenState: HardState
  #snapshotToWrite: SnapshotMeta | undefined
  /** Messages to this member itself, with the write that each waits for. */
  readonly #selfMessages: { readonly sequence: number; readonly message: Message }[] = []

  constructor(options: CoreOptions, initial: InitialState) {
    this.id = options.raftId
    this.options = options
    this.term = initial.hardState.term
    this.vote = initial.hardState.vote
    this.snapshot = initial.snapshot
    this.log = new RaftLog(initial.snapshot, initial.entries, initial.hardState.commit)
    this.#writtenState = initial.hardState
    this.configuration = initial.snapshot.members
    this.setConfiguration(initial.snapshot.members)
    this.catchUp = new CatchUp(initial.hardState.catchingUp)
    becomeFollower(this, this.term, 0)
  }

  // Inputs.

  /** Advances time by one tick. A late tick counts once: the driver does not make up for missed ticks. */
  tick(): void {
    if (this.role === 'leader') tickLeader(this)
    else tickElection(this)
  }

  /** Handles a message from a peer. */
  step(incoming: Message): void {
    if (incoming.term > this.term) {
      if (!this.#admitsHigherTerm(incoming)) return
    } else if (incoming.term < this.term && incoming.term !== 0) {
      this.#answerStale(incoming)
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
    // A pre-vote asks about a future term that may never begin. The answer that grants it carries that term.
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
  #answerStale(incoming: Message): void {
    if (incoming.type === 'append' || incoming.type === 'heartbeat')
      this.send(message('append-response', incoming.from))
    else if (incoming.type === 'pre-vote')
      this.send(message('pre-vote-response', incoming.from, { term: this.term, reject: true }))
  }

  /** Appends several proposals at once, as entries of the leader's term. */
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

  /** Leader only: returns true when every voter that answers has the entry at `index` on its disk. */
  isHeldByVoters(index: number): boolean {
    return this.voters.every((raftId) => {
      const progress = this.progress.get(raftId)
      return progress === undefined || progress.match >= index || progress.unanswered > MAX_UNANSWERED
    })
  }

  #refusal(): ProposalRefusal | undefined {
    if (this.role !== 'leader' || !this.progress.has(this.id)) return 'not-leader'
    if (this.diskFull) return 'disk-full'
    return this.transferee === 0 ? undefined : 'transferring'
  }

  /**
   * Requests a linearizable read. The answer is a `ReadState` with the same context. It may never come, so the driver
   * has a time limit.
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

  /** Leader only: returns the voter with the most complete log. Voters that answer are preferred. */
  bestSuccessor(): number | undefined {
    const candidates = [...this.progress].filter(([raftId]) => raftId !== this.id && this.voters.includes(raftId))
    const answering = candidates.filter(([, { unanswered }]) => unanswered <= MAX_UNANSWERED)
    let best: readonly [number, Progress] | undefined
    for (const candidate of answering.length > 0 ? answering : candidates)
      if (best === undefined || candidate[1].match > best[1].match) best = candidate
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
   * Returns the next committed entries to apply, in order. Membership changes among them take effect in the core at
   * once.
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
      this.#messages.length > 0 ||
      this.#afterWrite.length > 0 ||
      this.#readStates.length > 0 ||
      this.#snapshotToWrite !== undefined ||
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
    const needsDisk = this.log.hasUnwritten || this.#stateChanged() || this.#snapshotToWrite !== undefined
    const after = this.#afterWrite
    this.#afterWrite = []
    const messages = this.#messages
    this.#messages = []
    const readStates = this.#readStates
    this.#readStates = []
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
    const snapshot = this.#snapshotToWrite
    this.#snapshotToWrite = undefined
    return { sequence: this.#sequence, hardState: needsDisk ? this.#writtenState : undefined, entries, snapshot }
  }

  hardState(): HardState {
    return { term: this.term, vote: this.vote, commit: this.log.committed, catchingUp: this.catchUp.needed }
  }

  hasCommittedInTerm(): boolean {
    return this.log.termAt(this.log.committed) === this.term
  }

  // For the roles.

  send(outgoing: Message): void {
    const isVote = outgoing.type === 'vote' || outgoing.type === 'pre-vote' || outgoing.type === 'pre-vote-response'
    const sent = { ...outgoing, from: this.id, term: isVote && outgoing.term !== 0 ? outgoing.term : this.term }
    if (AFTER_WRITE.has(sent.type)) this.#afterWrite.push(sent)
    else this.#messages.push(sent)
  }

  answerRead(from: number, context: number, index: number): void {
    if (from === this.id) this.#readStates.push({ context, index })
    else this.send(message('read-index-response', from, { context, index }))
  }

  /** Returns true when a majority of the voters consists of this member and those for which `answered` is true. */
  isQuorum(answered: (raftId: number) => boolean): boolean {
    let count = 0
    for (const voter of this.voters) if (voter === this.id || answered(voter)) count += 1
    return count >= majorityOf(this.voters.length) && this.voters.length > 0
  }

  isVoter(): boolean {
    return this.voters.includes(this.id)
  }

  /**
   * Replaces log and configuration with those of a received snapshot. The driver restores the state machine from its
   * file.
   */
  restoreSnapshot(snapshot: SnapshotMeta): void {
    this.log.restore(snapshot)
    this.snapshot = snapshot
    this.#snapshotToWrite = snapshot
    this.setConfiguration(snapshot.members)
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
    for (const round of this.reads.confirmed(() => false)) this.answerRead(round.from, round.context, round.index)
  }

  setConfiguration(configuration: RaftConfiguration): void {
    this.configuration = configuration
    this.voters = votersOf(configuration)
    if (this.role !== 'leader') return
    for (const raftId of this.progress.keys()) if (!findMember(configuration, raftId)) this.progress.delete(raftId)
    for (const member of configuration) {
      if (this.progress.has(member.raftId)) continue
      const progress = new Progress(this.log.lastIndex + 1)
      // A new member counts as active for one election time-out, so that adding it does not depose the leader.
      progress.recentlyActive = true
      this.progress.set(member.raftId, progress)
    }
  }
}

// Elections, with pre-vote (thesis 9.6).

function tickElection(core: RaftCore): void {
  core.electionElapsed += 1
  if (core.suspicionTicks > 0) {
    core.suspicionTicks -= 1
    if (core.suspicionTicks === 0 && core.role === 'follower') {
      campaign(core, 'pre-vote')
      return
    }
  }
  if (core.electionElapsed >= core.electionTimeout) {
    core.electionElapsed = 0
    // Forget the leader even if this member cannot start an election.
    if (core.role === 'follower') core.leader = 0
    campaign(core, 'pre-vote')
  }
}

function resetElectionTimer(core: RaftCore): void {
  core.electionElapsed = 0
  core.electionTimeout = core.options.electionTicks + core.options.random(core.options.electionTicks)
}

function becomeFollower(core: RaftCore, term: number, leader: number): void {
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
  for (const request of core.reads.abandon()) core.answerRead(request.from, request.context, 0)
}

/** Returns false while a committed membership change is not applied: this member would count the wrong majority. */
function mayCampaign(core: RaftCore): boolean {
  if (core.role === 'leader' || !core.isVoter() || core.diskFull) return false
  const { applied, committed } = core.log
  if (committed === applied) return true
  return !core.log
    .slice(applied + 1, committed, Infinity)
    .some((entry) => entry.type === 'membership' && decodeChange(entry.data))
}

type CampaignKind = 'pre-vote' | 'election' | 'transfer'

function campaign(core: RaftCore, kind: CampaignKind): void {
  if (!mayCampaign(core)) return
  if (core.voters.length === 1) core.catchUp.endWithoutLeader()
  core.leader = 0
  core.votes.clear()
  resetElectionTimer(core)
  const isPre = kind === 'pre-vote'
  if (isPre) {
    core.role = 'pre-candidate'
  } else {
    core.role = 'candidate'
    core.term += 1
    core.vote = core.id
  }
  const term = isPre ? core.term + 1 : core.term
  const type = isPre ? 'pre-vote' : 'vote'
  for (const voter of core.voters) {
    if (voter === core.id) continue
    const { lastIndex, lastTerm } = core.log
    core.send(message(type, voter, { term, index: lastIndex, logTerm: lastTerm, context: kind === 'transfer' ? 1 : 0 }))
  }
  // Its own vote counts only once it is on disk, like any other vote.
  core.send(message(`${type}-response`, core.id, { term, context: core.catchUp.needed ? 1 : 0 }))
}

/** Answers a request for a vote or a pre-vote (paper 5.2, 5.4.1; thesis 9.6). */
function onVoteRequest(core: RaftCore, request: Message): void {
  const isPre = request.type === 'pre-vote'
  const isFree =
    core.vote === request.from || (core.vote === 0 && core.leader === 0) || (isPre && request.term > core.term)
  const grants = isFree && core.log.isUpToDate(request.index, request.logTerm)
  const term = isPre && grants ? request.term : core.term
  const context = core.catchUp.needed ? 1 : 0
  core.send(message(isPre ? 'pre-vote-response' : 'vote-response', request.from, { term, reject: !grants, context }))
  if (!grants) return
  // The other member is starting an election, so this member delays its own.
  if (core.suspicionTicks > 0) core.suspicionTicks = Math.min(core.options.electionTicks, core.suspicionTicks + 2)
  if (isPre) return
  core.vote = request.from
  resetElectionTimer(core)
}

function stepCandidate(core: RaftCore, incoming: Message): void {
  switch (incoming.type) {
    case 'append':
      becomeFollower(core, incoming.term, incoming.from)
      onAppend(core, incoming)
      break
    case 'heartbeat':
      becomeFollower(core, incoming.term, incoming.from)
      onHeartbeat(core, incoming)
      break
    case 'snapshot':
      becomeFollower(core, incoming.term, incoming.from)
      onSnapshot(core, incoming)
      break
    case 'pre-vote-response':
    case 'vote-response':
      onVoteResponse(core, incoming)
      break
    case 'read-index':
      core.answerRead(incoming.from, incoming.context, 0)
      break
    case 'timeout-now':
      campaign(core, 'transfer')
      break
    case 'append-response':
    case 'heartbeat-response':
    case 'read-index-response':
    case 'transfer-leader':
    case 'pre-vote':
    case 'vote':
      break
  }
}

function onVoteResponse(core: RaftCore, response: Message): void {
  const isPre = core.role === 'pre-candidate'
  if ((response.type === 'pre-vote-response') !== isPre) return
  // A granted pre-vote carries the term that was asked for. Another term means an earlier round.
  if (isPre && !response.reject && response.term !== core.term + 1) return
  if (!core.votes.has(response.from)) {
    core.votes.set(response.from, response.reject ? 'rejected' : response.context === 1 ? 'weak' : 'granted')
  }
  const result = voteResult(core.voters, core.votes)
  if (result === 'won' && isPre) campaign(core, 'election')
  else if (result === 'won') becomeLeader(core)
  else if (result === 'lost') becomeFollower(core, core.term, 0)
}

// Followers store what the leader sends, answer it, and forward read requests to it.

function stepFollower(core: RaftCore, incoming: Message): void {
  switch (incoming.type) {
    case 'append':
      heardLeader(core, incoming.from)
      onAppend(core, incoming)
      break
    case 'heartbeat':
      heardLeader(core, incoming.from)
      onHeartbeat(core, incoming)
      break
    case 'snapshot':
      heardLeader(core, incoming.from)
      onSnapshot(core, incoming)
      break
    case 'read-index':
      // Only this member's own requests are forwarded. A forwarded request that finds no leader here fails, so that it
      // cannot circulate for ever.
      if (core.leader !== 0 && incoming.from === core.id)
        core.send(message('read-index', core.leader, { context: incoming.context }))
      else core.answerRead(incoming.from, incoming.context, 0)
      break
    case 'read-index-response':
      core.answerRead(core.id, incoming.context, incoming.index)
      break
    case 'timeout-now':
      campaign(core, 'transfer')
      break
    case 'transfer-leader':
    case 'append-response':
    case 'heartbeat-response':
    case 'pre-vote':
    case 'pre-vote-response':
    case 'vote':
    case 'vote-response':
      break
  }
}

function heardLeader(core: RaftCore, leader: number): void {
  core.leader = leader
  core.suspicionTicks = -1
  core.electionElapsed = 0
}

/** Asks the leader to reset its record of this member's log (catch-up.ts). Returns true if that was necessary. */
function maybeRequestReset(core: RaftCore, incoming: Message): boolean {
  if (!core.catchUp.needed) return false
  if (incoming.type === 'append' && incoming.context > 0) core.catchUp.setTarget(incoming.term, incoming.context)
  if (core.catchUp.hasTarget(incoming.term)) return false
  const { lastIndex, lastTerm } = core.log
  core.send(
    message('append-response', incoming.from, { reject: true, rejectHint: lastIndex, logTerm: lastTerm, context: 1 }),
  )
  return true
}

function onAppend(core: RaftCore, incoming: Message): void {
  if (core.diskFull || maybeRequestReset(core, incoming)) return
  const { log } = core
  if (incoming.index < log.committed) {
    core.send(message('append-response', incoming.from, { index: log.committed }))
    return
  }
  const agreed = log.maybeAppend(incoming.index, incoming.logTerm, incoming.entries)
  if (agreed !== undefined) {
    log.commitTo(Math.min(incoming.commit, agreed))
    core.catchUp.noteAgreed(incoming.term, agreed)
    core.send(message('append-response', incoming.from, { index: agreed }))
    return
  }
  const hint = log.findConflict(incoming.index, incoming.logTerm)
  core.send(
    message('append-response', incoming.from, {
      index: incoming.index,
      reject: true,
      rejectHint: hint.index,
      logTerm: hint.term,
    }),
  )
}

function onHeartbeat(core: RaftCore, incoming: Message): void {
  const { log } = core
  const { commit, logTerm } = incoming
  // This member has acknowledged the entry at `commit`. If it lacks that entry, its disk has returned to an older state.
  const isHeld = commit <= log.committed || (logTerm === 0 ? commit <= log.lastIndex : log.matches(commit, logTerm))
  if (isHeld) log.commitTo(commit)
  else core.catchUp.begin()
  maybeRequestReset(core, incoming)
  core.send(message('heartbeat-response', incoming.from, { context: incoming.context }))
}

/** Handles a received snapshot. The driver calls this only when the snapshot's bytes are on disk (paper, figure 13). */
function onSnapshot(core: RaftCore, incoming: Message): void {
  const { snapshot } = incoming
  if (snapshot === undefined || core.diskFull) return
  const { log } = core
  if (snapshot.index <= log.committed) {
    core.send(message('append-response', incoming.from, { index: log.committed }))
  } else if (log.matches(snapshot.index, snapshot.term)) {
    // The log already contains these entries. Only the commit index is new.
    log.commitTo(snapshot.index)
    core.send(message('append-response', incoming.from, { index: log.committed }))
  } else {
    core.restoreSnapshot(snapshot)
    core.catchUp.noteAgreed(incoming.term, snapshot.index)
    core.send(message('append-response', incoming.from, { index: log.lastIndex }))
  }
}

// Leaders replicate and commit entries, confirm reads, and step down without a majority.

function becomeLeader(core: RaftCore): void {
  core.role = 'leader'
  core.leader = core.id
  core.votes.clear()
  core.electionElapsed = 0
  core.heartbeatElapsed = 0
  core.progress.clear()
  for (const member of core.configuration) {
    const progress = new Progress(core.log.lastIndex + 1)
    progress.recentlyActive = true
    core.progress.set(member.raftId, progress)
  }
  core.progress.get(core.id)?.becomeReplicate()
  core.progress.get(core.id)?.acknowledge(core.log.stable)
  // The log may contain an unapplied membership change. It must be applied before the next one is accepted.
  core.pendingChangeIndex = core.log.lastIndex
  // A leader commits earlier entries only together with an entry of its own term (paper 5.4.2).
  appendAsLeader(core, [{ type: 'normal', data: new Uint8Array(0) }])
  broadcastAppend(core)
}

function appendAsLeader(
  core: RaftCore,
  items: readonly { readonly type: EntryType; readonly data: Uint8Array }[],
): void {
  let index = core.log.lastIndex
  const entries = items.map((item): Entry => {
    index += 1
    core.uncommittedBytes += item.data.length
    return { index, term: core.term, type: item.type, data: item.data }
  })
  core.log.append(entries)
}

/**
 * Commits the entries that a majority stores, if the last one is of this term (paper 5.4.2, figure 8). Returns true if
 * the commit index advanced.
 */
function maybeCommit(core: RaftCore): boolean {
  const index = committedIndex(core.voters, (raftId) => core.progress.get(raftId)?.match ?? 0)
  if (index <= core.log.committed || core.log.termAt(index) !== core.term) return false
  const committed = core.log.slice(core.log.committed + 1, index, Infinity)
  for (const entry of committed) core.uncommittedBytes -= entry.data.length
  core.uncommittedBytes = Math.max(0, core.uncommittedBytes)
  core.log.commitTo(index)
  core.hasUnannouncedCommit = true
  // Sent at once, while members that this change removes are still in the configuration.
  if (committed.some(({ type }) => type === 'membership')) announceCommit(core, index)
  for (const request of core.reads.takeDeferred()) openRead(core, request.from, request.context)
  return true
}

function tickLeader(core: RaftCore): void {
  core.heartbeatElapsed += 1
  core.electionElapsed += 1
  if (core.electionElapsed >= core.options.electionTicks) {
    core.electionElapsed = 0
    core.transferee = 0
    if (!checkQuorum(core)) return
  }
  if (core.heartbeatElapsed >= core.options.heartbeatTicks) {
    core.heartbeatElapsed = 0
    broadcastHeartbeat(core)
  }
}

/**
 * Steps down if no majority answered within an election time-out (thesis 6.2). Returns true if this member stays
 * leader.
 */
function checkQuorum(core: RaftCore): boolean {
  const isActive = core.isQuorum((raftId) => core.progress.get(raftId)?.recentlyActive === true)
  for (const progress of core.progress.values()) progress.recentlyActive = false
  if (!isActive) becomeFollower(core, core.term, 0)
  return isActive
}

function broadcastHeartbeat(core: RaftCore): void {
  for (const [raftId, progress] of core.progress) {
    if (raftId === core.id) continue
    progress.unanswered += 1
    const commit = Math.min(progress.match, core.log.committed)
    const logTerm = core.log.termAt(commit) ?? 0
    core.send(message('heartbeat', raftId, { commit, logTerm, context: core.reads.lastRound }))
  }
}

function broadcastAppend(core: RaftCore): void {
  for (const raftId of core.progress.keys()) if (raftId !== core.id) sendAppend(core, raftId, true)
}

/** Sends the commit index to the followers that have not received `index` or a later one with an append. */
function announceCommit(core: RaftCore, index: number): void {
  for (const [raftId, progress] of core.progress) {
    if (raftId !== core.id && progress.commitSent < index) sendAppend(core, raftId, true)
  }
}

/**
 * Sends the entries that the follower is missing. Without new entries it sends an empty append only if `sendIfEmpty`,
 * to carry the commit index. Returns true if something was sent.
 */
function sendAppend(core: RaftCore, raftId: number, sendIfEmpty: boolean, catchUpTarget = 0): boolean {
  const progress = core.progress.get(raftId)
  if (progress === undefined || raftId === core.id || progress.isPaused(core.options.maxInflight)) return false
  const previous = progress.next - 1
  const previousTerm = core.log.termAt(previous)
  if (previousTerm === undefined) return sendSnapshot(core, raftId, progress)
  const entries = core.log.slice(progress.next, core.log.lastIndex, core.options.maxMessageBytes)
  if (entries.length === 0 && !sendIfEmpty) return false
  const { committed } = core.log
  core.send(
    message('append', raftId, {
      index: previous,
      logTerm: previousTerm,
      entries,
      commit: committed,
      context: catchUpTarget,
    }),
  )
  progress.sent(entries.length, previous + entries.length)
  progress.commitSent = committed
  return true
}

function sendSnapshot(core: RaftCore, raftId: number, progress: Progress): boolean {
  // A snapshot to an unreachable member would be lost. It is sent after the member's next answer.
  if (!progress.recentlyActive) return false
  progress.becomeSnapshot(core.snapshot.index)
  core.send(message('snapshot', raftId, { snapshot: core.snapshot }))
  return true
}

function stepLeader(core: RaftCore, incoming: Message): void {
  const progress = core.progress.get(incoming.from)
  if (progress !== undefined) progress.unanswered = 0
  switch (incoming.type) {
    case 'append-response':
      if (progress !== undefined) onAppendResponse(core, progress, incoming)
      break
    case 'heartbeat-response':
      if (progress !== undefined) onHeartbeatResponse(core, progress, incoming)
      break
    case 'read-index':
      onReadIndex(core, incoming)
      break
    case 'transfer-leader':
      onTransfer(core, incoming.from)
      break
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      if (incoming.from !== core.id)
        throw new Error(`two leaders in term ${core.term}: ${core.id} and ${incoming.from}`)
      break
    case 'pre-vote':
    case 'pre-vote-response':
    case 'vote':
    case 'vote-response':
    case 'read-index-response':
    case 'timeout-now':
      break
  }
}

function onAppendResponse(core: RaftCore, progress: Progress, response: Message): void {
  progress.recentlyActive = true
  if (response.reject) {
    onRefusal(core, progress, response)
    return
  }
  const wasPaused = progress.isPaused(core.options.maxInflight)
  const isNew = progress.acknowledge(response.index)
  if (!isNew && !(progress.state === 'probe' && progress.match === response.index)) return
  if (progress.state === 'probe') progress.becomeReplicate()
  else if (progress.state === 'snapshot' && progress.match >= core.log.offset) {
    progress.becomeProbe()
    progress.becomeReplicate()
  }
  maybeCommit(core)
  // While the window was full, the follower did not receive the commit index either.
  if (wasPaused) core.hasUnannouncedCommit = true
  while (sendAppend(core, response.from, false));
  maybeHandOver(core)
}

function onRefusal(core: RaftCore, progress: Progress, response: Message): void {
  if (response.context === 1) {
    // The follower lost the end of its log: see catch-up.ts.
    progress.match = 0
    progress.becomeProbe()
    progress.next = Math.min(response.rejectHint, core.log.lastIndex) + 1
    sendAppend(core, response.from, true, core.log.lastIndex)
    return
  }
  const hint = core.log.findConflict(response.rejectHint, response.logTerm)
  if (!progress.refuse(response.index, hint.index)) return
  if (progress.state === 'replicate') progress.becomeProbe()
  sendAppend(core, response.from, true)
}

function onHeartbeatResponse(core: RaftCore, progress: Progress, response: Message): void {
  progress.recentlyActive = true
  progress.probeSent = false
  // If the answers to a full window were lost, nothing would ever be sent again.
  if (progress.state === 'replicate' && progress.inflight.length >= core.options.maxInflight) progress.inflight.shift()
  if (progress.match < core.log.lastIndex || progress.state === 'probe') sendAppend(core, response.from, true)
  const confirmed = core.reads.answer(response.from, response.context, (answered) => core.isQuorum(answered))
  for (const round of confirmed) core.answerRead(round.from, round.context, round.index)
}

function onReadIndex(core: RaftCore, request: Message): void {
  if (core.reads.isFull) core.answerRead(request.from, request.context, 0)
  else if (!core.hasCommittedInTerm()) core.reads.defer({ from: request.from, context: request.context })
  else openRead(core, request.from, request.context)
}

function openRead(core: RaftCore, from: number, context: number): void {
  core.reads.open({ from, context }, core.log.committed)
  const confirmed = core.reads.confirmed((answered) => core.isQuorum(answered))
  for (const round of confirmed) core.answerRead(round.from, round.context, round.index)
  if (core.voters.length > 1 || !core.isVoter()) broadcastHeartbeat(core)
}

/**
 * Starts a leadership transfer: brings the target up to date, then tells it to start an election at once (thesis 3.10).
 */
function onTransfer(core: RaftCore, to: number): void {
  const target = findMember(core.configuration, to)
  if (to === core.id || target === undefined || target.learner || core.transferee === to) return
  core.transferee = to
  core.hasHandedOver = false
  core.electionElapsed = 0
  sendAppend(core, to, false)
  maybeHandOver(core)
}

/**
 * Completes a leadership transfer once the target has all entries and all are committed. So no caller gets an unknown
 * outcome for its proposal.
 */
function maybeHandOver(core: RaftCore): void {
  const { transferee, log } = core
  if (
    transferee === 0 ||
    core.hasHandedOver ||
    log.committed < log.lastIndex ||
    core.progress.get(transferee)?.match !== log.lastIndex
  )
    return
  core.hasHandedOver = true
  core.send(message('timeout-now', transferee))
}
