/**
 * Decides which nodes are alive, based on the messages that the leader received. Pure: the time is passed in.
 *
 * Pauses of the leader itself do not count, so that it never mistakes its own pause for silence of the nodes. Nodes are
 * sorted by their last message, so that a check reads only late nodes.
 *
 * After a silence that was no failure, the limits grow to three times that silence (see `DelayAllowance`).
 */
import { DOWN_PERIODS, type HeartbeatTimings } from '../timings.ts'
import { Delays } from './delays.ts'

export interface LivenessTimings extends Omit<HeartbeatTimings, 'heartbeatMs' | 'urgentHeartbeatMs'> {
  /** The precision of the verdicts. Of a time in which the leader was paused, only two ticks count. */
  readonly tickMs: number
}

export interface LivenessVerdicts {
  readonly unknown: readonly string[]
  readonly down: readonly string[]
}

interface Tracked {
  heardMs: number
  /** No message since this leader was elected, or the connection broke. The node then becomes UNKNOWN earlier. */
  doubtful: boolean
  unknown: boolean
  /** The cause of the silence is probably on the managers' side, so the node has the timeout `massDownAfterMs`. */
  excused: boolean
}

/** If more than a third of at least three nodes are silent together, the cause is probably on the manager's side. */
const MASS_MINIMUM = 3
const MASS_SHARE = 3
/** A node that returns later than this after it was declared down has probably been down. */
const WRONG_VERDICT_MS = 60_000

export class Liveness {
  #timings: LivenessTimings
  readonly #nodes = new Map<string, Tracked>()
  /**
   * Nodes that are restarting or have not sent their first heartbeat, with the time at which each counts as down. They
   * are not in `#nodes`.
   */
  readonly #away = new Map<string, number>()
  /** When the nodes that are down were declared so. */
  readonly #downAtMs = new Map<string, number>()
  readonly #delays = new Delays()
  #nowMs = 0
  #realMs: number | undefined

  readonly #distanceMs: (nodeId: string) => number

  /** @param distanceMs returns the time that a distant node gets in addition to the limits */
  constructor(timings: LivenessTimings, distanceMs: (nodeId: string) => number = () => 0) {
    this.#distanceMs = distanceMs
    this.#timings = timings
  }

  /** The time that all nodes get in addition to the limits, because the cluster is overloaded. */
  get allowanceMs(): number {
    return this.#delays.cluster.get(this.#nowMs)
  }

  /** Takes over the allowance of the previous leader, on which the agents still rely. */
  inherit(allowanceMs: number): void {
    this.#delays.cluster.raise(allowanceMs, this.#nowMs)
  }

  /** Records that a manager has not run for this long. */
  managerPaused(forMs: number): void {
    this.#delays.cluster.raise(this.#toAllowanceMs(forMs, this.allowanceMs), this.#nowMs)
  }

