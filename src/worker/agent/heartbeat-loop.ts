/**
 * Sends heartbeats over a separate connection. Runs on its own thread in production, and on the agent's thread in
 * tests.
 *
 * It reports problems but makes no decisions: a manager that does not answer for a second, has no leader, or does not
 * know the session. The agent chooses the next manager.
 */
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
  /** Time limit for the first answer. It includes opening the connection, which takes longer on a busy machine. */
  readonly timeoutMs: number
  readonly credentials: AgentCredentials | undefined
}

export interface HeartbeatReport {
  readonly sessionId: string
  /** `lost`: no answer for SILENCE_MS, or the stream failed. */
  readonly kind: 'healthy' | 'unhealthy' | 'lost'
  readonly reason: string
  /** See `RoundTrip`. Absent if the report does not come from an answer. */
  readonly roundTripMs?: number
}

/** After this time without an answer, the agent changes to another manager. */
const SILENCE_MS = 1_000
/** A distant manager gets this many round trips more: enough for TCP to send a lost packet again. */
const SILENCE_ROUND_TRIPS = 5
/** Interval between checks for an answer. It wakes an idle node rarely, and is still short compared with SILENCE_MS. */
const CHECK_MS = 250
/** If a check is later than this, this thread itself was delayed. */
const LATE_MS = 200
/** Without a new check of the conditions, the last one is repeated at this interval, so that the managers see its age. */
const HEALTH_REPEAT_MS = 6_000

export class HeartbeatLoop {
  readonly #clock: Clock
  readonly #programmedSequence: () => number
  readonly #report: (report: HeartbeatReport) => void
  readonly #connect: ConnectDispatcher
  readonly #roundTrip = new RoundTrip()
  /** When the unanswered heartbeats were sent, oldest first. Silence ends the stream before this grows long. */
  #sentMs: number[] = []
  /** The last answer that was reported for this target. */
  #reported: HeartbeatReport | undefined
  #client: DispatcherLink | undefined
  #timers: Timer[] = []
  #target: HeartbeatTarget | undefined
  #health: { readonly conditions: readonly NodeCondition[]; readonly checkedMs: number } | undefined
  #healthSentMs = -Infinity

  /** @param programmedSequence returns the sequence of the last assignments that the data plane has applied */
  constructor(
    clock: Clock,
    programmedSequence: () => number,
    report: (report: HeartbeatReport) => void,
    connect: ConnectDispatcher = connectDispatcher,
  ) {
    this.#clock = clock
    this.#connect = connect
    this.#programmedSequence = programmedSequence
    this.#report = report
  }

  /** Sends heartbeats for this session from now on. */
  follow(target: HeartbeatTarget): void {
    this.stop()
    this.#target = target
    this.#sentMs = []
    this.#healthSentMs = -Infinity
    this.#reported = undefined
    const client = this.#connect(target.address, target.credentials)
    this.#client = client
    const stream = client.heartbeat()
    let answeredMs = this.#clock.monotonicMs()
    let silenceMs = target.timeoutMs
    let { periodMs } = target
    let beats: Timer | undefined
    /** Sends a heartbeat at once, and then at the current interval. */
    const pace = (): void => {
      beats?.clear()
      this.#beat(stream, target)
      beats = this.#clock.every(periodMs, () => this.#beat(stream, target))
    }
    const current = (): boolean => this.#target === target
    const lost = (reason: string): void => {
      if (!current()) return
      this.stop()
      this.#report({ sessionId: target.sessionId, kind: 'lost', reason })
    }
    stream.on('data', (reply: HeartbeatReply) => {
      answeredMs = this.#clock.monotonicMs()
      const sentMs = current() ? this.#sentMs.shift() : undefined
      if (sentMs !== undefined) this.#roundTrip.add(answeredMs - sentMs)
      silenceMs = SILENCE_MS + SILENCE_ROUND_TRIPS * this.#roundTrip.ms
      if (current() && reply.periodMs > 0 && reply.periodMs !== periodMs) {
        periodMs = reply.periodMs
        pace()
      }
      if (current()) this.#reportAnswer(target, reply)
    })
    stream.on('error', (error: Error) => lost(messageOf(error)))
    stream.on('end', () => lost('the stream ended'))
    pace()
    let checkedMs = answeredMs
    this.#timers = [
      { clear: () => beats?.clear() },
      this.#clock.every(CHECK_MS, () => {
        const nowMs = this.#clock.monotonicMs()
        // Do not count time in which this thread itself did not run, for example on a suspended machine.
        if (nowMs - checkedMs > CHECK_MS + LATE_MS) answeredMs += nowMs - checkedMs
        checkedMs = nowMs
        if (nowMs - answeredMs > Math.max(silenceMs, 2 * periodMs))
          lost(`no answer for ${Math.round(nowMs - answeredMs)} ms`)
      }),
    ]
  }

  /** Each report wakes the main thread, so good news is not repeated. Bad news is: the agent then looks for a leader again. */
  #reportAnswer({ sessionId }: HeartbeatTarget, { healthy, reason }: HeartbeatReply): void {
    const roundTripMs = this.#roundTrip.ms
    if (healthy && this.#reported?.kind === 'healthy' && this.#reported.roundTripMs === roundTripMs) return
    this.#reported = { sessionId, kind: healthy ? 'healthy' : 'unhealthy', reason, roundTripMs }
    this.#report(this.#reported)
  }

  #beat(stream: ClientDuplexStream<HeartbeatRequest, HeartbeatReply>, target: HeartbeatTarget): void {
    this.#sentMs.push(this.#clock.monotonicMs())
    stream.write({
      sessionId: target.sessionId,
      programmedSequence: this.#programmedSequence(),
      health: this.#takeHealth(),
    })
  }

  /** Sends the result of a check with the next heartbeat. */
  setConditions(conditions: readonly NodeCondition[]): void {
    this.#health = { conditions, checkedMs: this.#clock.monotonicMs() }
    this.#healthSentMs = -Infinity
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
    this.#target = undefined
    for (const timer of this.#timers) timer.clear()
    this.#timers = []
    this.#client?.close()
    this.#client = undefined
  }
}
