/**
 * Sends heartbeats over a separate connection. Runs on its own thread in production, and on the agent's thread in
 * tests.
 *
 * It reports problems but makes no decisions: a manager that does not respond for a second, has no leader, or does not
 * know the session. The agent chooses the next manager.
 */
import { isDeepStrictEqual } from 'node:util'
import type { ClientDuplexStream } from '@grpc/grpc-js'
import type { HeartbeatReply, HeartbeatRequest, HealthReport } from '../../../proto/gen/dispatcher.ts'
import type { NodeCondition } from '../../../proto/gen/objects.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { connectDispatcher, type ConnectDispatcher, type DispatcherLink, type AgentCredentials } from './connection.ts'
import { RoundTrip } from './round-trip.ts'

export interface HeartbeatTarget {
  readonly address: string
  readonly sessionId: string
  readonly periodMs: number
  /** Timeout for the first response. It includes opening the connection, which takes longer on a busy machine. */
  readonly timeoutMs: number
  readonly credentials: AgentCredentials | undefined
}

export interface HeartbeatReport {
  readonly sessionId: string
  /** `lost`: no response for SILENCE_MS, or the stream failed. */
  readonly kind: 'healthy' | 'unhealthy' | 'lost'
  readonly reason: string
  /** See `RoundTrip`. Absent if the report does not come from a response. */
  readonly roundTripMs?: number
  /** The leader's allowance for overload, rounded down. Absent if the report does not come from a response. */
  readonly allowanceMs?: number
}

interface Session {
  readonly sessionId: string
  readonly stream: ClientDuplexStream<HeartbeatRequest, HeartbeatReply>
  periodMs: number
  timeoutMs: number
  /** When the last response arrived, on the monotonic clock. Pauses of this thread move it forward. */
  respondedMs: number
}

/** After this time without a response, the agent changes to another manager. */
const SILENCE_MS = 1_000
/** A distant manager gets this many round trips more: enough for TCP to send a lost packet again. */
const SILENCE_ROUND_TRIPS = 5
/** The agent uses this part of the leader's allowance for overload. The rest is left for finding another manager. */
const ALLOWANCE_SHARE = 0.5
/** The allowance changes with each response, so it is reported in steps of this size. */
const ALLOWANCE_STEP_MS = 4_000
/** Interval between checks for a response. It is short compared with SILENCE_MS. */
const CHECK_MS = 250
/** If a check is later than this, this thread itself was delayed. */
const LATE_MS = 200
/**
 * Without a new check of the conditions, the last one is repeated at this interval, so that the managers see its age.
 */
const HEALTH_REPEAT_MS = 6_000

export class HeartbeatLoop {
  readonly #clock: Clock
  readonly #programmedSequence: () => number
  readonly #report: (report: HeartbeatReport) => void
  readonly #connect: ConnectDispatcher
  readonly #roundTrip = new RoundTrip()
  /** When the unanswered heartbeats were sent, oldest first. Silence ends the stream before this grows long. */
  #sentMs: number[] = []
  /** The last response that was reported for this target. */
  #reported: HeartbeatReport | undefined
  #client: DispatcherLink | undefined
  #session: Session | undefined
  #beats: Timer | undefined
  /** Runs only while a heartbeat is unanswered, so it does not wake an idle node. */
  #checks: Timer | undefined
  #health: { readonly conditions: readonly NodeCondition[]; readonly checkedMs: number } | undefined
  #healthSentMs = -Infinity

  /** @param programmedSequence returns the sequence of the last assignments that the data plane has applied */
  constructor(
    clock: Clock,
    programmedSequence: () => number,
    report: (report: HeartbeatReport) => void,
    connect = connectDispatcher,
  ) {
    this.#clock = clock
    this.#connect = connect
    this.#programmedSequence = programmedSequence
    this.#report = report
  }

