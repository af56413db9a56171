/**
 * The leader's part of the dispatcher: numbers sessions, detects failed nodes and writes statuses.
 *
 * Every manager is connected through a relay, including the leader itself. Only the newest session of a node is valid,
 * and the others are told that they are superseded. The hub exists while this manager is the leader. All its state
 * comes from the store and the relays.
 */
import type { RelayDown, RelayLiveness, RelaySession, RelayUp, HealthReport } from '../../../../proto/gen/dispatcher.ts'
import { NodeRole, NodeState } from '../../../../proto/gen/objects.ts'
import type { UsageReport } from '../../../../proto/gen/usage.ts'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import { HEARTBEAT_FAILURE } from '../../../shared/causes/nodes.ts'
import { volumeKeys, type ReadView, type Store } from '../../store/index.ts'
import type { Channel } from '../channel.ts'
import type { ProgrammedTracker } from '../contract.ts'
import { distanceAllowanceMs, type HeartbeatTimings } from '../timings.ts'
import { HealthTracker } from './health.ts'
import { Liveness } from './liveness.ts'
import { WriteQueue } from './write-queue.ts'
import { sameConditions } from './writes.ts'

interface Relay {
  readonly managerId: string
  readonly channel: Channel<RelayUp, RelayDown>
  readonly sessions: Map<string, string>
  programmedIndex: number
  claimedSessions: number
  /** Measured on the leader's clock without its own pauses: a leader that was paused could not receive anything. */
  heardMs: number
  silent: boolean
}

interface NumberedSession {
  readonly number: number
  readonly sessionId: string
  readonly relay: Relay
}

/** A relay sends at least every sixth tick: see RelayOutbox. */
const RELAY_SILENCE_TICKS = 10
/**
 * Limit for an announced restart, whatever the agent requests. If the machine fails during the restart, it is detected
 * only afterwards.
 */
const MAX_GRACE_MS = 30_000
/**
 * For the node whose turn it is in `swarm upgrade`. The lease of a replicated volume lasts as long across a restart.
 */
const UPGRADE_GRACE_MS = 60_000
/** After a longer pause of a follower, the heartbeats of its nodes may be lost. */
const RELAY_STALL_MS = 500

/**
 * A node that is being upgraded keeps its tasks until it has had the time to roll back. The owner of a replicated
 * volume does not: its tasks cannot write after the lease, so a replica must take over.
 */
function grantedGraceMs(view: ReadView, nodeId: string, askedMs: number): number {
  const { upgrade, turn, timeoutMs = 0 } = view.cluster()?.maintenance ?? {}
  if (upgrade === undefined || turn?.nodeId !== nodeId) return Math.min(askedMs, MAX_GRACE_MS)
  const volumes = [...view.byName('volume', volumeKeys.node(nodeId))]
  return UPGRADE_GRACE_MS + (volumes.some((each) => each.replication && each.nodeId === nodeId) ? 0 : timeoutMs)
}

export class LeaderHub implements ProgrammedTracker {
  readonly #components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger }
  #timings: HeartbeatTimings
  readonly #liveness: Liveness
  readonly #health: HealthTracker
  readonly #writes: WriteQueue
  readonly #relays = new Set<Relay>()
  readonly #sessions = new Map<string, NumberedSession>()
  /** When each node's last heartbeat came. Unlike in `Liveness`, no allowance moves these times. */
  readonly #beatsMs = new Map<string, number>()
  /** Managers that have announced a restart and are still away. Their nodes must move to another manager. */
  readonly #restartingManagers = new Set<string>()
  readonly #programmedListeners = new Set<() => void>()
  #timer: Timer | undefined
  /** When the timer should fire, on the monotonic clock. */
  #dueMs = 0
  #usageListener: ((nodeId: string, report: UsageReport) => void) | undefined
  #nextNumber = 1
  /** Undefined means that it must be counted again. */
  #withoutSession: number | undefined
  #announcedAllowanceMs = 0

  /**
   * @param suspectNodeId the node of the previous leader, if its loss has caused this election. Only that node has the
   *   usual timeout. The others may have to find another manager first, and get `massDownAfterMs`
   * @param allowanceMs what is left of the previous leader's allowance
   */
  constructor(
    components: { readonly store: Store; readonly clock: Clock; readonly logger: Logger },
    timings: HeartbeatTimings,
    suspectNodeId?: string,
    allowanceMs = 0,
  ) {
    this.#components = components
    this.#timings = timings
    this.#liveness = new Liveness(timings, (nodeId) => distanceAllowanceMs(this.#roundTripMs(nodeId)))
    this.#health = new HealthTracker(components.clock)
    this.#writes = new WriteQueue(components)
    this.#liveness.advance(components.clock.monotonicMs())
    this.#liveness.inherit(allowanceMs)
    components.store.view((view) => {
      for (const { id, status } of view.list('node')) {
        if (status?.state === NodeState.DOWN) continue
        if ((status?.restartGraceMs ?? 0) > 0) this.#awaitReturn(view, id, status?.restartGraceMs ?? 0)
        else this.#liveness.restartDetection(id, id !== suspectNodeId)
      }
    })
    this.#sleep()
  }

