/** Brings an image that only workers have to a manager, which can then back it up. */
import { digestIn } from '../../shared/syntax/image-reference.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'

const FIND_TIMEOUT_MS = 5_000
/** The next backup continues with the layers that have arrived. */
const COPY_TIMEOUT_MS = 30 * 60_000

interface CopyComponents {
  readonly peers: Pick<Peers, 'askAll' | 'call' | 'managers'>
  readonly control: Pick<ControlClient, 'issueImageTicket'>
  readonly signal: AbortSignal
}

/**
 * Does nothing for an image without a digest. The manager checks all content against that, so a worker cannot change
 * what a restored cluster runs.
 *
 * @throws the error of the transfer
 */
export async function copyFromWorkers({ peers, control, signal }: CopyComponents, reference: string): Promise<void> {
  const digest = digestIn(reference)
  if (digest === '') return
  const responses = await peers.askAll('images.find', { reference }, { signal, timeoutMs: FIND_TIMEOUT_MS })
  const nodeIds = responses.filter(({ reply }) => reply?.image !== undefined).map(({ nodeId }) => nodeId)
  const managers = responses.filter(({ nodeId, reply }) => reply !== undefined && peers.managers().includes(nodeId))
  const [manager] = managers
  if (manager === undefined || nodeIds.length === 0 || managers.some(({ nodeId }) => nodeIds.includes(nodeId))) return

  const { ticket } = await control.issueImageTicket({ nodeId: manager.nodeId, digest }, signal)
  const order = { reference, registryAuth: '', ticket, nodeIds }
  await peers.call(manager.nodeId, 'images.fetch', order, { signal, timeoutMs: COPY_TIMEOUT_MS })
}
