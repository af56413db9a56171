/** Reads the first frames of an agent, until it has a session. */
import type { AgentFrame, AgentHello, DispatcherFrame } from '../../../proto/gen/dispatcher.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Channel } from './channel.ts'
import type { AgentSession } from './session.ts'

/** Timeout for the first frame of an agent. */
const HELLO_MS = 10_000
/** Limit of frames from an agent that wait until its session is open. */
const MAX_EARLY_FRAMES = 1_000

interface SessionHandlers {
  /** Resolves with undefined if the session was refused. @param gone aborts when the channel closes */
  admit(hello: AgentHello, gone: AbortSignal): Promise<AgentSession | undefined>
  receive(session: AgentSession, frame: AgentFrame): void
  close(session: AgentSession): void
}

/** Expects a hello. Later frames wait until the session is open, and then go to `receive` in their order. */
export function greet(clock: Clock, channel: Channel<AgentFrame, DispatcherFrame>, handlers: SessionHandlers): void {
  let session: AgentSession | undefined
  let greeted = false
  const early: AgentFrame[] = []
  const gone = new AbortController()
  const refuse = (): void =>
    channel.close(invalidArgument('hello-missing', 'the first message of a session must be hello'))
  const helloTimer = clock.after(HELLO_MS, refuse)
  channel.onClosed(() => {
    helloTimer.clear()
    gone.abort()
    if (session !== undefined) handlers.close(session)
  })
  channel.onFrame(({ frame }) => {
    if (!greeted && frame?.$case === 'hello') {
      greeted = true
      helloTimer.clear()
      void handlers.admit(frame.value, gone.signal).then((admitted) => {
        session = admitted
        if (admitted !== undefined) for (const waiting of early.splice(0)) handlers.receive(admitted, waiting)
      })
    } else if (session !== undefined) handlers.receive(session, { frame })
    else if (greeted && early.length < MAX_EARLY_FRAMES) early.push({ frame })
    else refuse()
  })
}
