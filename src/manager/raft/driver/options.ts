/** Components, options and limits of the driver. */
import type { Clock } from '../../../shared/base/clock.ts'
import type { Logger } from '../../../shared/base/logger.ts'
import type { Random } from '../../../shared/base/random.ts'
import type { RaftEvents, RaftSettings, RaftTimings, RaftTuning } from '../contract.ts'
import { DEFAULT_SEGMENT_BYTES, type Disk } from '../log/index.ts'
import type { Transport } from '../transport/contract.ts'
import type { Applier } from './applier.ts'

export interface DriverComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly disk: Disk
  readonly transport: Transport
  readonly applier: Applier
  readonly events: RaftEvents
  /** Runs `action` after the current events are handled. Inputs that arrive until then share one round. */
  readonly defer: (action: () => void) => void
}

export type DriverSettings = Pick<RaftSettings, 'self' | 'start' | 'keys' | 'timings' | 'tuning'> & {
  readonly segmentBytes?: number
}

/** The core of a single member needs no ticks, but the deadlines of requests must still be checked. */
export const LONGEST_SLEEP_MS = 1_000
/**
 * How long a new commit index waits for entries with which it can be sent. Short enough for followers not to notice,
 * and longer than the pause between the proposals of a busy client.
 */
export const ANNOUNCE_COMMIT_MS = 5
/**
 * Heartbeats are most of an idle manager's work. Three in each election timeout are enough: TCP repeats lost ones, and
 * a follower that misses them alone loses its pre-vote.
 */
const DEFAULT_TIMINGS: RaftTimings = { tickMs: 50, heartbeatMs: 200, electionMs: 600 }
const DEFAULT_TUNING: RaftTuning = { snapshotEntries: 10_000, snapshotBytes: 64 << 20, keptEntries: 500 }

export interface ResolvedSettings extends DriverSettings {
  readonly timings: RaftTimings
  readonly tuning: RaftTuning
  readonly segmentBytes: number
}

export function resolveSettings(settings: DriverSettings): ResolvedSettings {
  return {
    ...settings,
    timings: { ...DEFAULT_TIMINGS, ...settings.timings },
    tuning: { ...DEFAULT_TUNING, ...settings.tuning },
    segmentBytes: settings.segmentBytes ?? DEFAULT_SEGMENT_BYTES,
  }
}

/** Limit for one proposal. A transaction of the store has at most 1 MiB, a config 1,024,000 bytes. */
export const MAX_PROPOSAL_BYTES = 8 << 20
/** Limits for proposals that are queued or wait for a majority. Further ones are refused, so that callers slow down. */
export const MAX_PENDING_BYTES = 64 << 20
export const MAX_PENDING_PROPOSALS = 16_384
/** Timeout for a proposal. Without a majority, check-quorum deposes the leader much earlier. */
export const PROPOSAL_TIMEOUT_MS = 10_000
export const READ_TIMEOUT_MS = 5_000
export const MEMBERSHIP_TIMEOUT_MS = 10_000
export const CATCH_UP_TIMEOUT_MS = 30_000
/** A learner with at most this many entries missing counts as caught up: the missing ones are being sent. */
export const CAUGHT_UP_ENTRIES = 64
/**
 * Limits for one delivery to the state machine and for all deliveries not yet applied. Applying 2 MiB takes 0.1 to 0.2
 * s, and blocks its thread meanwhile.
 */
export const MAX_DELIVERY_BYTES = 1 << 20
export const MAX_UNAPPLIED_BYTES = 2 << 20
/** Limit for the entries of one append message. See also the transport's frame limit. */
export const MAX_MESSAGE_BYTES = 1 << 20
export const MAX_INFLIGHT_APPENDS = 256

/** etcd's advice: an election timeout of at least ten round trips. */
const ELECTION_ROUND_TRIPS = 10
const MAX_MEASURED_ELECTION_MS = 5_000

/**
 * Returns the election timeout: the configured one, or a longer one if a member is far away. Safety never depends on
 * it.
 */
export function electionTicks({ electionMs, tickMs }: RaftTimings, roundTripMs: number): number {
  const measuredMs = Math.min(MAX_MEASURED_ELECTION_MS, ELECTION_ROUND_TRIPS * roundTripMs)
  return Math.max(2, Math.round(Math.max(electionMs, measuredMs) / tickMs))
}
