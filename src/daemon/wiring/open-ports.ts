/** Tells managers on which ports this node's tasks listen. */
import type { ContainerQueries } from '../../engine/contract.ts'
import { listTcpListeners } from '../../shared/base/tcp-listeners.ts'
import { MAX_OPEN_PORTS } from '../../shared/peer/calls/status.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { NodePart } from '../node-part.ts'

export function createPortResponder({
  engine,
  peers,
}: {
  readonly engine: ContainerQueries
  readonly peers: Peers
}): NodePart {
  peers.onCall('services.open-ports', async ({ serviceIds }) => {
    const found = []
    for (const serviceId of serviceIds) {
      const ports = await listOpenPorts(engine, serviceId)
      if (ports !== undefined) found.push({ serviceId, ports })
    }
    return found
  })
  return {}
}

/**
 * Looks at the oldest container, because a new one may not listen yet. Returns undefined if the service has none here.
 */
async function listOpenPorts(engine: ContainerQueries, serviceId: string): Promise<readonly number[] | undefined> {
  const filters = new Map([['label', [`com.docker.swarm.service.id=${serviceId}`]]])
  const oldest = (await engine.list({ all: false, size: false, filters })).at(-1)
  if (oldest === undefined) return undefined
  const { State } = await engine.inspectBriefly(oldest.Id)
  const reachable = (await listTcpListeners(State.Pid)).filter(({ isLoopback }) => !isLoopback)
  return [...new Set(reachable.map(({ port }) => port))].slice(0, MAX_OPEN_PORTS)
}
