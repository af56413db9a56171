/** The main loop of a Raft node: passes inputs to the core and executes the work that the core returns. */
import { bestEffort } from '../../../shared/base/best-effort.ts'
import { failedPrecondition, internalError, messageOf } from '../../../shared/base/errors.ts'
import type { Timer } from '../../../shared/base/clock.ts'
import type { Member, RaftCredentials, RaftKeys, RaftNode, RaftStatus, RaftTuning, RefusedNodes } from '../contract.ts'
import { RaftCore, type RaftConfiguration, type Entry, type Message, type Proposed, type Ready } from '../core/index.ts'
import { openRaftLog, type LogStore } from '../log/index.ts'
import { Application } from './application.ts'
import {
  memberUnknown,
  diskFull,
  notLeader,
  overloaded,
  proposalDropped,
  refuseImplausible,
  stopped,
  tooLarge,
} from './errors.ts'
import { MemberChanges } from './member-changes.ts'
import {
  electionTicks,
  ANNOUNCE_COMMIT_MS,
  LONGEST_SLEEP_MS,
  MAX_INFLIGHT_APPENDS,
  MAX_MESSAGE_BYTES,
  MAX_PENDING_BYTES,
  MAX_PROPOSAL_BYTES,
  resolveSettings,
  type DriverComponents,
  type DriverSettings,
  type ResolvedSettings,
} from './options.ts'
import { RaftPeers } from './peers.ts'
import { Proposals } from './proposals.ts'
import { Reads } from './reads.ts'
import { RaftSnapshots } from './snapshots.ts'
import { planStart } from './start.ts'
import { leaderOf, toStatus, Watcher } from './status.ts'
import { Ticker } from './ticker.ts'
import { Waits } from './waits.ts'

export class RaftDriver implements RaftNode {
  readonly settings: ResolvedSettings
  tuning: RaftTuning
  readonly components: DriverComponents
  readonly waits: Waits
  readonly #proposals: Proposals
  readonly #reads: Reads
  readonly #membership: MemberChanges
  readonly #application: Application
  readonly #peers: RaftPeers
  readonly #ticker: Ticker
  #snapshots: RaftSnapshots | undefined
  #core: RaftCore | undefined
  #store: LogStore | undefined
  #keys: RaftKeys
  #port = 0
  #announceTimer: Timer | undefined
  #state: 'new' | 'starting' | 'running' | 'stopped' = 'new'
  #isScheduled = false
  #removed = false
  #wasLeading = false
  #leadingTerm = 0
  readonly #watcher = new Watcher()
  readonly #listeners = new Set<(status: RaftStatus) => void>()

  constructor(settings: DriverSettings, components: DriverComponents) {
    this.settings = resolveSettings(settings)
    this.tuning = this.settings.tuning
    this.components = components
    this.#keys = settings.keys
    this.waits = new Waits(components.clock)
    this.#proposals = new Proposals(components.clock)
    const firstContext = components.random.below(2 ** 31) * 2 ** 20
    this.#reads = new Reads(components.clock, this.settings.timings.heartbeatMs, firstContext)
    this.#membership = new MemberChanges(this)
    this.#application = new Application(this)
    this.#peers = new RaftPeers(this)
    this.#ticker = new Ticker(components.clock, this.settings.timings.tickMs, (count) => this.#tick(count))
  }