  /** One delay at most triples the limit, because a very long one was a partition rather than load. */
  #toAllowanceMs(delayMs: number, currentMs: number): number {
    const { downAfterMs } = this.#timings
    return DOWN_PERIODS * Math.min(delayMs, downAfterMs + currentMs) - downAfterMs
  }

  /** Records that the node's agent has restarted, so that its silence does not count as a delay. */
  explainSilence(nodeId: string): void {
    this.#downAtMs.delete(nodeId)
    if (this.#nodes.has(nodeId)) this.restartDetection(nodeId)
  }

  /** Call this when a node shows that it is alive, before its state changes. */
  #noteSilence(nodeId: string): void {
    const nowMs = this.#nowMs
    const wasWronglyDown = nowMs - (this.#downAtMs.get(nodeId) ?? -Infinity) < WRONG_VERDICT_MS
    this.#downAtMs.delete(nodeId)
    const silenceMs = wasWronglyDown ? Infinity : nowMs - (this.#nodes.get(nodeId)?.heardMs ?? nowMs)
    if (DOWN_PERIODS * silenceMs <= this.#timings.downAfterMs) return
    // The cluster's allowance is no base, or all nodes that return from one partition would multiply it.
    this.#delays.raise(nodeId, this.#toAllowanceMs(silenceMs, this.#delays.ownMs(nodeId, nowMs)), nowMs)
  }

  /** Yields every node that is not known to be down. */
  *nodeIds(): Iterable<string> {
    yield* this.#nodes.keys()
    yield* this.#away.keys()
  }

  /**
   * Advances the time to `realMs` (monotonic).
   *
   * @param hasSlept the leader has only slept since the last call. Otherwise all time beyond a tick may be a pause
   */
  advance(realMs: number, hasSlept = false): void {
    const { tickMs } = this.#timings
    const elapsedMs = Math.max(0, realMs - (this.#realMs ?? realMs))
    this.#realMs = realMs
    this.#nowMs += hasSlept ? elapsedMs : Math.min(elapsedMs, 2 * tickMs)
    if (!hasSlept) this.managerPaused(elapsedMs - tickMs)
  }

  /** Returns for how long `verdicts` will certainly find nothing, whatever happens meanwhile. It may be negative. */
  quietMs(): number {
    const [longestSilent] = this.#nodes.values()
    let dueMs = (longestSilent?.heardMs ?? this.#nowMs) + this.#silentFromMs
    for (const untilMs of this.#away.values()) dueMs = Math.min(dueMs, untilMs)
    return dueMs - this.#nowMs
  }

  /** A node with a shorter silence is certainly alive. */
  get #silentFromMs(): number {
    return Math.min(this.#timings.unknownAfterMs, this.#timings.downAfterMs / 2)
  }

  /** Applies new periods. Every node gets a full new period, because its last heartbeat followed the old one. */
  retime(timings: LivenessTimings): void {
    this.#timings = timings
    for (const node of this.#nodes.values()) node.heardMs = this.#nowMs
  }

  /**
   * Records a message from the node. Returns true if the node was unknown or not tracked, so that its state must be
   * written.
   */
  heard(nodeId: string): boolean {
    this.#noteSilence(nodeId)
    const before = this.#nodes.get(nodeId)
    this.#away.delete(nodeId)
    this.#nodes.delete(nodeId)
    this.#nodes.set(nodeId, { heardMs: this.#nowMs, doubtful: false, unknown: false, excused: false })
    return before === undefined || before.unknown
  }

  /**
   * Records an announced restart. The node counts as down only after `graceMs`, and not before a full detection period.
   */
  restarts(nodeId: string, graceMs: number): void {
    this.#nodes.delete(nodeId)
    this.#away.set(nodeId, this.#nowMs + Math.max(graceMs, this.#timings.downAfterMs))
  }

  /** Returns true if the node is restarting or has not sent its first heartbeat. */
  isAway(nodeId: string): boolean {
    return this.#away.has(nodeId)
  }

  /**
   * Records the first session of a node that was absent. Its heartbeat thread must still start and connect, which takes
   * seconds on an overloaded machine. So the first heartbeat has the longer timeout `massDownAfterMs`.
   */
  arrived(nodeId: string): void {
    this.#noteSilence(nodeId)
    this.#nodes.delete(nodeId)
    this.#away.set(nodeId, this.#nowMs + this.#timings.massDownAfterMs + this.allowanceMs)
  }

  /**
   * Starts a new detection period for a doubtful node: the leader is new, or the node's connection or manager was lost.
   *
   * @param isExcused the node is probably healthy and looks for a manager, so it gets `massDownAfterMs`
   */
  restartDetection(nodeId: string, isExcused = false): void {
    const { unknown = false, excused = false } = this.#nodes.get(nodeId) ?? {}
    this.#nodes.delete(nodeId)
    this.#nodes.set(nodeId, { heardMs: this.#nowMs, doubtful: true, unknown, excused: excused || isExcused })
  }

  /** The time without the leader's pauses, on the clock of `advance`. */
  get nowMs(): number {
    return this.#nowMs
  }

  /**
   * Does not count a time in which the node's manager was paused and could not forward heartbeats. Earlier silence
   * still counts, so that a manager with repeated pauses does not keep a failed node alive.
   */
  extendDeadline(nodeId: string, forMs: number): void {
    const node = this.#nodes.get(nodeId)
    if (node === undefined) return
    this.#nodes.delete(nodeId)
    this.#nodes.set(nodeId, { ...node, heardMs: Math.min(this.#nowMs, node.heardMs + forMs) })
  }

  /**
   * Returns true if the node had sent a message shortly before `atMs`.
   */
  heardBefore(nodeId: string, atMs: number): boolean {
    const node = this.#nodes.get(nodeId)
    return node !== undefined && atMs - node.heardMs <= this.#timings.unknownAfterMs
  }

  /**
   * Marks a node as doubtful after its connection was reset. The detection period neither restarts nor becomes shorter.
   */
  suspect(nodeId: string): void {
    const node = this.#nodes.get(nodeId)
    if (node !== undefined) node.doubtful = true
  }

  forget(nodeId: string): void {
    this.#delays.forget(nodeId)
    this.#downAtMs.delete(nodeId)
    this.#nodes.delete(nodeId)
    this.#away.delete(nodeId)
  }

  /**
   * Returns the nodes that have become unknown or down. Nodes that are down are no longer tracked.
   *
   * @param isManagerRestarting a doubtful node is then probably looking for another manager
   */
  verdicts(isManagerRestarting = false): LivenessVerdicts {
    const { downAfterMs, massDownAfterMs, unknownAfterMs } = this.#timings
    const silent: [string, Tracked, number][] = []
    for (const [nodeId, node] of this.#nodes) {
      const silenceMs = this.#nowMs - node.heardMs
      if (silenceMs < this.#silentFromMs) break
      const extraMs = this.#distanceMs(nodeId) + this.#delays.allowanceMs(nodeId, this.#nowMs)
      silent.push([nodeId, node, silenceMs - extraMs])
    }
    const mass = this.#nodes.size >= MASS_MINIMUM && silent.length * MASS_SHARE > this.#nodes.size
    // The nodes return one by one. The last ones stay excused, although they are no longer many.
    if (mass) for (const [, node, silenceMs] of silent) node.excused ||= silenceMs >= downAfterMs
    if (isManagerRestarting) for (const [, node] of silent) node.excused ||= node.doubtful
    const limitOf = ({ excused }: Tracked): number => (excused ? massDownAfterMs : downAfterMs)
    const down = silent.filter(([, node, silenceMs]) => silenceMs >= limitOf(node)).map(([nodeId]) => nodeId)
    for (const nodeId of down) this.#nodes.delete(nodeId)
    for (const [nodeId, untilMs] of this.#away) if (this.#nowMs >= untilMs) down.push(nodeId)
    for (const nodeId of down) {
      this.#away.delete(nodeId)
      this.#downAtMs.set(nodeId, this.#nowMs)
    }
    const unknown: string[] = []
    for (const [nodeId, node, silenceMs] of silent) {
      if (silenceMs >= limitOf(node) || silenceMs < unknownAfterMs || node.unknown) continue
      if (!node.doubtful && silenceMs < downAfterMs) continue
      node.unknown = true
      unknown.push(nodeId)
    }
    return { unknown, down }
  }
}
