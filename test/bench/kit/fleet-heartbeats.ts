/** The thread that sends the heartbeats of all simulated agents of a process. Each agent has its own connection. */
import { parentPort } from 'node:worker_threads'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { HeartbeatLoop, type HeartbeatReport, type HeartbeatTarget } from '../../../src/worker/agent/heartbeat-loop.ts'

export interface FleetCommand {
  readonly nodeId: string
  /** Undefined stops the heartbeats. */
  readonly target: HeartbeatTarget | undefined
}

export interface FleetReport {
  readonly nodeId: string
  readonly report: HeartbeatReport
}

const loops = new Map<string, HeartbeatLoop>()

parentPort?.on('message', ({ nodeId, target }: FleetCommand) => {
  const loop =
    loops.get(nodeId) ??
    new HeartbeatLoop(
      systemClock(),
      () => 0,
      (report) => parentPort?.postMessage({ nodeId, report } satisfies FleetReport),
    )
  loops.set(nodeId, loop)
  if (target === undefined) loop.stop()
  else loop.follow(target)
})