  /** @throws unavailable `raft-stopped` if the driver is not running */
  get core(): RaftCore {
    if (this.#core === undefined) throw stopped()
    return this.#core
  }

  /** @throws unavailable `raft-stopped` if the driver is not running */
  get store(): LogStore {
    if (this.#store === undefined) throw stopped()
    return this.#store
  }

  get raftPort(): number {
    return this.#port
  }

  get electionMs(): number {
    return this.settings.timings.electionMs
  }

  isStopped(): boolean {
    return this.#state === 'stopped'
  }

  keys(): RaftKeys {
    return this.#keys
  }

  leader(): Member | undefined {
    return leaderOf(this.core, this.#peers.first)
  }

  // Start and stop.

  /** @throws unavailable `raft-stopped` if the driver was stopped */
  async start(): Promise<void> {
    if (this.#state !== 'new') return
    this.#state = 'starting'
    const { disk, random, clock, transport, logger } = this.components
    const opened = await openRaftLog({
      disk,
      random,
      clock,
      keys: this.#keys,
      segmentBytes: this.settings.segmentBytes,
      onFull: (full) => this.#onDiskFull(full),
      onFatal: (error) => this.fatal(error),
    })
    this.#store = opened.store
    if (opened.cut !== undefined)
      logger.warn({ ...opened.cut }, 'truncated an incomplete write at the end of the raft log')
    const { initial, toWrite } = planStart(this.settings.start, this.settings.self, opened.initial)
    if (toWrite.length > 0) await opened.store.write({ hardState: initial.hardState, entries: toWrite })
    await this.#application.begin(initial.snapshot)
    this.#core = new RaftCore(this.#coreOptions(), initial)
    this.#snapshots = new RaftSnapshots(this)
    this.#port = await transport.start({
      onMessages: (messages) => this.#onMessages(messages),
      onReachable: (peer) => this.#onReachable(peer),
      onUnreachable: (raftId) => this.#onUnreachable(raftId),
      onRemoved: () => this.#onRemoved(),
      openSnapshot: (message) => this.#receiveSnapshot(message),
    })
    if (this.isStopped()) {
      // `stop` was called while the transport was starting.
      await transport.stop()
      await opened.store.stop()
      throw stopped()
    }
    this.#state = 'running'
    this.#peers.update()
    // A member starts no election before it has applied all membership changes that it knows are committed.
    this.#application.applyCommitted()
    if (this.core.voters.length === 1) this.core.campaign()
    this.schedule()
  }

  #coreOptions(): ConstructorParameters<typeof RaftCore>[0] {
    const { timings } = this.settings
    const { transport } = this.components
    return {
      raftId: this.settings.self.raftId,
      get electionTicks() {
        return electionTicks(timings, transport.roundTripMs?.() ?? 0)
      },
      heartbeatTicks: Math.max(1, Math.round(timings.heartbeatMs / timings.tickMs)),
      maxMessageBytes: MAX_MESSAGE_BYTES,
      maxInflight: MAX_INFLIGHT_APPENDS,
      maxUncommittedBytes: MAX_PENDING_BYTES,
      random: (bound) => this.components.random.below(bound),
    }
  }

  async stop(): Promise<void> {
    if (this.#state === 'stopped') return
    this.#state = 'stopped'
    this.#ticker.stop()
    this.#announceTimer?.clear()
    this.#failAll(stopped())
    await this.components.transport.stop()
    await this.#snapshots?.stop()
    await this.#store?.stop()
  }

  #failAll(error: Error): void {
    this.#proposals.failAll(error)
    this.#reads.failAll(error)
    this.waits.failAll(error)
    this.#application.failAll(error)
  }

  /**
   * Stops the node after an error that it cannot recover from. A leader that cannot write must stop sending heartbeats.
   */
  fatal(error: unknown): void {
    if (this.#state === 'stopped') return
    this.#ticker.stop()
    this.#announceTimer?.clear()
    this.#state = 'stopped'
    this.#failAll(stopped())
    const cause = error instanceof Error ? error : new Error(messageOf(error))
    this.components.events.onFatal(cause)
    void bestEffort('stop the Raft transport', () => this.components.transport.stop())
  }

  // Inputs.

  #tick(count: number): void {
    if (this.#state !== 'running') return
    for (let counted = 0; counted < count; counted += 1) this.core.tick()
    this.#proposals.expire()
    this.#reads.tick()
    this.#peers.tick()
    this.schedule()
  }

  #onMessages(messages: readonly Message[]): void {
    if (this.#state !== 'running') return
    this.#ticker.catchUp()
    this.schedule()
    for (const incoming of messages) {
      refuseImplausible(this.core, incoming)
      this.#peers.heard(incoming)
      if (this.#peers.admits(incoming.from)) this.#guard(() => this.core.step(incoming))
    }
  }

  #onReachable(peer: Member): void {
    if (this.#state === 'running') this.#peers.reachable(peer)
  }

  #onUnreachable(raftId: number): void {
    if (this.#state !== 'running') return
    this.#ticker.catchUp()
    this.core.unreachable(raftId)
    this.schedule()
  }

  #onDiskFull(full: boolean): void {
    this.components.logger.warn(
      { full },
      full ? 'the disk of the raft log is full' : 'the disk of the raft log has free space again',
    )
    this.#core?.setDiskFull(full)
    this.schedule()
  }

  #onRemoved(): void {
    if (this.#removed || this.#state !== 'running') return
    this.#removed = true
    this.#ticker.stop()
    this.#notify()
    this.components.events.onRemoved()
  }

  #receiveSnapshot(message: Message): ReturnType<RaftSnapshots['receive']> {
    if (this.#state !== 'running' || this.#snapshots === undefined) return Promise.reject(stopped())
    if (!this.#peers.admits(message.from)) return Promise.reject(memberUnknown(message.from))
    return this.#snapshots.receive(message)
  }

  // Rounds.

  schedule(): void {
    if (this.#isScheduled || this.#state !== 'running') return
    this.#isScheduled = true
    this.components.defer(() => {
      this.#isScheduled = false
      if (this.#state === 'running') this.#round()
    })
  }

  #guard(action: () => void): void {
    try {
      action()
    } catch (error) {
      this.fatal(error)
    }
  }

  #round(): void {
    this.#guard(() => {
      this.#proposeQueued()
      const context = this.#reads.nextRound()
      if (context !== undefined) this.core.readIndex(context)
      while (this.core.hasReady() && this.#state === 'running') this.#carryOut(this.core.ready())
      this.#application.applyCommitted()
      this.#noticeLoss()
      // After a snapshot is received, the log is replaced before the state machine is restored.
      if (!this.#application.isRestoring) this.#reads.applied(this.core.log.applied)
      this.waits.check()
      if (this.core.hasReady()) this.schedule()
      if (this.core.hasUnannouncedCommit) this.#announceSoon()
      this.#ticker.sleepFor(this.#ticksUntilDue())
      this.#notify()
    })
  }

  #ticksUntilDue(): number {
    // A read that has failed or was lost is repeated at a tick.
    if (this.#reads.isWaiting) return 1
    return Math.min(this.core.ticksUntilDue(), Math.ceil(LONGEST_SLEEP_MS / this.settings.timings.tickMs))
  }

  #announceSoon(): void {
    const { committed } = this.core.log
    this.#announceTimer ??= this.components.clock.after(ANNOUNCE_COMMIT_MS, () => {
      this.#announceTimer = undefined
      if (this.#state !== 'running') return
      this.core.announceCommit(committed)
      this.schedule()
    })
  }

  #proposeQueued(): void {
    const queued = this.#proposals.takeQueued()
    if (queued.length === 0) return
    const result = this.core.propose(queued.map((proposal) => proposal.data))
    if (typeof result !== 'string') {
      this.#proposals.appended(result, queued)
      return
    }
    const error = this.#refusalError(result)
    for (const proposal of queued) proposal.reject(error)
  }

