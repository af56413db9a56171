/** Waits until a task without a health check accepts connections. Until then it is `starting`, and gets no requests. */
import { sleep, type Clock } from '../../shared/base/clock.ts'
import type { TcpListener } from '../../shared/base/tcp-listeners.ts'

/** The pause between two looks is a tenth of the time so far, within these limits. */
const SHORTEST_PAUSE_MS = 10
const LONGEST_PAUSE_MS = 1_000
/** Most programs listen sooner. Each reported reason costs the managers a write. */
const EXPLAIN_AFTER_MS = 3_000
/** A program that has opened no port by then is no server. This is less than a release waits for a closed port. */
export const ANY_PORT_TIMEOUT_MS = 150_000
/** How long further sockets may take after the first. A new version may have fewer than its predecessor. */
const FURTHER_SOCKETS_TIMEOUT_MS = 20_000

const toPauseMs = (waitedMs: number): number => Math.min(Math.max(waitedMs / 10, SHORTEST_PAUSE_MS), LONGEST_PAUSE_MS)

export interface PortWait {
  readonly clock: Clock
  /**
   * One open port is enough, because files often publish a port for a debugger or for HTTPS that nothing opens. The
   * user may correct the ports during the wait, or remove them all.
   */
  ports(): readonly number[]
  /** Returns undefined once the container has ended. */
  listeners(): Promise<readonly TcpListener[] | undefined>
  /** Gets the reason of a long wait, whenever it changes. */
  explain(reason: string): void
}

/** Returns false if the container has ended first. The wait has no timeout: a release has its own. */
export async function untilListening(wait: PortWait, signal: AbortSignal): Promise<boolean> {
  const { clock } = wait
  const beganMs = clock.monotonicMs()
  let told = ''
  for (let found = await wait.listeners(); found !== undefined; found = await wait.listeners()) {
    const ports = wait.ports()
    if (ports.length === 0 || found.some(({ port, isLoopback }) => !isLoopback && ports.includes(port))) return true
    const waitedMs = clock.monotonicMs() - beganMs
    const reason = waitedMs < EXPLAIN_AFTER_MS ? '' : describeWait(ports, found)
    if (reason !== told) wait.explain((told = reason))
    await sleep(clock, toPauseMs(waitedMs), signal)
  }
  return false
}

interface SocketWait extends Pick<PortWait, 'clock' | 'explain'> {
  readonly expected: number
  /** Returns undefined once the container has ended. */
  count(): Promise<number | undefined>
}

/**
 * Waits for a server whose port is unknown. Its first socket is not enough, because that may be for metrics.
 * Returns false if the container has ended first, and true after a timeout.
 */
export async function untilSocketsOpen(wait: SocketWait, signal: AbortSignal): Promise<boolean> {
  const { clock } = wait
  const beganMs = clock.monotonicMs()
  let limitMs = ANY_PORT_TIMEOUT_MS
  let hasExplained = false
  for (let count = await wait.count(); count !== undefined; count = await wait.count()) {
    const waitedMs = clock.monotonicMs() - beganMs
    if (count >= wait.expected || waitedMs >= limitMs) return true
    if (count > 0) limitMs = Math.min(limitMs, waitedMs + FURTHER_SOCKETS_TIMEOUT_MS)
    if (!hasExplained && waitedMs >= EXPLAIN_AFTER_MS) {
      wait.explain('the program does not accept connections yet')
      hasExplained = true
    }
    await sleep(clock, toPauseMs(waitedMs), signal)
  }
  return false
}

/** Names the two usual mistakes: a server that listens only on localhost, and a wrong port in the file. */
function describeWait(ports: readonly number[], found: readonly TcpListener[]): string {
  const waiting = `port ${ports.join(' or ')} does not accept connections`
  if (found.some(({ port }) => ports.includes(port)))
    return `${waiting}: the program listens only on localhost; let it listen on 0.0.0.0`
  const others = [...new Set(found.filter(({ isLoopback }) => !isLoopback).map(({ port }) => port))]
  return others.length === 0 ? `${waiting} yet` : `${waiting}: the program listens on port ${Math.min(...others)}`
}
