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

export interface PortWait {
  readonly clock: Clock
  /**
   * One of them is enough, because files often publish a port for a debugger or for HTTPS that nothing opens.
   * If the list is empty, any port will do.
   */
  readonly ports: readonly number[]
  /** Returns undefined once the container has ended. */
  listeners(): Promise<readonly TcpListener[] | undefined>
  /** Gets the reason of a long wait, whenever it changes. */
  explain(reason: string): void
}

/** Returns false if the container has ended first. The wait for certain ports has no timeout: a release has its own. */
export async function untilListening(wait: PortWait, signal: AbortSignal): Promise<boolean> {
  const { clock, ports } = wait
  const beganMs = clock.monotonicMs()
  const isAnyPort = ports.length === 0
  let told = ''
  for (let found = await wait.listeners(); found !== undefined; found = await wait.listeners()) {
    if (found.some(({ port, isLoopback }) => !isLoopback && (isAnyPort || ports.includes(port)))) return true
    const waitedMs = clock.monotonicMs() - beganMs
    if (isAnyPort && waitedMs >= ANY_PORT_TIMEOUT_MS) return true
    const reason = waitedMs < EXPLAIN_AFTER_MS ? '' : describeWait(ports, found)
    if (reason !== told) wait.explain((told = reason))
    await sleep(clock, Math.min(Math.max(waitedMs / 10, SHORTEST_PAUSE_MS), LONGEST_PAUSE_MS), signal)
  }
  return false
}

/** Names the two usual mistakes: a server that listens only on localhost, and a wrong port in the file. */
function describeWait(ports: readonly number[], found: readonly TcpListener[]): string {
  if (ports.length === 0) return 'the program does not accept connections yet'
  const waiting = `port ${ports.join(' or ')} does not accept connections`
  if (found.some(({ port }) => ports.includes(port)))
    return `${waiting}: the program listens only on localhost; let it listen on 0.0.0.0`
  const others = [...new Set(found.filter(({ isLoopback }) => !isLoopback).map(({ port }) => port))]
  return others.length === 0 ? `${waiting} yet` : `${waiting}: the program listens on port ${Math.min(...others)}`
}
