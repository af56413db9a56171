/** Calls the managers with this node's own certificate, so that it works on workers too. */
import { hasClass, unavailable } from '../../shared/base/errors.ts'
import { callUnary, openManagerChannel, type ServiceDefinitionOf } from '../../manager/rpc/index.ts'
import type { NodeWorker } from '../../worker/index.ts'
import type { SwarmIdentity } from './contract.ts'

export interface CallingNode {
  identity(): SwarmIdentity | undefined
  worker(): Pick<NodeWorker, 'manager'> | undefined
}

/** Timeout per manager. It is longer than the election of a new leader. */
const CALL_TIMEOUT_MS = 20_000

/**
 * Calls a manager. Tries the manager of the agent's session first, then the others.
 * @throws unavailable `no-swarm`
 */
export async function callManager<M extends ServiceDefinitionOf[string]>(
  node: CallingNode,
  method: M,
  request: Parameters<M['requestSerialize']>[0],
  signal: AbortSignal,
): Promise<unknown> {
  const identity = node.identity()
  if (identity === undefined) throw unavailable('no-swarm', 'this node is not part of a swarm')
  const preferred = node.worker()?.manager()?.address
  const addresses = [
    ...new Set([...(preferred === undefined ? [] : [preferred]), ...identity.managers.map(({ address }) => address)]),
  ]
  let last: unknown = unavailable('no-manager', 'no manager of the swarm is known')
  for (const address of addresses) {
    const channel = openManagerChannel(address, identity.credentials, { clusterId: identity.clusterId })
    try {
      return await callUnary(channel, method as ServiceDefinitionOf[string], request, {
        signal,
        timeoutMs: CALL_TIMEOUT_MS,
      })
    } catch (error) {
      last = error
      if (signal.aborted || !hasClass(error, 'unavailable')) throw error
    } finally {
      channel.close()
    }
  }
  throw last
}
