/**
 * Entry point of the heartbeat thread. It has its own event loop and connection, so that a node with a busy main loop
 * is not treated as dead. Built as dist/heartbeat-thread.js.
 */
import { setPriority } from 'node:os'
import { parentPort, workerData } from 'node:worker_threads'
import type { NodeCondition } from '../../../proto/gen/objects.ts'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import { systemClock } from '../../shared/base/clock.ts'
import { HeartbeatLoop, type HeartbeatTarget } from './heartbeat-loop.ts'

/** Commands of the main thread. */
export type HeartbeatCommand =
  | { readonly kind: 'follow'; readonly target: HeartbeatTarget }
  | { readonly kind: 'conditions'; readonly conditions: readonly NodeCondition[] }
  | { readonly kind: 'stop' }

/**
 * Niceness of this thread only. With normal priority, heartbeats would be late while the unpacking of an image uses all
 * CPUs.
 */
const NICENESS = -10

function raisePriority(): void {
  // Root in a container may lack this privilege. The thread then runs with normal priority.
  bestEffortSync('raise the priority of heartbeats', () => setPriority(NICENESS))
}

const port = parentPort
if (port !== null) {
  raisePriority()
  // One cell of shared memory, to which the main thread writes.
  const programmed = workerData as BigInt64Array
  const loop = new HeartbeatLoop(
    systemClock(),
    () => Number(Atomics.load(programmed, 0)),
    (report) => port.postMessage(report),
  )
  port.on('message', (command: HeartbeatCommand) => {
    if (command.kind === 'follow') loop.follow(command.target)
    else if (command.kind === 'conditions') loop.setConditions(command.conditions)
    else loop.stop()
  })
}
