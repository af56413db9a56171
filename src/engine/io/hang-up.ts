/**
 * Tells the command of a run that its terminal has lost the client. See docs/design/runs.md#the-client-leaves.
 *
 * The terminal itself stays open. Closing it would make every write fail, and so end a migration at its next line of
 * output.
 */
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Container } from '../container.ts'

/** Ctrl-U and Ctrl-D. The first erases a half-typed line, which a shell would execute at the end of its input. */
const END_OF_INPUT = Buffer.from('\x15\x04')

/** Notes that the container's client has left. Of all tasks, only a run has `StdinOnce`. */
export function noteLostClient(container: Container): void {
  const { task, config } = container.facts
  if (task !== undefined && config.Tty && config.OpenStdin && config.StdinOnce) container.checksSinceHangUp ??= 0
}

/**
 * Sends SIGHUP and the end of input to a container that has lost its client. Call it at each regular check.
 *
 * The signal alone leaves most consoles waiting, because process 1 ignores signals for which it has no handler. And a
 * terminal reports each end of input only once, to the program that reads next. So that is repeated, at intervals that
 * double, because a command that never reads would otherwise fill the terminal's buffer.
 *
 * @param bundle the directory of the container's conmon
 */
export async function hangUp(container: Container, bundle: string, sendSighup: () => Promise<void>): Promise<void> {
  if (container.checksSinceHangUp === undefined || !container.running) return
  container.checksSinceHangUp += 1
  const checks = container.checksSinceHangUp
  if (checks === 1) await bestEffort('send SIGHUP to a run', sendSighup)
  if (!Number.isInteger(Math.log2(checks))) return
  await bestEffort('end the input of a run', async () => {
    container.hub.connect(bundle)
    await container.hub.write(END_OF_INPUT)
  })
}
