/** Creates the volume driver `replicated`, and connects it with the engine, the agent and the leader. */
import { LeasesService, type RenewResponse } from '../../../proto/gen/replication.ts'
import { hasClass, hasCode } from '../../shared/base/errors.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { NetworkPlane } from '../../overlay/index.ts'
import type { WriteProbe } from '../../shared/base/write-probe.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { Replicator, type ContainerExposure } from '../../data/replication/index.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import { ALL_CAPABILITIES, planCapabilities } from '../../runtime/spec/capabilities.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import { Standby } from '../../worker/volumes/standby.ts'
import type { DiskCollection } from '../disk/collection.ts'
import type { EventBus } from '../events/event-bus.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { callManager } from '../node/call-manager.ts'
import { createBlobSources } from '../node/node-routes.ts'
import type { SwarmNode } from '../node/swarm.ts'
import type { NodeAccess } from './cluster.ts'
import type { NodeImages } from './engine.ts'

/** Snapshots take a few milliseconds on an idle disk, and some seconds on a saturated disk. */
const SNAPSHOT_FREEZE_MS = 15_000

interface Needs {
  readonly node: NodeAccess
  readonly swarm: SwarmNode
  readonly peers: Peers & Parameters<typeof createBlobSources>[0]
  readonly bus: EventBus
  readonly volumes: Volumes
  readonly dataRootProbe: WriteProbe
  readonly plane: NetworkPlane
  readonly engine: ContainerEngine
  readonly images: NodeImages
  readonly collection: DiskCollection
}

/** Keeps an image that a failover would need from being removed. It stands for the container that would then use it. */
export const FAILOVER_USER = { containerId: 'of-failover', running: false }

export function createReplicator({ configuration, clock, logger, faults }: Basics, needs: Needs) {
  const { node, swarm, peers, bus, volumes, plane, engine, images, collection } = needs
  const blobSources = createBlobSources(peers, clock)
  const standby = new Standby({
    clock,
    images: {
      ensure: (reference, options) => collection.withRoom(() => images.ensure(reference, options), 'image of a task'),
    },
    peers: (ticket) => blobSources(node.worker()?.blobPeers() ?? [], ticket),
    changed: () => replicator.reconnected(),
  })
  const replicator: Replicator = new Replicator(
    {
      clock,
      logger: logger.child({ part: 'replication' }),
      faults,
      disk: volumes.cluster,
      dataRootProbe: needs.dataRootProbe,
      plane,
      peers,
      hasLeftCluster: () => swarm.status().state === 'inactive',
      async renew(request, signal) {
        const reported = { ...request, needs: standby.report() }
        const response = (await callManager(node, LeasesService.renew, reported, signal)) as RenewResponse
        standby.follow(response.needs?.items ?? [])
        return response
      },
      describeContainer: (id) => describeContainer(engine, id),
      whileFrozen: (ids, work) => engine.whileFrozen(ids, SNAPSHOT_FREEZE_MS, work),
      emit: (action, name) => bus.emit('volume', action, name, { driver: REPLICATED }),
    },
    { dataRoot: configuration.dataRoot, directory: configuration.volumePool },
  )
  volumes.addDriver(REPLICATED, replicator.driver)
  return { replicator, standby }
}

/** Follows the agent. The pool and the leases are another part, which outlasts the containers. */
export function replicationFeature(replicator: Replicator, standby: Standby): NodePart {
  return {
    stop: () => standby.follow([]),
    volumeExtension: replicator.extension,
    warnings: () => replicator.warnings(),
    workerFeature: (context) => ({
      start: () => replicator.join(context.nodeId),
      leave: () => replicator.leave().then(() => standby.follow([])),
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
    if (hasClass(error, 'not-found')) return undefined
    // Its settings are unknown, so assume the worst.
    if (hasCode(error, 'record-quarantined')) return { isRunning: engine.hasUnknownRun(), escapesFence: true }
    throw error
  }
}
