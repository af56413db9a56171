/** Connects src/data/points to the agent, the pool, and the other users of the disk. */
import { join } from 'node:path'
import { VolumeReport, VolumesService } from '../../../proto/gen/volumes.ts'
import { RestorePoints } from '../../data/points/index.ts'
import type { Replicator } from '../../data/replication/index.ts'
import type { createBuilder } from '../../engine/build/index.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import type { FeatureContext } from '../../worker/features/contract.ts'
import type { DiskCollection } from '../disk/collection.ts'
import { diskSpace } from '../disk/watch.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { callManager } from '../node/call-manager.ts'
import type { NodeAccess } from './cluster.ts'

interface Needs {
  readonly node: NodeAccess
  readonly engine: ContainerEngine
  readonly volumes: Volumes
  readonly replicator: Replicator
  readonly collection: DiskCollection
  readonly builder: Pick<ReturnType<typeof createBuilder>, 'prune'>
}

/** A release may still need younger build steps. */
const CACHE_MIN_AGE_MS = 10 * 60_000

export function createRestorePoints(basics: Basics, needs: Needs): NodePart & { readonly points: RestorePoints } {
  const { clock, logger, configuration } = basics
  const { node, engine, volumes, replicator, collection } = needs
  let worker: FeatureContext | undefined
  const points = new RestorePoints({
    clock,
    logger: logger.child({ part: 'restore-points' }),
    engine,
    volumes,
    disk: volumes.cluster,
    kept: volumes.kept,
    snapshots: replicator.points,
    lossFile: join(configuration.dataRoot, 'deleted-points.json'),
    nodeId: () => worker?.nodeId ?? '',
    assigned: () => [...(worker?.assigned()?.volumes.values() ?? [])],
    report: (points, signal) => callManager(node, VolumesService.report, { ...VolumeReport.create(), points }, signal),
    measureDisk: () => diskSpace(join(configuration.dataRoot, 'volumes')),
    freeCaches: () => freeCaches(basics, needs),
    makeRoom: (folder, bytes) => replicator.makeRoom(folder, bytes),
  })
  collection.setLastResort(() => points.space.yieldOne())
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

/** Never rejects: on a full disk this may fail, and points must yield all the same. */
async function freeCaches(
  { clock, logger, configuration }: Basics,
  { builder, collection, volumes }: Needs,
): Promise<void> {
  try {
    await volumes.cluster.purge(Infinity)
    if (configuration.collectAt === 0) return
    await builder.prune({ all: false, keepBytes: 0, ids: [], untilMs: clock.wallMs() - CACHE_MIN_AGE_MS })
    await collection.run()
  } catch (error) {
    logger.warn({ error }, 'cannot delete caches')
  }
}
