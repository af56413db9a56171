/** Computes the heartbeat period and the timeouts of the failure detection. Pure. */

export interface HeartbeatTimings {
  readonly heartbeatMs: number
  /**
   * The period while a session is new or its manager has a problem. It is shorter than `heartbeatMs` for a single node.
   */
  readonly urgentHeartbeatMs: number
  /**
   * Interval of the failure detection while a node is late, and so the precision of the limits below. The limits for
   * relays are multiples of it.
   */
  readonly tickMs: number
  /** Time without a heartbeat after which a node is down. */
  readonly downAfterMs: number
  /**
   * The same limit after an election, for a node that loses its connection while a manager restarts, or
   * if more than a third of at least three nodes are silent.
   */
  readonly massDownAfterMs: number
  /**
   * Time without a heartbeat after which a node becomes UNKNOWN. Applies if its connection broke or it has sent nothing
   * to this leader yet.
   */
  readonly unknownAfterMs: number
}

/** Used if the user has not configured a period. */
export const DEFAULT_HEARTBEAT_MS = 500
/** A node is down after this many periods without a heartbeat, as in swarm. */
export const DOWN_PERIODS = 3
/** Minimum for any period: on a machine under load, heartbeats may be more than a second late. */
const DOWN_AFTER_MS = 3_000
const MASS_DOWN_PERIODS = 5
const MASS_DOWN_AFTER_MS = 15_000
const UNKNOWN_PERIODS = 2
const UNKNOWN_AFTER_MS = 1_000

/**
 * Limit for all agents together. Each heartbeat costs the managers about 0.1 ms. With more nodes, the period becomes
 * longer.
 */
const HEARTBEATS_PER_SECOND = 500
/** The longest period, regardless of the number of nodes. The same as swarm's period. */
const SLOWEST_PACE_MS = 5_000

export const TICK_MS = 100
const ALONE_TICK_MS = SLOWEST_PACE_MS / 2

export interface ClusterPace {
  /** `--dispatcher-heartbeat` in the cluster's spec; 0 if not set. */
  readonly periodNs: number
  readonly nodes: number
  /**
   * This manager runs on the only node. Its tasks have nowhere to fail over to, so fast detection would only cost CPU.
   */
  readonly isAlone?: boolean
}

/**
 * Returns the timings for the cluster's period, or for a longer one if there are many nodes or only one. Values in
 * `fixed` are used unchanged.
 */
export function heartbeatTimings(
  { periodNs, nodes, isAlone = false }: ClusterPace,
  fixed: Partial<HeartbeatTimings>,
): HeartbeatTimings {
  const pacedMs = fixed.heartbeatMs ?? Math.max(periodNs > 0 ? periodNs / 1e6 : DEFAULT_HEARTBEAT_MS, paceOf(nodes))
  const isSlow = isAlone && fixed.heartbeatMs === undefined
  const heartbeatMs = Math.max(pacedMs, isSlow ? SLOWEST_PACE_MS : 0)
  return {
    heartbeatMs,
    urgentHeartbeatMs: fixed.urgentHeartbeatMs ?? pacedMs,
    tickMs: fixed.tickMs ?? (isSlow ? ALONE_TICK_MS : TICK_MS),
    downAfterMs: fixed.downAfterMs ?? Math.max(DOWN_AFTER_MS, DOWN_PERIODS * heartbeatMs),
    massDownAfterMs: fixed.massDownAfterMs ?? Math.max(MASS_DOWN_AFTER_MS, MASS_DOWN_PERIODS * heartbeatMs),
    unknownAfterMs: fixed.unknownAfterMs ?? Math.max(UNKNOWN_AFTER_MS, UNKNOWN_PERIODS * heartbeatMs),
  }
}

/**
 * Returns the shortest period for a number of nodes. It changes in steps, so that one more node rarely changes the
 * period of all others.
 */
function paceOf(nodes: number): number {
  let periodMs = DEFAULT_HEARTBEAT_MS
  while (periodMs < SLOWEST_PACE_MS && nodes * 1_000 > periodMs * HEARTBEATS_PER_SECOND) periodMs *= 2
  return Math.min(periodMs, SLOWEST_PACE_MS)
}

/**
 * After an outage, a distant node needs a handshake of several round trips, and each lost packet costs TCP's backoff.
 * With 110 ms, this gives 4.4 s.
 */
const EXTRA_ROUND_TRIPS = 40
/** A node reports its own round trip, so the time that it gains is limited. */
const MAX_EXTRA_MS = 12_000

/** Returns the time that is added to all limits of a node. It is 0 in a LAN. */
export function distanceAllowanceMs(roundTripMs: number): number {
  return Math.min(MAX_EXTRA_MS, EXTRA_ROUND_TRIPS * Math.max(0, roundTripMs))
}
