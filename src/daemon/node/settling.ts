/** Waits until the agent has followed an init, a join or a leave, so that the user's next command sees the result. */
import { NodeState } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import type { ClusterEvents } from '../events/cluster-events.ts'
import type { ClusterWorker } from './agent.ts'
import type { SwarmIdentity } from './contract.ts'

/** Pause between two checks. */
const POLL_MS = 20

export interface SettlingComponents {
  readonly clock: Clock
  readonly control: Pick<ControlClient, 'getNode'>
  readonly agent: Pick<ClusterWorker, 'worker'>
  readonly clusterEvents: Pick<ClusterEvents, 'untilActive'>
}

/**
 * Resolves when a worker is ready, when a manager is described and publishes events, or when a node without an
 * identity has removed its tasks and networks. Rejects with the signal's reason.
 */
export async function untilSettled(
  { clock, control, agent, clusterEvents }: SettlingComponents,
  identity: Pick<SwarmIdentity, 'nodeId' | 'role'> | undefined,
  signal: AbortSignal,
): Promise<void> {
  const until = async (isDone: () => boolean | Promise<boolean>): Promise<void> => {
    while (!(await isDone())) await sleep(clock, POLL_MS, signal)
  }
  if (identity === undefined) return until(() => agent.worker === undefined)
  if (identity.role === 'worker') return until(() => agent.worker?.node()?.status?.state === NodeState.READY)
  const isDescribed = async (): Promise<boolean> =>
    ((await control.getNode({ reference: identity.nodeId }, signal)).description?.hostname ?? '') !== ''
  await Promise.all([clusterEvents.untilActive(signal), until(isDescribed)])
}
