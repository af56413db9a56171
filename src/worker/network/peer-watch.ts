/**
 * Detects nodes that do not respond on the data path, by probing each of them for as long as this node runs.
 *
 * The managers cannot do this. A node may reach them while a firewall or NAT blocks its VXLAN packets, and without a
 * leader they report nothing at all.
 */
import type { Clock, Timer } from '../../shared/base/clock.ts'

export interface WatchedPeer {
  readonly nodeId: string
  /** Address for `ask`. */
  readonly address: string
}

interface PeerState {
  readonly address: string
  responded: boolean
  /** Number of probes without a response since the last response. */
  misses: number
  /** Time of the next probe, in milliseconds of the monotonic clock. */
  dueMs: number
}

const ROUND_MS = 1_000
/** Limit for probes per round, that is per second. In large clusters, the other nodes follow in later rounds. */
const PROBES_PER_ROUND = 32
/** Pause between probes of a node while there is a leader, which reports dead nodes faster than this. */
const PERIOD_MS = 5_000
/** The period grows by this for each node, so that a node of a large cluster sends four probes per second. */
const PERIOD_PER_NODE_MS = 250
/** Time without a leader before all nodes are probed in every round. An election is shorter. */
const HURRY_AFTER_MS = 3_000
/** After this many failed probes in a row, a node counts as silent. */
const MAX_MISSES = 3
/** The same for a node that has never responded. One of the two nodes may still be setting up its tunnel. */
const MAX_FIRST_MISSES = 6

export class PeerWatch {
  readonly #clock: Clock
  readonly #ask: (address: string) => Promise<boolean>
  readonly #onChange: () => void
  #peers = new Map<string, PeerState>()
  #silent: ReadonlySet<string> = new Set()
  /** From this time on, all nodes are probed in every round. Infinity while there is a leader. */
  #hurryFromMs = Infinity
  #timer: Timer | undefined
  #roundMs = 0
  #asking = false
  #closed = false

  /**
   * @param ask resolves to whether the node responded, within about a second
   * @param onChange called when `silent` has changed
   */
  constructor(clock: Clock, ask: (address: string) => Promise<boolean>, onChange: () => void) {
    this.#clock = clock
    this.#ask = ask
    this.#onChange = onChange
  }

  /** Ids of the nodes that do not respond. */
  get silent(): ReadonlySet<string> {
    return this.#silent
  }

  /** Returns whether a node has responded at its current address since this process started. */
  hasResponded(nodeId: string): boolean {
    return this.#peers.get(nodeId)?.responded === true
  }

  /** Sets the nodes to probe. */
  follow(peers: readonly WatchedPeer[]): void {
    const nowMs = this.#clock.monotonicMs()
    const known = this.#peers
    this.#peers = new Map(
      peers.map(({ nodeId, address }) => {
        const peerState = known.get(nodeId)
        return [
          nodeId,
          peerState?.address === address ? peerState : { address, responded: false, misses: 0, dueMs: nowMs },
        ]
      }),
    )
    this.#silent = new Set([...this.#silent].filter((nodeId) => this.#peers.get(nodeId) === known.get(nodeId)))
    this.#scheduleRound()
  }

  /** Sets whether the managers of this node have a leader. */
  setHasLeader(hasLeader: boolean): void {
    if (hasLeader === (this.#hurryFromMs === Infinity)) return
    this.#hurryFromMs = hasLeader ? Infinity : this.#clock.monotonicMs() + HURRY_AFTER_MS
    for (const peerState of this.#peers.values()) peerState.dueMs = Math.min(peerState.dueMs, this.#hurryFromMs)
    this.#scheduleRound()
  }

  close(): void {
    this.#closed = true
    this.#timer?.clear()
  }

  #scheduleRound(): void {
    if (this.#closed || this.#asking) return
    this.#timer?.clear()
    const dueMs = Math.min(...[...this.#peers.values()].map((peerState) => peerState.dueMs))
    if (dueMs === Infinity) return
    const delayMs = Math.max(dueMs, this.#roundMs + ROUND_MS) - this.#clock.monotonicMs()
    this.#timer = this.#clock.after(Math.max(0, delayMs), () => void this.#round())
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

  #recordProbe(peerState: PeerState, responded: boolean): void {
    const nowMs = this.#clock.monotonicMs()
    peerState.responded ||= responded
    peerState.misses = responded ? 0 : peerState.misses + 1
    const periodMs = Math.max(PERIOD_MS, this.#peers.size * PERIOD_PER_NODE_MS)
    // A node in doubt is probed before all others. A silent one is probed often, so that it is used again soon.
    if (responded) peerState.dueMs = Math.max(nowMs, Math.min(nowMs + periodMs, this.#hurryFromMs))
    else peerState.dueMs = isSilent(peerState) ? nowMs : 0
  }

  #updateSilent(): void {
    const silent = new Set([...this.#peers].filter(([, peerState]) => isSilent(peerState)).map(([nodeId]) => nodeId))
    if (silent.size === this.#silent.size && [...silent].every((nodeId) => this.#silent.has(nodeId))) return
    this.#silent = silent
    this.#onChange()
  }
}

const isSilent = ({ responded, misses }: PeerState): boolean => misses >= (responded ? MAX_MISSES : MAX_FIRST_MISSES)
