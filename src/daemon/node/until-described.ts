/** Waits for the first session of a node that has just created a cluster. */
import type { ControlClient } from '../../api/control-client.ts'
import { sleep, type Clock } from '../../base/clock.ts'

/** Pause between two checks. */
const POLL_MS = 20

/** Resolves when the managers have the node's description from its agent. Rejects with the signal's reason. */
export async function untilDescribed(
  control: Pick<ControlClient, 'getNode'>,
  clock: Clock,
  nodeId: string,
  signal: AbortSignal,
): Promise<void> {
  while (((await control.getNode({ reference: nodeId }, signal)).description?.hostname ?? '') === '')
    await sleep(clock, POLL_MS, signal)
}
