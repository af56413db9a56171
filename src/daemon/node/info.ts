/** Builds the `Swarm` part of `GET /info`. */
import { apiSwarm } from '../../api/convert/swarm.ts'
import type { SwarmInfo } from '../../engine-api/system.ts'
import type { SwarmNode } from './swarm.ts'

/** @param agentFailure why the node's agent does not work; '' if it does */
export async function swarmInfo(swarm: SwarmNode, agentFailure: string): Promise<SwarmInfo> {
  const status = swarm.status()
  const cluster = await swarm.cluster()
  // As in Docker, the join tokens are not shown.
  const { JoinTokens: _tokens, ...shown } = cluster === undefined ? { JoinTokens: undefined } : apiSwarm(cluster)
  return {
    NodeID: status.nodeId,
    NodeAddr: status.nodeAddress,
    LocalNodeState: status.state,
    ControlAvailable: status.manager,
    Error: status.error || agentFailure,
    RemoteManagers:
      status.remoteManagers.length === 0
        ? null
        : status.remoteManagers.map(({ nodeId, address }) => ({ NodeID: nodeId, Addr: address })),
    ...(status.managerState !== undefined &&
      status.manager && { Nodes: status.managerState.nodeCount, Managers: status.managerState.managerCount }),
    ...(cluster !== undefined && { Cluster: shown }),
  }
}

/** Returns the Swarm header of ping responses: `inactive`, `active/worker`, `active/manager`, `locked`. */
export function swarmHeader(swarm: SwarmNode): string {
  const { state, manager } = swarm.status()
  return state === 'active' ? `active/${manager ? 'manager' : 'worker'}` : state
}
