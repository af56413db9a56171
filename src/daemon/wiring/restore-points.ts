/** Connects src/data/points to the agent, the pool, and the other users of the disk. */
import { VolumeReport, VolumesService } from '../../../proto/gen/volumes.ts'
import { RestorePoints } from '../../data/points/index.ts'
import type { Replicator } from '../../data/replication/index.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import type { FeatureContext } from '../../worker/features/contract.ts'
import type { DiskCollection } from '../disk/collection.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { callManager } from '../node/call-manager.ts'
import type { NodeAccess } from './cluster.ts'

interface Needs {
  readonly node: NodeAccess
  readonly engine: ContainerEngine
  readonly volumes: Volumes
  readonly replicator: Replicator
  readonly collection: DiskCollection
}

export function createRestorePoints(basics: Basics, needs: Needs): NodePart & { readonly points: RestorePoints } {
  const { clock, logger, faults } = basics
  const { node, engine, volumes, replicator, collection } = needs
  let worker: FeatureContext | undefined
  const points = new RestorePoints({
    clock,
    logger: logger.child({ part: 'restore-points' }),
    faults,
    engine,
    volumes,
    disk: volumes.cluster,
    kept: volumes.kept,
    snapshots: replicator.points,
    nodeId: () => worker?.nodeId ?? '',
    assigned: () => [...(worker?.assigned()?.volumes.values() ?? [])],
    report: (points, signal) => callManager(node, VolumesService.report, { ...VolumeReport.create(), points }, signal),
    cleanup: collection,
    makeRoom: (directory, bytes) => replicator.makeRoom(directory, bytes),
  })
  return {
    points,
    start: () => points.start(),
    stop: () => points.stop(),
    volumeExtension: points.extension,
    workerFeature(context) {
      worker = context
      return {
        assigned: () => points.follow(),
        stop() {
          worker = undefined
          points.follow()
        },
      }
    },
  }
}
