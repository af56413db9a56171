/**
 * Detects nodes that no longer answer on the data path while the managers have no leader.
 *
 * Normally, the managers remove the tasks of a dead node from all load balancers. Without a leader, for example because
 * most managers lost power, tasks on those machines would stay in them. So each node then probes the nodes to which it
 * sends connections.
 *
 * Only a node that has answered once can become silent. A node whose firewall drops the probes never answers, and is
 * left to the managers. When there is a leader again, the managers decide. Nodes that are still silent stay so for a
 * while, because a new leader needs time to detect dead nodes.
 */
import type { Clock, Timer } from '../../base/clock.ts'

export interface WatchedPeer {
  readonly nodeId: string
  /** Address for `ask`. */
  readonly address: string
}

interface PeerState {
  readonly address: string
  answered: boolean
  /** Number of probes without an answer since the last answer. */
  misses: number
  /** Time of the next probe, in milliseconds of the monotonic clock. Infinity: none. */
  dueMs: number
}

/** Time without a leader before probing starts. An election is shorter. */
const PROBE_AFTER_MS = 3_000
const ROUND_MS = 1_000
/** Limit for probes per round, that is per second. In large clusters, the other nodes follow in later rounds. */
const PROBES_PER_ROUND = 32
/** After this many unanswered probes in a row, a node counts as silent. */
const MAX_MISSES = 3
/** Longest pause between probes of a node that never answered. */
const MAX_PAUSE_MS = 30_000
/** After this time, a new leader has reported all dead nodes. */
const HANDOVER_MS = 60_000

export class PeerWatch {
  readonly #clock: Clock
  readonly #ask: (address: string) => Promise<boolean>
  readonly #onChange: () => void
  #peers = new Map<string, PeerState>()
  #silent: ReadonlySet<string> = new Set()
  #hasLeader = true
  #leaderChangedAtMs = 0
  #timer: Timer | undefined
  #roundMs = 0
  #asking = false
  #closed = false

  /**
   * @param ask resolves to whether the node answered, within about a second
   * @param onChange called when `silent` has changed
   */
  constructor(clock: Clock, ask: (address: string) => Promise<boolean>, onChange: () => void) {
    this.#clock = clock
    this.#ask = ask
    this.#onChange = onChange
  }

  /** Ids of the nodes that answered once and no longer do. */
  get silent(): ReadonlySet<string> {
    return this.#silent
  }

  /** Sets all nodes to which this node sends connections. */
  follow(peers: readonly WatchedPeer[]): void {
    const nowMs = this.#clock.monotonicMs()
    const known = this.#peers
    this.#peers = new Map(
      peers.map(({ nodeId, address }) => {
        const peerState = known.get(nodeId)
        return [
          nodeId,
          peerState?.address === address ? peerState : { address, answered: false, misses: 0, dueMs: nowMs },
        ]
      }),
    )
    this.#scheduleRound()
  }

  /** Sets whether the managers of this node have a leader. */
  setHasLeader(hasLeader: boolean): void {
    if (hasLeader === this.#hasLeader) return
    this.#hasLeader = hasLeader
    const nowMs = this.#clock.monotonicMs()
    this.#leaderChangedAtMs = nowMs
    for (const [nodeId, peerState] of this.#peers) {
      if (!peerState.answered || this.#silent.has(nodeId)) continue
      peerState.misses = 0
      peerState.dueMs = hasLeader ? Infinity : nowMs + PROBE_AFTER_MS
    }
    this.#timer?.clear()
    this.#timer = undefined
    this.#scheduleRound()
  }

  close(): void {
    this.#closed = true
    this.#timer?.clear()
  }

  #scheduleRound(): void {
    if (this.#closed || this.#asking || this.#timer !== undefined) return
    const dueMs = Math.min(...[...this.#peers.values()].map((peerState) => peerState.dueMs))
    if (dueMs === Infinity) return
    this.#timer = this.#clock.after(
      Math.max(0, Math.max(dueMs, this.#roundMs + ROUND_MS) - this.#clock.monotonicMs()),
      () => {
        this.#timer = undefined
        void this.#round()
      },
    )
  }

  async #round(): Promise<void> {
    const nowMs = this.#clock.monotonicMs()
    this.#roundMs = nowMs
    const due = [...this.#peers.values()]
      .filter((peerState) => peerState.dueMs <= nowMs)
      .sort((left, right) => left.dueMs - right.dueMs)
    this.#asking = true
    await Promise.all(
      due
        .slice(0, PROBES_PER_ROUND)
        .map(async (peerState) => this.#recordProbe(peerState, await this.#ask(peerState.address))),
    )
    this.#asking = false
    if (this.#closed) return
    this.#updateSilent()
    this.#scheduleRound()
  }

  #recordProbe(peerState: PeerState, answered: boolean): void {
    const nowMs = this.#clock.monotonicMs()
    if (answered) {
      peerState.answered = true
      peerState.misses = 0
      peerState.dueMs = this.#hasLeader ? Infinity : nowMs
    } else if (!peerState.answered) {
      peerState.dueMs = nowMs + Math.min(MAX_PAUSE_MS, ROUND_MS * 2 ** peerState.misses)
      peerState.misses += 1
    } else if (this.#hasLeader && (!isSilent(peerState) || nowMs - this.#leaderChangedAtMs > HANDOVER_MS)) {
      peerState.misses = 0
      peerState.dueMs = Infinity
    } else {
      peerState.misses += 1
      // Probe this node before all others.
      peerState.dueMs = 0
    }
  }

  #updateSilent(): void {
    const silent = new Set([...this.#peers].filter(([, peerState]) => isSilent(peerState)).map(([nodeId]) => nodeId))
    if (silent.size === this.#silent.size && [...silent].every((nodeId) => this.#silent.has(nodeId))) return
    this.#silent = silent
    this.#onChange()
  }
}

const isSilent = ({ answered, misses }: PeerState): boolean => answered && misses >= MAX_MISSES
