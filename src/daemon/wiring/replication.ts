/** Creates the volume driver `replicated`, and connects it with the engine, the agent and the leader. */
import { LeasesService, type RenewResponse } from '../../../proto/gen/replication.ts'
import { EssaimError } from '../../base/errors.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { NetworkPlane } from '../../overlay/index.ts'
import type { Peers } from '../../peer/index.ts'
import { REPLICATED, Replicator, type ContainerExposure } from '../../replication/index.ts'
import { ALL_CAPABILITIES, planCapabilities } from '../../runtime/spec/capabilities.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import type { EventBus } from '../events/event-bus.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { callManager } from '../node/call-manager.ts'
import type { SwarmNode } from '../node/swarm.ts'
import type { NodeAccess } from './cluster.ts'

interface Needs {
  readonly node: NodeAccess
  readonly swarm: SwarmNode
  readonly peers: Peers
  readonly bus: EventBus
  readonly volumes: Volumes
  readonly plane: NetworkPlane
  readonly engine: ContainerEngine
}

export function createReplicator({ configuration, clock, logger }: Basics, needs: Needs): Replicator {
  const { node, swarm, peers, bus, volumes, plane, engine } = needs
  const replicator = new Replicator(
    {
      clock,
      logger: logger.child({ part: 'replication' }),
      disk: volumes.cluster,
      plane,
      peers,
      hasLeftCluster: () => swarm.status().state === 'inactive',
      renew: (request, signal) => callManager(node, LeasesService.renew, request, signal) as Promise<RenewResponse>,
      describeContainer: (id) => describeContainer(engine, id),
      whileFrozen: (ids, work) => engine.whileFrozen(ids, work),
      emit: (action, name) => bus.emit('volume', action, name, { driver: REPLICATED }),
    },
    { dataRoot: configuration.dataRoot, folder: configuration.volumePool },
  )
  volumes.addDriver(REPLICATED, replicator.driver)
  return replicator
}

/** Follows the agent. The pool and the leases are another part, which outlasts the containers. */
export function replicationFeature(replicator: Replicator): NodePart {
  return {
    volumeExtension: replicator.extension,
    warnings: () => replicator.warnings(),
    workerFeature: (context) => ({
      start: () => replicator.join(context.nodeId),
      leave: () => replicator.leave(),
      sessionStarted: () => replicator.reconnected(),
      assigned(changes) {
        for (const { kind, key } of changes)
          if (kind === 'volumes') replicator.assigned(key, context.assigned()?.volumes.get(key))
      },
    }),
  }
}

/** Must stop before the agent and this node's manager do. */
export function restartAnnouncement(replicator: Replicator): NodePart {
  return { stop: ({ withMachine }) => (withMachine ? undefined : replicator.announceRestart()) }
}

async function describeContainer(engine: ContainerEngine, id: string): Promise<ContainerExposure | undefined> {
  try {
    const { State, HostConfig } = await engine.inspect(id)
    const { NetworkMode: mode, Privileged: privileged, CapAdd, CapDrop } = HostConfig
    const capabilities = planCapabilities({ privileged, add: CapAdd ?? [], drop: CapDrop ?? [] }, ALL_CAPABILITIES)
    const escapesFence = mode === 'host' || mode.startsWith('container:') || capabilities.includes('CAP_NET_ADMIN')
    return { isRunning: State.Running, escapesFence }
  } catch (error) {
    if (error instanceof EssaimError && error.class === 'not-found') return undefined
    throw error
  }
}
