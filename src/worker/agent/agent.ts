/**
 * Keeps this node in a session with a manager at all times.
 *
 * The agent changes to another manager if the current one:
 * - does not respond for a second, or longer while the cluster is overloaded;
 * - ends the session or does not know it;
 * - sends older assignments than were already seen;
 * - has no leader while another manager has one.
 *
 * Meanwhile the node's containers keep running, and status reports wait in the reporter.
 */
import type {
  AgentHello,
  Assignments,
  DispatcherFrame,
  ManagerAddress,
  Welcome,
  HeartbeatReply,
} from '../../../proto/gen/dispatcher.ts'
import type { Node, NodeDescription, NodeCondition } from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { endsWithin, sleep, type Clock, type Timer } from '../../shared/base/clock.ts'
import { DelayAllowance } from '../../shared/base/delay-allowance.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../shared/base/feature-level.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import type { FrameFromManager, FrameToManager, ReplyToManager } from '../features/contract.ts'
import type { ConnectDispatcher, CredentialsProvider, AgentCredentials } from './connection.ts'
import type { Heartbeats } from './heartbeats.ts'
import { ManagerPicker } from './managers.ts'
import type { StatusReporter } from './reporter.ts'
import { ManagerSession } from './session.ts'

export interface AgentComponents {
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  readonly connect: ConnectDispatcher
  readonly credentials: CredentialsProvider
  readonly heartbeats: Heartbeats
  readonly reporter: StatusReporter
}

/** The worker's functions that the agent calls. */
export interface AgentWorker {
  describe(): Promise<NodeDescription>
  seenStoreIndex(): number
  sessionStarted(welcome: Welcome): void
  /**
   * Handles assignments. Returns false if the frame cannot be accepted. The agent then opens a new session with another
   * manager.
   */
  assigned(frame: Assignments): Promise<boolean>
  nodeChanged(node: Node): void
  managersChanged(managers: readonly ManagerAddress[]): void
  /** Receives the frames that the agent does not handle itself. */
  received(frame: FrameFromManager, reply: ReplyToManager): void
  /** Reports whether the managers have a leader, as far as this node can see. The same value may be reported again. */
  leaderChanged(hasLeader: boolean): void
  /** Called when `roundTripMs` has changed. */
  roundTripChanged?(): void
  /** Called when the session has ended. Its subscriptions end too. */
  sessionEnded(): void
  /** Reports a refusal by a manager or a connection error. `lastedMs`: time since the welcome. */
  sessionFailed(error: Error, lastedMs: number): void
}

/** Pause while no manager is known. Another part of the daemon must first provide one. */
const NO_MANAGER_PAUSE_MS = 1_000
/**
 * Timeout for the response to the first heartbeat. It doubles after each session without a response. If all nodes of an
 * overloaded cluster reconnected too early, no session would last.
 */
const HEARTBEAT_TIMEOUT: BackoffSchedule = { firstMs: 3_000, maxMs: 24_000 }
/** Timeout for the managers to store that this node restarts. */
const RESTART_NOTICE_MS = 2_000
/** A shorter time without a leader or a session is a normal change of the manager, and is not shown to the user. */
const BRIEF_TROUBLE_MS = 5_000
/** Timeout for asking a manager whether it knows a leader. */
const PROBE_MS = 1_000
/** A new connection needs this many round trips until its first response: for TCP, TLS, HTTP/2 and the call. */
const CONNECT_ROUND_TRIPS = 4
/** A new connection gets this part of the leader's allowance, which must also last for a second attempt. */
const CONNECT_ALLOWANCE_SHARE = 0.25

