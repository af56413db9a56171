/**
 * Collects the messages of this manager's sessions to the leader into few frames, and keeps them until the leader has
 * acknowledged them.
 *
 * On every new stream, to the same leader or another, all sessions are announced again and unacknowledged messages are
 * repeated. Only the newest waiting status of each task is kept, so that memory stays small without a leader.
 */
import {
  TaskStatusUpdate,
  type RelayDown,
  type RelayLiveness_Beat,
  type RelayUp,
  type StatusBatch,
  type HealthReport,
} from '../../../proto/gen/dispatcher.ts'
import type { NodeDescription } from '../../../proto/gen/objects.ts'
import { UsageReport } from '../../../proto/gen/usage.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import type { Channel } from './channel.ts'
import { TICK_MS } from './timings.ts'

export interface RelayedSession {
  readonly id: string
  readonly nodeId: string
  readonly address: string
  description: NodeDescription | undefined
  /** Above 0 if the session has ended with an announced restart that may take this long. */
  readonly graceMs: number
  /** See `AgentHello.isFirst`. */
  readonly isFirst?: boolean | undefined
}

export interface OutboxCallbacks {
  sessions(): Iterable<RelayedSession>
  /** Everything that the session sent up to this batch is committed. */
  acknowledged(sessionId: string, agentSequence: number): void
  /** The leader could not store the statuses of these tasks. */
  unwritten(taskIds: readonly string[]): void
  superseded(sessionId: string): void
  refused(sessionId: string, reason: string): void
  /**
   * Returns the store index up to which all sessions here have applied their network changes, and the number of
   * sessions.
   */
  programmed(): { readonly storeIndex: number; readonly sessions: number }
}

interface NodeStatuses {
  sessionId: string
  agentSequence: number
  readonly updates: Map<string, TaskStatusUpdate>
}
type StatusSet = Map<string, NodeStatuses>

/** Shortest pause between two liveness messages, unless the leader waits for one. Heartbeats in it share a message. */
const SHORTEST_PAUSE_MS = 200
/**
 * Longest pause between them. It is longer than the period of an agent's heartbeats, so that these usually set the pace
 * and no timer fires. The leader considers a relay silent after ten ticks.
 */
const LONGEST_PAUSE_TICKS = 6
/** If no batch is unacknowledged, the next one is sent after only this delay. */
const FIRST_MS = 2
/** Limit of unacknowledged batches. Further statuses wait and are merged. */
const MAX_IN_FLIGHT = 64
/**
 * Limit of unacknowledged statuses, of about 200 bytes each. Heartbeats share the stream and its window of 64 KiB. With
 * more statuses, a busy leader would receive the heartbeats of thousands of healthy nodes too late.
 */
const MAX_STATUSES_IN_FLIGHT = 1_000
/**
 * A frame takes no further status beyond this size. A frame above gRPC's limit would break the stream, and then each
 * new stream on which it is repeated.
 */
const STATUS_FRAME_BYTES = 1024 * 1024
/** A frame takes no further usage report beyond this size, so that it stays below gRPC's limit. */
const USAGE_FRAME_BYTES = 64 * 1024

export class RelayOutbox {
  readonly #clock: Clock
  readonly #mergeMs: number
  readonly #callbacks: OutboxCallbacks
  #channel: Channel<RelayDown, RelayUp> | undefined
  #waiting: StatusSet = new Map()
  #inFlight: { readonly sequence: number; readonly set: StatusSet }[] = []
  #statusesInFlight = 0
  readonly #beats = new Map<string, RelayLiveness_Beat>()
  /** The newest unsent report of each node with a session. */
  readonly #usage = new Map<string, UsageReport>()
  #sequence = 0
  #flushTimer: Timer | undefined
  /** Undefined unless the outbox has been started. Times are on the monotonic clock. */
  #nextLiveness: { readonly timer: Timer; readonly dueMs: number } | undefined
  #livenessSentMs = -Infinity
  #longestPauseMs = 0

  constructor(clock: Clock, mergeMs: number, callbacks: OutboxCallbacks) {
    this.#clock = clock
    this.#mergeMs = mergeMs
    this.#callbacks = callbacks
  }

  /** Starts the liveness messages, or changes their longest pause. */
  start(tickMs = TICK_MS): void {
    this.#longestPauseMs = LONGEST_PAUSE_TICKS * tickMs
    this.#scheduleLiveness(0)
  }

