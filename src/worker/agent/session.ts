/**
 * Runs one session with one manager, from the connection to its end. Makes no decisions: the agent receives all events.
 */
import type { ClientDuplexStream } from '@grpc/grpc-js'
import type { AgentFrame, AgentHello, DispatcherFrame, ManagerAddress, Welcome } from '../../../proto/gen/dispatcher.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { drained } from '../../shared/base/streams.ts'
import type { ConnectDispatcher, DispatcherLink, AgentCredentials } from './connection.ts'

export interface SessionEvents {
  onWelcome(welcome: Welcome): void
  onFrame(frame: NonNullable<DispatcherFrame['frame']>): void
  /** Called once, no matter which side ended the session. `error` is set if gRPC reported one. */
  onEnd(reason: string, error?: Error): void
}

/** Extra time for the welcome after the connection is open. A follower may first have to catch up with the store. */
const WELCOME_MS = 2_500

export class ManagerSession {
  readonly manager: ManagerAddress
  readonly #events: SessionEvents
  readonly #client: DispatcherLink
  readonly #stream: ClientDuplexStream<AgentFrame, DispatcherFrame>
  readonly #timers: Timer[]
  #ended = false
  #sessionId = ''

  constructor(
    clock: Clock,
    /** `timeoutMs`: timeout for the connection. */
    target: {
      readonly connect: ConnectDispatcher
      readonly manager: ManagerAddress
      readonly credentials: AgentCredentials | undefined
      readonly timeoutMs: number
    },
    hello: AgentHello,
    events: SessionEvents,
  ) {
    this.manager = target.manager
    this.#events = events
    this.#client = target.connect(target.manager.address, target.credentials)
    this.#stream = this.#client.session()
    let connected = false
    this.#stream.on('metadata', () => {
      connected = true
    })
    this.#timers = [
      clock.after(target.timeoutMs, () => {
        if (!connected && this.#sessionId === '' && !this.#client.isConnected()) this.end('not connected')
      }),
      clock.after(target.timeoutMs + WELCOME_MS, () => {
        if (this.#sessionId === '') this.end('no welcome')
      }),
    ]
    this.#stream.on('data', (frame: DispatcherFrame) => this.#receive(frame))
    this.#stream.on('error', (error: Error) => this.end(messageOf(error), error))
    this.#stream.on('end', () => this.end('the manager ended the session'))
    this.send({ $case: 'hello', value: hello })
  }

  /** '' until the welcome arrives. */
  get sessionId(): string {
    return this.#sessionId
  }

  get ended(): boolean {
    return this.#ended
  }

  send(frame: NonNullable<AgentFrame['frame']>): void {
    if (!this.#ended) this.#stream.write({ frame })
  }

  /** Sends a frame and waits until the connection can take more. Returns false if the session has ended. */
  async sendPaced(frame: NonNullable<AgentFrame['frame']>): Promise<boolean> {
    if (this.#ended) return false
    if (!this.#stream.write({ frame })) await drained(this.#stream)
    return !this.#ended
  }

  #receive({ frame }: DispatcherFrame): void {
    if (this.#ended || frame === undefined) return
    if (frame.$case !== 'welcome') {
      this.#events.onFrame(frame)
      return
    }
    this.#sessionId = frame.value.sessionId
    for (const timer of this.#timers) timer.clear()
    this.#events.onWelcome(frame.value)
  }

  end(reason: string, error?: Error): void {
    if (this.#ended) return
    this.#ended = true
    for (const timer of this.#timers) timer.clear()
    this.#stream.end()
    this.#stream.cancel()
    this.#client.close()
    this.#events.onEnd(reason, error)
  }
}