  stop(): void {
    this.#timer?.clear()
    this.#writes.stop()
    for (const relay of this.#relays) relay.channel.close()
    this.#relays.clear()
  }

  /** Applies a new heartbeat period of the cluster. */
  retime(timings: HeartbeatTimings): void {
    this.#advance()
    this.#timings = timings
    this.#liveness.retime(timings)
    for (const relay of this.#relays) relay.heardMs = this.#liveness.nowMs
    this.#sleep()
  }

  /** Connects a manager's relay. */
  attach(managerId: string, channel: Channel<RelayUp, RelayDown>): void {
    this.#advance()
    const relay: Relay = {
      managerId,
      channel,
      sessions: new Map(),
      programmedIndex: 0,
      claimedSessions: 0,
      heardMs: this.#liveness.nowMs,
      silent: false,
    }
    this.#relays.add(relay)
    channel.onClosed(() => this.#detach(relay))
    channel.onFrame((frame) => this.#receive(relay, frame))
    channel.send({ frame: { $case: 'heartbeatPeriodMs', value: this.#timings.heartbeatMs } })
    this.#announcedAllowanceMs = 0
  }

  #detach(relay: Relay): void {
    if (!this.#relays.delete(relay)) return
    this.#advance()
    this.#suspectSessions(relay)
    this.#sessionsChanged()
  }

  /**
   * Handles a manager that disconnected or is silent. Its nodes get a full detection period to reach another manager,
   * except those that were silent before.
   */
  #suspectSessions(relay: Relay): void {
    for (const nodeId of this.#nodesOf(relay)) {
      if (this.#liveness.heardBefore(nodeId, relay.heardMs)) this.#liveness.restartDetection(nodeId)
      else this.#liveness.suspect(nodeId)
    }
  }

  *#nodesOf(relay: Relay): Generator<string> {
    for (const [nodeId, sessionId] of relay.sessions) if (this.#isCurrent(nodeId, sessionId)) yield nodeId
  }

  #receive(relay: Relay, up: RelayUp): void {
    this.#advance()
    relay.heardMs = this.#liveness.nowMs
    relay.silent = false
    const frame = up.frame
    switch (frame?.$case) {
      case 'session':
        if (frame.value.closed) this.#sessionClosed(relay, frame.value)
        else this.#sessionOpened(relay, frame.value)
        break
      case 'statuses':
        this.#writes.addStatuses(frame.value, (taskIds) => {
          if (taskIds.length > 0) relay.channel.send({ frame: { $case: 'unwritten', value: { taskIds } } })
          relay.channel.send({ frame: { $case: 'acknowledgedSequence', value: frame.value.sequence } })
        })
        break
      case 'liveness':
        this.#heard(relay, frame.value)
        break
      case 'description':
        if (frame.value.description !== undefined && this.#isCurrent(frame.value.nodeId, frame.value.sessionId)) {
          this.#writes.addNode(frame.value.nodeId, { description: frame.value.description })
        }
        break
      case 'usage':
        for (const [nodeId, report] of Object.entries(frame.value.reports))
          if (relay.sessions.has(nodeId)) this.#usageListener?.(nodeId, report)
        break
      case undefined:
        break
    }
  }

  #isCurrent(nodeId: string, sessionId: string): boolean {
    return this.#sessions.get(nodeId)?.sessionId === sessionId
  }

  #sessionOpened(relay: Relay, session: RelaySession): void {
    const { nodeId, sessionId } = session
    const response = { nodeId, sessionId, number: 0, superseded: false, refusal: '' }
    const node = this.#components.store.view((view) => view.get('node', nodeId))
    if (node === undefined) {
      relay.channel.send({
        frame: { $case: 'session', value: { ...response, refusal: `node ${nodeId} is not in the cluster` } },
      })
      return
    }
    const before = this.#sessions.get(nodeId)
    if (before !== undefined && before.sessionId !== sessionId) {
      before.relay.sessions.delete(nodeId)
      before.relay.channel.send({
        frame: {
          $case: 'session',
          value: { nodeId, sessionId: before.sessionId, number: before.number, superseded: true, refusal: '' },
        },
      })
    }
    const number = this.#nextNumber
    this.#nextNumber += 1
    relay.sessions.set(nodeId, sessionId)
    this.#sessions.set(nodeId, { number, sessionId, relay })
    if (session.isFirst === true) this.#liveness.explainSilence(nodeId)
    if (node.status?.state === NodeState.READY && !this.#liveness.isAway(nodeId)) this.#liveness.heard(nodeId)
    else this.#liveness.arrived(nodeId)
    this.#writes.addNode(nodeId, {
      state: NodeState.READY,
      message: '',
      ...(session.address === '' ? {} : { address: session.address }),
      ...(session.description === undefined ? {} : { description: session.description }),
    })
    relay.channel.send({ frame: { $case: 'session', value: { ...response, number } } })
    this.#sessionsChanged()
  }

  #sessionClosed(relay: Relay, session: RelaySession): void {
    if (relay.sessions.get(session.nodeId) === session.sessionId) relay.sessions.delete(session.nodeId)
    if (!this.#isCurrent(session.nodeId, session.sessionId)) return
    this.#sessions.delete(session.nodeId)
    if (session.graceMs > 0) this.#restarts(session.nodeId, session.graceMs)
    else this.#liveness.suspect(session.nodeId)
    this.#sessionsChanged()
  }

  /** Writes an announced restart to the store. Another manager may be the leader when the node returns. */
  #restarts(nodeId: string, askedMs: number): void {
    const graceMs = this.#components.store.view((view) => this.#awaitReturn(view, nodeId, askedMs))
    this.#writes.addNode(nodeId, { state: NodeState.UNKNOWN, message: 'restarting', restartGraceMs: graceMs })
  }