  #refusalError(refusal: string): Error {
    if (refusal === 'not-leader') return notLeader(this.leader())
    if (refusal === 'disk-full') return diskFull()
    return refusal === 'transferring' ? proposalDropped('the leadership is being handed over') : overloaded()
  }

  #carryOut(ready: Ready): void {
    const { transport } = this.components
    const direct = ready.messages.filter((outgoing) => outgoing.type !== 'snapshot')
    if (direct.length > 0) transport.send(direct)
    for (const outgoing of ready.messages) if (outgoing.type === 'snapshot') void this.#snapshots?.send(outgoing)
    for (const state of ready.readStates) this.#reads.onResponse(state)
    const { write } = ready
    if (write === undefined) return
    const { snapshot } = write
    if (snapshot !== undefined) this.#application.install(snapshot)
    const base = snapshot === undefined ? {} : { base: { index: snapshot.index, term: snapshot.term } }
    this.store.append({ hardState: write.hardState, entries: write.entries, ...base }, () => {
      if (this.#state !== 'running') return
      if (ready.messagesAfterWrite.length > 0) transport.send(ready.messagesAfterWrite)
      this.#guard(() => this.core.written(write.sequence))
      if (snapshot !== undefined) void this.#afterInstall()
      this.schedule()
    })
  }

  // Called by the parts of the driver.

  onDelivered(entry: Entry): void {
    this.#proposals.delivered(entry.index, entry.term)
  }

  onDeliveredBatch(entries: number, bytes: number): void {
    this.#snapshots?.noteApplied(entries, bytes)
  }

  onConfiguration(before: RaftConfiguration, now: RaftConfiguration): void {
    this.#peers.update()
    const isIn = (list: RaftConfiguration): boolean =>
      list.some((member) => member.raftId === this.settings.self.raftId)
    if (isIn(before) && !isIn(now)) this.#onRemoved()
  }

  configurationAt(index: number): RaftConfiguration {
    return this.#application.configurationAt(index)
  }

  whenApplied(at: Proposed, signal: AbortSignal | undefined): Promise<void> {
    return this.#application.whenApplied(at, signal)
  }

  followAddress(member: Member): void {
    this.#membership.followAddress(member).catch((error: unknown) => this.fatal(error))
  }

  async #afterInstall(): Promise<void> {
    try {
      await this.#snapshots?.removeOld()
      await this.store.compact(this.core.log.offset)
    } catch (error) {
      this.fatal(error)
    }
  }

  #noticeLoss(): void {
    const leads = this.core.role === 'leader'
    if (this.#wasLeading && (!leads || this.core.term !== this.#leadingTerm)) {
      this.#proposals.lost(this.core.log.committed)
      this.#application.lostLeadership()
    }
    this.#wasLeading = leads
    this.#leadingTerm = this.core.term
  }

  status(): RaftStatus {
    return toStatus(this.core, {
      peers: this.#peers.first,
      removed: this.#removed,
      isReachable: (raftId) => this.#peers.isReachable(raftId),
    })
  }

  /** Always 0: the caller runs on the same thread. */
  stalledMs(): number {
    return 0
  }

  #notify(): void {
    if (this.#listeners.size === 0) return
    if (!this.#watcher.sawChange(this.core, this.#removed, (raftId) => this.#peers.isReachable(raftId))) return
    const status = this.status()
    for (const listener of this.#listeners) listener(status)
  }

  onStateChange(listener: (status: RaftStatus) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  // Requests of the callers.

  /**
   * @throws unavailable `raft-stopped`, `not-leader` unless this member is the leader
   * @throws an error if the data is empty or too large
   */
  async propose(data: Uint8Array, signal?: AbortSignal): Promise<Proposed> {
    if (this.#state !== 'running') throw stopped()
    if (data.length > MAX_PROPOSAL_BYTES) throw tooLarge(data.length, MAX_PROPOSAL_BYTES)
    if (data.length === 0)
      throw internalError('proposal-empty', 'a proposal needs data: empty entries are reserved for the leader')
    if (this.core.role !== 'leader') throw notLeader(this.leader())
    const outcome = this.#proposals.add(data, signal)
    this.schedule()
    return outcome
  }

  /** @throws unavailable `raft-stopped` if the driver is not running */
  async readIndex(signal?: AbortSignal): Promise<number> {
    if (this.#state !== 'running') throw stopped()
    const outcome = this.#reads.add(signal)
    this.schedule()
    return outcome
  }

  /** @throws unavailable `raft-stopped` if the driver is not running */
  async campaign(): Promise<void> {
    if (this.#state !== 'running') throw stopped()
    this.core.campaign()
    this.schedule()
  }

  async transferLeadership(raftId?: number, signal?: AbortSignal): Promise<void> {
    await this.#membership.transferLeadership(raftId, signal)
  }

  async addLearner(member: Member, signal?: AbortSignal): Promise<void> {
    await this.#membership.addLearner(member, signal)
  }

  async promote(raftId: number, signal?: AbortSignal): Promise<void> {
    await this.#membership.promote(raftId, signal)
  }

  async removeMember(raftId: number, signal?: AbortSignal): Promise<void> {
    await this.#membership.removeMember(raftId, signal)
  }

  async updateMember(member: Member, signal?: AbortSignal): Promise<void> {
    await this.#membership.updateMember(member, signal)
  }

  setCredentials(credentials: RaftCredentials): void {
    this.components.transport.setCredentials(credentials)
  }

  refuseNodes(nodes: RefusedNodes): void {
    this.components.transport.refuseNodes(nodes)
  }

  tune(tuning: Partial<RaftTuning>): void {
    this.tuning = { ...this.tuning, ...tuning }
  }

  async snapshotNow(): Promise<void> {
    await this.#snapshots?.take()
  }

  /** @throws unavailable `raft-stopped`; failed-precondition `raft-restoring` while a snapshot is being restored */
  async rotateKey(current: Uint8Array): Promise<void> {
    if (this.#state !== 'running') throw stopped()
    if (this.#application.isRestoring)
      throw failedPrecondition('raft-restoring', 'a snapshot is being restored', { retryable: true })
    const before = this.#keys
    this.#keys = { current, previous: before.current }
    try {
      await this.#snapshots?.takeAgain()
    } catch (error) {
      // No file uses the new key yet, so the caller may retry with a different one.
      this.#keys = before
      throw error
    }
    const { core } = this
    const { snapshot, log } = core
    const entries = log.slice(snapshot.index + 1, log.handedOut, Infinity)
    await this.store.rewrite(
      { hardState: core.hardState(), entries, base: { index: snapshot.index, term: snapshot.term } },
      current,
    )
    this.#keys = { current }
  }
}