  stop(): void {
    this.#flushTimer?.clear()
    this.#nextLiveness?.timer.clear()
    this.#nextLiveness = undefined
    this.#channel?.close()
    this.#channel = undefined
  }

  /** Connects a new stream to the leader. */
  attach(channel: Channel<RelayDown, RelayUp>): void {
    this.detach()
    this.#channel = channel
    channel.onFrame((frame) => {
      if (this.#channel === channel) this.#receive(frame)
    })
    for (const session of this.#callbacks.sessions()) this.opened(session)
    this.#sendLiveness()
    this.#flush()
  }

  /** Handles a lost stream. Unacknowledged statuses wait again, and newer ones replace them. */
  detach(): void {
    this.#channel = undefined
    for (const { set } of this.#inFlight.reverse()) this.#putBack(set)
    this.#inFlight = []
    this.#statusesInFlight = 0
  }

  #putBack(older: StatusSet): void {
    for (const [nodeId, node] of older) {
      const newer = this.#waiting.get(nodeId)
      if (newer === undefined) this.#waiting.set(nodeId, node)
      else
        for (const [taskId, update] of node.updates) if (!newer.updates.has(taskId)) newer.updates.set(taskId, update)
    }
  }

  opened(session: RelayedSession): void {
    this.#send({
      $case: 'session',
      value: {
        nodeId: session.nodeId,
        sessionId: session.id,
        address: session.address,
        description: session.description,
        closed: false,
        graceMs: 0,
        ...(session.isFirst === true && { isFirst: true }),
      },
    })
    this.beat(session)
    if (session.graceMs > 0) this.closed(session)
  }