export class Agent {
  readonly #components: AgentComponents
  readonly #worker: AgentWorker
  readonly #picker: ManagerPicker
  /** As the leader has last reported it. */
  readonly #allowance = new DelayAllowance()
  readonly #stopped = new AbortController()
  #session: ManagerSession | undefined
  #loop: Promise<void> | undefined
  #probing = false
  #hasHadSession = false
  #roundTripMs = 0
  /** Number of calls of `reconnect`. */
  #reconnects = 0
  /** Number of successive sessions that ended before a heartbeat got a response. */
  #silentSessions = 0
  #programmedSequence = 0
  /** Shortest pause before the next session. */
  #sessionDelayMs = 0
  /** Sends frames over the session to show that this node is alive, until the first heartbeat gets a response. */
  #keepAliveTimer: Timer | undefined
  #frames: Promise<void> = Promise.resolve()
  /** Set while this node's heartbeats do not reach the leader. */
  #trouble: { readonly text: string; readonly sinceMs: number } | undefined

  constructor(components: AgentComponents, worker: AgentWorker, managers: readonly ManagerAddress[]) {
    this.#components = components
    this.#worker = worker
    this.#picker = new ManagerPicker(components.random, managers)
    components.heartbeats.onReport(({ sessionId, kind, reason, roundTripMs = this.#roundTripMs, allowanceMs = 0 }) => {
      this.#allowance.raise(allowanceMs, components.clock.monotonicMs())
      const hasChanged = roundTripMs !== this.#roundTripMs
      this.#roundTripMs = roundTripMs
      if (hasChanged) {
        components.logger.info({ roundTripMs }, 'timeouts follow a new round trip to the manager')
        worker.roundTripChanged?.()
      }
      this.#heartbeat(sessionId, kind, reason)
    })
  }

  start(): void {
    this.#loop ??= this.#run()
  }

  /**
   * Tells the managers that the process exits and will be back within `graceMs`. Resolves when they have stored this,
   * or after a timeout. Call `stop` afterwards.
   */
  async announceRestart(graceMs: number): Promise<void> {
    const session = this.#session
    if (session === undefined || session.sessionId === '') return
    this.#stopped.abort(new Error('the agent is stopping'))
    session.send({ $case: 'restartNotice', value: { graceMs } })
    await endsWithin(this.#components.clock, RESTART_NOTICE_MS, this.#loop)
  }

  async stop(): Promise<void> {
    this.#stopped.abort(new Error('the agent is stopping'))
    this.#session?.end('the agent is stopping')
    await this.#loop
    await this.#frames
    await this.#components.heartbeats.stop()
  }

  /** The manager of the current session. Undefined without a session. */
  get manager(): ManagerAddress | undefined {
    return this.#session?.sessionId ? this.#session.manager : undefined
  }

  /** The round trip to the manager; 0 in a LAN. */
  get roundTripMs(): number {
    return this.#roundTripMs
  }

  /** Why this node's heartbeats have not reached the leader for some seconds. '' if they reach it. */
  get trouble(): string {
    const { text = '', sinceMs = 0 } = this.#trouble ?? {}
    return this.#components.clock.monotonicMs() - sinceMs < BRIEF_TROUBLE_MS ? '' : text
  }

  #noteTrouble(text: string): void {
    this.#trouble = { text, sinceMs: this.#trouble?.sinceMs ?? this.#components.clock.monotonicMs() }
  }

  /** Sets the managers to choose from when the next session is opened. */
  setManagers(managers: readonly ManagerAddress[]): void {
    this.#picker.replace(managers)
  }

  /** Reports that the data plane has the state of this assignment frame. */
  programmed(sequence: number): void {
    this.#programmedSequence = sequence
    this.#components.heartbeats.setProgrammed(sequence)
    this.#session?.send({ $case: 'programmed', value: { assignmentSequence: sequence } })
  }

  /** Sends the node's changed description. */
  described(description: NodeDescription): void {
    this.#session?.send({ $case: 'description', value: description })
  }

  reportConditions(conditions: readonly NodeCondition[]): void {
    this.#components.heartbeats.setConditions(conditions)
  }

  /** Drops the frame if there is no session. */
  send(frame: FrameToManager): void {
    this.#session?.send(frame)
  }

  /** Delays the next session by this time. The current one continues. */
  delayNextSession(forMs: number): void {
    this.#sessionDelayMs = forMs
  }

  /** Ends the session. The next one is with another manager if there is one. */
  reconnect(reason: string): void {
    this.#reconnects += 1
    this.#session?.end(reason)
  }

  async #run(): Promise<void> {
    const signal = this.#stopped.signal
    while (!signal.aborted) {
      const next = this.#picker.next()
      const sessionDelayMs = this.#sessionDelayMs
      this.#sessionDelayMs = 0
      try {
        await sleep(this.#components.clock, Math.max(sessionDelayMs, next?.pauseMs ?? NO_MANAGER_PAUSE_MS), signal)
        if (next === undefined) continue
        this.#components.heartbeats.prepare()
        await this.#runSession(next.manager)
      } catch (error) {
        // `stop` also aborts a pause. This is not an error.
        if (error !== signal.reason)
          this.#components.logger.warn({ error: messageOf(error) }, 'session could not be opened')
      }
    }
  }

  /** The time that a new connection needs because of distance and overload. It is 0 in a calm LAN. */
  get #extraConnectMs(): number {
    const allowanceMs = this.#allowance.get(this.#components.clock.monotonicMs())
    return CONNECT_ROUND_TRIPS * this.#roundTripMs + CONNECT_ALLOWANCE_SHARE * allowanceMs
  }