  /** Starts the grace period of a restarting node, and returns its length in ms. */
  #awaitReturn(view: ReadView, nodeId: string, askedMs: number): number {
    const graceMs = grantedGraceMs(view, nodeId, askedMs)
    this.#liveness.restarts(nodeId, graceMs)
    if (view.get('node', nodeId)?.role === NodeRole.MANAGER) this.#restartingManagers.add(nodeId)
    return graceMs
  }

  #heard(relay: Relay, liveness: RelayLiveness): void {
    this.#liveness.managerPaused(liveness.relayStallMs)
    if (liveness.relayStallMs > RELAY_STALL_MS)
      for (const nodeId of this.#nodesOf(relay)) this.#liveness.extendDeadline(nodeId, liveness.relayStallMs)
    for (const beat of liveness.beats) {
      if (!this.#isCurrent(beat.nodeId, beat.sessionId)) continue
      this.#beatsMs.set(beat.nodeId, this.#components.clock.monotonicMs())
      if (beat.health !== undefined) this.#noteHealth(beat.nodeId, beat.health)
      if (!this.#liveness.heard(beat.nodeId)) continue
      this.#writes.addNode(beat.nodeId, { state: NodeState.READY, message: '' })
      this.#withoutSession = undefined
    }
    this.#announceAllowance()
    if (relay.programmedIndex === liveness.programmedStoreIndex && relay.claimedSessions === liveness.sessions) return
    relay.programmedIndex = liveness.programmedStoreIndex
    relay.claimedSessions = liveness.sessions
    this.#programmedChanged()
  }

  #noteHealth(nodeId: string, report: HealthReport): void {
    this.#components.store.view((view) => {
      const node = view.get('node', nodeId)
      if (node === undefined) return
      const conditions = this.#health.assess(node, report)
      if (!sameConditions(conditions, node.status?.conditions?.items)) this.#writes.addNode(nodeId, { conditions })
    })
  }

  /** Advances the clock of the failure detection. A timer that is late shows that this leader was paused. */
  #advance(): void {
    const nowMs = this.#components.clock.monotonicMs()
    this.#liveness.advance(nowMs, nowMs <= this.#dueMs + this.#timings.tickMs)
  }

  /** Sleeps until a node or a relay can be late. While one is, each tick has a check. */
  #sleep(): void {
    const { clock } = this.#components
    const heardMs = [...this.#relays].filter(({ silent }) => !silent).map((relay) => relay.heardMs)
    // A relay that connects during the sleep is heard no earlier than now.
    const relaysQuietMs = this.#timeLeftMs(Math.min(this.#liveness.nowMs, ...heardMs))
    const sleepMs = Math.max(this.#timings.tickMs, Math.min(this.#liveness.quietMs(), relaysQuietMs))
    this.#dueMs = clock.monotonicMs() + sleepMs
    this.#timer?.clear()
    this.#timer = clock.after(Math.ceil(sleepMs), () => {
      this.#check()
      this.#sleep()
    })
  }

  /** Returns the time until a relay that was last heard at `heardMs` counts as silent. */
  #timeLeftMs(heardMs: number): number {
    return heardMs + RELAY_SILENCE_TICKS * this.#timings.tickMs - this.#liveness.nowMs
  }

  #check(): void {
    this.#advance()
    for (const relay of this.#relays) {
      if (relay.silent || this.#timeLeftMs(relay.heardMs) > 0) continue
      relay.silent = true
      this.#suspectSessions(relay)
      this.#programmedChanged()
    }
    this.#announceAllowance()
    for (const id of this.#restartingManagers) if (!this.#liveness.isAway(id)) this.#restartingManagers.delete(id)
    const { unknown, down } = this.#liveness.verdicts(this.#restartingManagers.size > 0)
    for (const nodeId of unknown) {
      // A node that has not connected since a recovery stays DISCONNECTED, because it is unknown whether its tasks run.
      if (this.#stateOf(nodeId) === NodeState.DISCONNECTED) continue
      this.#writes.addNode(nodeId, { state: NodeState.UNKNOWN, message: 'heartbeat missed' })
    }
    for (const nodeId of down) {
      this.#health.forget(nodeId)
      // The only node runs this manager, so it is not down. Its tasks would be stopped, and have nowhere else to go.
      const isAlone = this.#isOnlyNode(nodeId)
      this.#writes.addNode(nodeId, { state: isAlone ? NodeState.UNKNOWN : NodeState.DOWN, message: HEARTBEAT_FAILURE })
      this.#components.logger.warn({ nodeId }, isAlone ? 'the only node sends no heartbeats' : 'node is down')
    }
    if (down.length > 0) this.#sessionsChanged()
  }

  /** Tells the managers when the allowance has grown. They let it shrink by themselves. */
  #announceAllowance(): void {
    const value = this.#liveness.allowanceMs
    if (value > this.#announcedAllowanceMs)
      for (const { channel } of this.#relays) channel.send({ frame: { $case: 'allowanceMs', value } })
    this.#announcedAllowanceMs = value
  }

  #isOnlyNode(nodeId: string): boolean {
    return this.#components.store.view(
      (view) => view.count('node') === 1 && view.get('node', nodeId)?.role === NodeRole.MANAGER,
    )
  }

  #roundTripMs(nodeId: string): number {
    return this.#components.store.view((view) => view.get('node', nodeId)?.description?.roundTripMs ?? 0)
  }

  #stateOf(nodeId: string): NodeState | undefined {
    return this.#components.store.view((view) => view.get('node', nodeId)?.status?.state)
  }

  silenceMs(nodeId: string): number {
    // The only node runs this manager, so it is up. A rollback must not wait for its slow heartbeats.
    if (this.#isOnlyNode(nodeId) && this.#sessions.has(nodeId)) return 0
    return this.#components.clock.monotonicMs() - (this.#beatsMs.get(nodeId) ?? -Infinity)
  }

  /** Forgets a removed node. */
  nodeRemoved(nodeId: string): void {
    this.#liveness.forget(nodeId)
    this.#health.forget(nodeId)
    this.#beatsMs.delete(nodeId)
    const session = this.#sessions.get(nodeId)
    this.#sessions.delete(nodeId)
    session?.relay.sessions.delete(nodeId)
    this.#sessionsChanged()
  }

  /**
   * Waits for every node that is not known to be down, even a node that is changing managers or whose manager is
   * silent. Such a node still balances connections by its last assignments, so it may send some to a withdrawing task.
   */
  allProgrammedSince(storeIndex: number): boolean {
    for (const relay of this.#relays) {
      const counts = relay.silent ? relay.sessions.size > 0 : relay.claimedSessions > 0
      if (counts && relay.programmedIndex < storeIndex) return false
    }
    this.#withoutSession ??= this.#countWithoutSession()
    return this.#withoutSession === 0
  }

  /** Returns the number of nodes that are not known to be down but have no session. */
  #countWithoutSession(): number {
    let count = 0
    for (const nodeId of this.#liveness.nodeIds()) {
      const session = this.#sessions.get(nodeId)
      if (session === undefined || !this.#relays.has(session.relay)) count += 1
    }
    return count
  }

  onChange(listener: () => void): () => void {
    this.#programmedListeners.add(listener)
    return () => void this.#programmedListeners.delete(listener)
  }

  /** Sets the receiver of the nodes' usage reports. */
  onUsage(listener: (nodeId: string, report: UsageReport) => void): void {
    this.#usageListener = listener
  }

  #sessionsChanged(): void {
    this.#withoutSession = undefined
    this.#programmedChanged()
  }

  #programmedChanged(): void {
    for (const listener of this.#programmedListeners) listener()
  }
}