  closed(session: RelayedSession): void {
    this.#send({
      $case: 'session',
      value: {
        nodeId: session.nodeId,
        sessionId: session.id,
        address: '',
        description: undefined,
        closed: true,
        graceMs: session.graceMs,
      },
    })
    if (this.#beats.get(session.nodeId)?.sessionId === session.id) this.#beats.delete(session.nodeId)
    this.#usage.delete(session.nodeId)
  }

  described(session: RelayedSession): void {
    this.#send({
      $case: 'description',
      value: { nodeId: session.nodeId, sessionId: session.id, description: session.description },
    })
  }

  beat({ nodeId, id: sessionId }: RelayedSession, health?: HealthReport): void {
    this.#beats.set(nodeId, { ...this.#beats.get(nodeId), nodeId, sessionId, ...(health && { health }) })
    this.#sendAfterPause()
  }

  statuses(session: RelayedSession, batch: StatusBatch): void {
    const node = this.#waiting.get(session.nodeId) ?? { sessionId: session.id, agentSequence: 0, updates: new Map() }
    node.sessionId = session.id
    node.agentSequence = batch.sequence
    for (const update of batch.updates) node.updates.set(update.taskId, update)
    this.#waiting.set(session.nodeId, node)
    const delayMs = this.#inFlight.length === 0 ? Math.min(FIRST_MS, this.#mergeMs) : this.#mergeMs
    this.#flushTimer ??= this.#clock.after(delayMs, () => {
      this.#flushTimer = undefined
      this.#flush()
    })
  }

  /** Sends a usage report with the next liveness message, or immediately if HTTP requests wait for a task to start. */
  usage(session: RelayedSession, report: UsageReport): void {
    const sample = report.sample ?? this.#usage.get(session.nodeId)?.sample
    this.#usage.set(session.nodeId, { ...report, sample })
    if (report.traffic.some(({ waiting }) => waiting > 0)) this.#sendUsage()
    else this.#sendAfterPause()
  }

  /** While the leader does not read, reports wait here, so that they do not queue up in front of heartbeats. */
  #sendUsage(): void {
    while (this.#usage.size > 0 && this.#channel?.writable === true) {
      const reports: Record<string, UsageReport> = {}
      let bytes = 0
      for (const [nodeId, report] of this.#usage) {
        reports[nodeId] = report
        this.#usage.delete(nodeId)
        bytes += UsageReport.encode(report).pos
        if (bytes >= USAGE_FRAME_BYTES) break
      }
      this.#send({ $case: 'usage', value: { reports } })
    }
  }

  /** Reports progress of the sessions soon, because the leader may be waiting for it. */
  programmedChanged(): void {
    this.#sendWithin(this.#mergeMs)
  }

  #sendAfterPause(): void {
    this.#sendWithin(this.#livenessSentMs + SHORTEST_PAUSE_MS - this.#clock.monotonicMs())
  }

  #sendWithin(delayMs: number): void {
    if (this.#nextLiveness === undefined) return
    if (delayMs <= 0) this.#sendLiveness()
    else if (this.#clock.monotonicMs() + delayMs < this.#nextLiveness.dueMs) this.#scheduleLiveness(delayMs)
  }

  #scheduleLiveness(delayMs: number): void {
    this.#nextLiveness?.timer.clear()
    const timer = this.#clock.after(delayMs, () => this.#sendLiveness())
    this.#nextLiveness = { timer, dueMs: this.#clock.monotonicMs() + delayMs }
  }

  #flush(): void {
    if (this.#channel === undefined || this.#waiting.size === 0) return
    if (this.#inFlight.length >= MAX_IN_FLIGHT || this.#statusesInFlight >= MAX_STATUSES_IN_FLIGHT) return
    const set = this.#takeWaiting()
    this.#sequence += 1
    this.#inFlight.push({ sequence: this.#sequence, set })
    const nodes = [...set].map(([nodeId, node]) => ({
      nodeId,
      sessionId: node.sessionId,
      updates: [...node.updates.values()],
    }))
    this.#send({ $case: 'statuses', value: { sequence: this.#sequence, nodes } })
  }

  /**
   * Takes the statuses of as many nodes as the limit allows, longest waiting first. The rest is sent after the next
   * acknowledgement.
   */
  #takeWaiting(): StatusSet {
    const set: StatusSet = new Map()
    let bytes = 0
    for (const [nodeId, node] of this.#waiting) {
      if (this.#statusesInFlight >= MAX_STATUSES_IN_FLIGHT || bytes >= STATUS_FRAME_BYTES) break
      const updates = new Map<string, TaskStatusUpdate>()
      for (const [taskId, update] of node.updates) {
        if (bytes >= STATUS_FRAME_BYTES) break
        bytes += TaskStatusUpdate.encode(update).pos
        updates.set(taskId, update)
        node.updates.delete(taskId)
      }
      this.#waiting.delete(nodeId)
      // Statuses that did not fit go to the end of the queue. Only the frame with the last of them carries
      // `agentSequence`, so that the agent's batch is not acknowledged too early.
      if (node.updates.size > 0) this.#waiting.set(nodeId, node)
      set.set(nodeId, { ...node, updates, agentSequence: node.updates.size > 0 ? 0 : node.agentSequence })
      this.#statusesInFlight += updates.size
    }
    return set
  }

  #sendLiveness(): void {
    if (this.#nextLiveness === undefined) return
    this.#livenessSentMs = this.#clock.monotonicMs()
    // A message is late only if this manager was paused.
    const relayStallMs = Math.max(0, Math.round(this.#livenessSentMs - this.#nextLiveness.dueMs))
    this.#scheduleLiveness(this.#longestPauseMs)
    if (this.#channel === undefined) return
    const { storeIndex, sessions } = this.#callbacks.programmed()
    const beats = [...this.#beats.values()]
    this.#beats.clear()
    this.#send({ $case: 'liveness', value: { beats, relayStallMs, programmedStoreIndex: storeIndex, sessions } })
    this.#sendUsage()
  }

  #send(frame: NonNullable<RelayUp['frame']>): void {
    this.#channel?.send({ frame })
  }

  #receive(down: RelayDown): void {
    const frame = down.frame
    if (frame?.$case === 'acknowledgedSequence') this.#acknowledge(frame.value)
    else if (frame?.$case === 'unwritten') this.#callbacks.unwritten(frame.value.taskIds)
    else if (frame?.$case === 'session') {
      if (frame.value.superseded) this.#callbacks.superseded(frame.value.sessionId)
      else if (frame.value.refusal !== '') this.#callbacks.refused(frame.value.sessionId, frame.value.refusal)
    }
  }

  #acknowledge(sequence: number): void {
    const at = this.#inFlight.findIndex((batch) => batch.sequence === sequence)
    if (at < 0) return
    const [batch] = this.#inFlight.splice(at, 1)
    for (const node of batch?.set.values() ?? []) {
      this.#statusesInFlight -= node.updates.size
      this.#callbacks.acknowledged(node.sessionId, node.agentSequence)
    }
    this.#flush()
  }
}