  /** Opens one session and returns when it has ended. */
  async #runSession(manager: ManagerAddress): Promise<void> {
    const { clock, connect, credentials, logger } = this.#components
    const reconnects = this.#reconnects
    const description = await this.#worker.describe()
    // After a `reconnect` in the meantime, the description may be out of date.
    if (this.#stopped.signal.aborted || reconnects !== this.#reconnects) return
    const hello: AgentHello = {
      description,
      seenStoreIndex: this.#worker.seenStoreIndex(),
      featureLevel: FEATURE_LEVEL,
      isFirst: !this.#hasHadSession,
    }
    const timeoutMs = this.#picker.timeoutMs + this.#extraConnectMs
    let welcomedMs = clock.monotonicMs()
    await new Promise<void>((resolve) => {
      const session: ManagerSession = new ManagerSession(
        clock,
        { connect, manager, credentials: credentials.current(), timeoutMs },
        hello,
        {
          onWelcome: (welcome) => {
            welcomedMs = clock.monotonicMs()
            this.#welcomed(session, welcome)
          },
          onFrame: (frame) => this.#frame(session, frame),
          onEnd: (reason, error) => {
            logger.info({ manager: manager.address, reason }, 'session with the manager ended')
            this.#noteTrouble(
              `this node has no session with a manager; the last attempt was with ${manager.address}: ${reason}`,
            )
            this.#ended()
            if (error !== undefined) this.#worker.sessionFailed(error, clock.monotonicMs() - welcomedMs)
            resolve()
          },
        },
      )
      this.#session = session
    })
    await this.#frames
  }

  #welcomed(session: ManagerSession, welcome: Welcome): void {
    const { clock, heartbeats, reporter, credentials, logger } = this.#components
    logger.info({ manager: session.manager.address, sessionId: welcome.sessionId }, 'session with a manager opened')
    this.#hasHadSession = true
    this.#picker.replace(welcome.managers?.managers ?? [])
    this.#programmedSequence = 0
    heartbeats.setProgrammed(0)
    heartbeats.follow({
      address: session.manager.address,
      sessionId: welcome.sessionId,
      periodMs: welcome.heartbeatPeriodMs,
      timeoutMs: computeBackoffMs(HEARTBEAT_TIMEOUT, this.#silentSessions + 1) + this.#extraConnectMs,
      credentials: credentials.current(),
    })
    this.#silentSessions += 1
    this.#keepAliveTimer?.clear()
    this.#keepAliveTimer = clock.every(welcome.heartbeatPeriodMs, () =>
      session.send({ $case: 'programmed', value: { assignmentSequence: this.#programmedSequence } }),
    )
    // The role or the root CA may have changed while there was no session.
    if (welcome.node) credentials.renew({ rootCaPem: welcome.rootCaPem, role: welcome.node.role, renewNow: false })
    this.#worker.sessionStarted(welcome)
    reporter.attach((batch) => session.send({ $case: 'statuses', value: batch }))
  }

  #ended(): void {
    this.#session = undefined
    this.#keepAliveTimer?.clear()
    this.#worker.leaderChanged(false)
    this.#components.reporter.detach()
    this.#components.heartbeats.pause()
    this.#worker.sessionEnded()
  }

  #frame(session: ManagerSession, frame: NonNullable<DispatcherFrame['frame']>): void {
    switch (frame.$case) {
      case 'assignments':
        // Handle frames one after another: each is on the disk before the next one is handled.
        this.#frames = this.#frames.then(() => this.#assigned(session, frame.value))
        break
      case 'statusAck':
        this.#components.reporter.acknowledged(frame.value.sequence)
        break
      case 'unwritten':
        this.#components.reporter.unwritten(frame.value.taskIds)
        break
      case 'managers':
        this.#picker.replace(frame.value.managers)
        this.#worker.managersChanged(frame.value.managers)
        break
      case 'node':
        this.#worker.nodeChanged(frame.value)
        break
      case 'certificate':
        this.#components.credentials.renew({
          rootCaPem: frame.value.rootCaPem,
          role: frame.value.role,
          renewNow: frame.value.renewNow,
        })
        break
      case 'welcome':
        break
      default:
        this.#worker.received(frame, (reply) => session.sendPaced(reply))
    }
  }

  async #assigned(session: ManagerSession, frame: Assignments): Promise<void> {
    if (session.ended) return
    try {
      // Only a valid assignment ends the search for a manager. Until then, the pauses between sessions become longer.
      if (await this.#worker.assigned(frame)) this.#picker.recordResponse(session.manager.address)
      else session.end('the manager sent an assignment out of sequence')
    } catch (error) {
      this.#components.logger.error({ error: messageOf(error) }, 'cannot store an assignment')
      session.end('cannot store an assignment')
    }
  }

  #heartbeat(sessionId: string, kind: 'healthy' | 'unhealthy' | 'lost', reason: string): void {
    const session = this.#session
    if (session === undefined || session.sessionId !== sessionId) return
    this.#worker.leaderChanged(kind === 'healthy')
    if (kind !== 'lost') {
      this.#silentSessions = 0
      this.#keepAliveTimer?.clear()
    }
    if (kind === 'healthy') this.#trouble = undefined
    else if (kind === 'lost' || reason === 'unknown-session') session.end(`heartbeat: ${reason}`)
    else {
      const what =
        reason === 'no-leader'
          ? 'has no leader: more than half of the managers must be online'
          : 'does not apply changes'
      this.#noteTrouble(`the manager ${session.manager.address} ${what}`)
      void this.#lookForLeader(session)
    }
  }

  /**
   * Looks for a manager that knows a leader, because the current one knows none. If no manager does, keeps the session.
   */
  async #lookForLeader(session: ManagerSession): Promise<void> {
    if (this.#probing) return
    this.#probing = true
    try {
      for (const other of this.#picker.others(session.manager.address)) {
        if (session.ended) return
        const timeoutMs = PROBE_MS + this.#extraConnectMs
        if (!(await knowsLeader(this.#components, other, this.#components.credentials.current(), timeoutMs))) continue
        session.end(`manager ${session.manager.address} has no leader; switching to ${other.address}`)
        return
      }
    } finally {
      this.#probing = false
    }
  }
}

/** Asks a manager whether it knows a leader, without a session. Returns false if it does not respond in time. */
function knowsLeader(
  { clock, connect }: { readonly clock: Clock; readonly connect: ConnectDispatcher },
  manager: ManagerAddress,
  credentials: AgentCredentials | undefined,
  timeoutMs: number,
): Promise<boolean> {
  return new Promise((resolve) => {
    const client = connect(manager.address, credentials)
    const stream = client.heartbeat()
    const done = (response: boolean): void => {
      timer.clear()
      stream.cancel()
      client.close()
      resolve(response)
    }
    const timer = clock.after(timeoutMs, () => done(false))
    stream.on('data', (reply: HeartbeatReply) => done(reply.healthy))
    stream.on('error', () => done(false))
    stream.on('end', () => done(false))
    stream.write({ sessionId: '', programmedSequence: 0 })
  })
}