  /** Sends heartbeats for this session from now on. */
  follow(target: HeartbeatTarget): void {
    this.stop()
    this.#sentMs = []
    this.#healthSentMs = -Infinity
    this.#reported = undefined
    this.#client = this.#connect(target.address, target.credentials)
    const stream = this.#client.heartbeat()
    const { sessionId, periodMs, timeoutMs } = target
    const session = { sessionId, stream, periodMs, timeoutMs, respondedMs: this.#clock.monotonicMs() }
    this.#session = session
    stream.on('data', (reply: HeartbeatReply) => this.#receive(session, reply))
    stream.on('error', (error: Error) => this.#lose(session, messageOf(error)))
    stream.on('end', () => this.#lose(session, 'the stream ended'))
    this.#startBeats(session)
  }

  /** Sends a heartbeat immediately, and then at the session's interval. */
  #startBeats(session: Session): void {
    this.#beats?.clear()
    this.#beats = this.#clock.every(session.periodMs, () => this.#beat(session))
    this.#beat(session)
  }

  #receive(session: Session, reply: HeartbeatReply): void {
    if (session !== this.#session) return
    session.respondedMs = this.#clock.monotonicMs()
    const sentMs = this.#sentMs.shift()
    if (sentMs !== undefined) this.#roundTrip.add(session.respondedMs - sentMs)
    if (this.#sentMs.length === 0) this.#stopChecks()
    session.timeoutMs =
      SILENCE_MS + SILENCE_ROUND_TRIPS * this.#roundTrip.ms + ALLOWANCE_SHARE * (reply.allowanceMs ?? 0)
    if (reply.periodMs > 0 && reply.periodMs !== session.periodMs) {
      session.periodMs = reply.periodMs
      this.#startBeats(session)
    }
    this.#reportResponse(session, reply)
  }

  /**
   * Watches for a timeout. Time in which this thread did not run, for example on a suspended machine, does not count.
   */
  #startChecks(session: Session): Timer {
    let checkedMs = this.#clock.monotonicMs()
    session.respondedMs = Math.max(session.respondedMs, checkedMs - session.periodMs)
    return this.#clock.every(CHECK_MS, () => {
      const nowMs = this.#clock.monotonicMs()
      if (nowMs - checkedMs > CHECK_MS + LATE_MS) session.respondedMs += nowMs - checkedMs
      checkedMs = nowMs
      const silenceMs = nowMs - session.respondedMs
      if (silenceMs > Math.max(session.timeoutMs, 2 * session.periodMs))
        this.#lose(session, `no response for ${Math.round(silenceMs)} ms`)
    })
  }

  #stopChecks(): void {
    this.#checks?.clear()
    this.#checks = undefined
  }

  #lose(session: Session, reason: string): void {
    if (session !== this.#session) return
    this.stop()
    this.#report({ sessionId: session.sessionId, kind: 'lost', reason })
  }

  /**
   * Each report wakes the main thread, so good news is not repeated. Bad news is: the agent then looks for a leader
   * again.
   */
  #reportResponse({ sessionId }: Session, { healthy, reason, allowanceMs = 0 }: HeartbeatReply): void {
    const report: HeartbeatReport = {
      sessionId,
      kind: healthy ? 'healthy' : 'unhealthy',
      reason,
      roundTripMs: this.#roundTrip.ms,
      allowanceMs: allowanceMs - (allowanceMs % ALLOWANCE_STEP_MS),
    }
    if (healthy && isDeepStrictEqual(report, this.#reported)) return
    this.#reported = report
    this.#report(report)
  }

  #beat(session: Session): void {
    this.#checks ??= this.#startChecks(session)
    this.#sentMs.push(this.#clock.monotonicMs())
    session.stream.write({
      sessionId: session.sessionId,
      programmedSequence: this.#programmedSequence(),
      health: this.#takeHealth(),
    })
  }

  /** Sends the result of a check with the next heartbeat, or immediately if it has changed. */
  setConditions(conditions: readonly NodeCondition[]): void {
    const hasChanged = !isDeepStrictEqual(conditions, this.#health?.conditions)
    this.#health = { conditions, checkedMs: this.#clock.monotonicMs() }
    this.#healthSentMs = -Infinity
    if (hasChanged && this.#session !== undefined) this.#beat(this.#session)
  }

  /** Returns undefined unless a report is due. */
  #takeHealth(): HealthReport | undefined {
    const nowMs = this.#clock.monotonicMs()
    if (this.#health === undefined || nowMs - this.#healthSentMs < HEALTH_REPEAT_MS) return undefined
    this.#healthSentMs = nowMs
    const { conditions, checkedMs } = this.#health
    return { conditions, ageMs: Math.round(nowMs - checkedMs), wallMs: Math.round(this.#clock.wallMs()) }
  }

  stop(): void {
    this.#session = undefined
    this.#beats?.clear()
    this.#stopChecks()
    this.#client?.close()
    this.#client = undefined
  }
}
