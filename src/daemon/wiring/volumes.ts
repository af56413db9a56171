/** Connects the node's volumes to the cluster. */
import { VolumesService } from '../../../proto/gen/volumes.ts'
import { readDate } from '../../shared/base/dates.ts'
import { attemptEach } from '../../shared/base/each.ts'
import { hasClass, hasCode } from '../../shared/base/errors.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { DiskCleanup } from '../../shared/disk/contract.ts'
import { hasMovedCopyExpired } from '../../shared/disk/retention.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import { WITHIN_SOURCE } from '../../shared/service-spec/data-mounts.ts'
import { SEED_ORDER, SEED_TIMEOUT_MS } from '../../shared/peer/calls/volumes.ts'
import type { Peers } from '../../shared/peer/index.ts'
import { readMessage, sendMessage } from '../../shared/peer/messages.ts'
import { mayHang, runFileJob, runLimitedJob } from '../../runtime/file-jobs/index.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import type { FeatureContext } from '../../worker/features/contract.ts'
import type { VolumeComponents, VolumeExtension } from '../../worker/volumes/index.ts'
import { MoveOperator, serveMoves, type MoveComponents } from '../../worker/volumes/move.ts'
import { loopPart, type Basics, type NodePart } from '../node-part.ts'
import { callManager } from '../node/call-manager.ts'
import type { NodeAccess } from './cluster.ts'

export function createVolumeComponents(needs: {
  node: NodeAccess
  volumes: Volumes
  engine: ContainerEngine
  extensions: () => readonly VolumeExtension[]
}): VolumeComponents {
  const { node, volumes, engine, extensions } = needs
  return {
    disk: volumes.cluster,
    extensions,
    report: (report, signal) => callManager(node, VolumesService.report, report, signal),
    async nameVolume(id, naming) {
      try {
        return await engine.nameVolume(id, naming)
      } catch (error) {
        if (hasCode(error, 'no-such-container')) return false
        throw error
      }
    },
    async isTaskContainer(id) {
      try {
        return Object.hasOwn((await engine.inspectBriefly(id)).Config.Labels, 'com.docker.swarm.task.id')
      } catch (error) {
        if (hasClass(error, 'not-found')) return undefined
        throw error
      }
    },
  }
}

/** Tells the managers which data this node has, before a release creates an empty volume. */
export function createDataResponder(
  { clock }: Basics,
  { peers, volumes }: { peers: Peers; volumes: Volumes },
): NodePart {
  peers.onCall('data.find', async (request, { signal }) => {
    const directories: string[] = []
    for (const path of request.folders)
      if (await runFileJob('hasFiles', path, { clock, signal, mayHang: mayHang(path) })) directories.push(path)
    if (!request.volumes.every((name) => volumes.exists(name))) await volumes.discover()
    return { folders: directories, volumes: request.volumes.filter((name) => volumes.exists(name)) }
  })
  peers.onCall('data.find-empty', async ({ sources }, { signal }) => {
    const empty: string[] = []
    for (const source of sources) {
      const [name = '', ...below] = source.split(WITHIN_SOURCE)
      const root = name.startsWith('/') ? name : volumes.cluster.find(name)?.path
      if (!root) continue
      const directory = { root, path: below.join('/') }
      if (!(await runFileJob('hasFilesInRoot', directory, { clock, signal, mayHang: mayHang(root) })))
        empty.push(source)
    }
    return empty
  })
  return {}
}

/** Serves what a release needs to know and do for host directories, and for volumes with files of a project. */
export function createDirectoryResponder(
  { clock }: Basics,
  { peers, volumes }: { peers: Peers; volumes: Volumes },
): NodePart {
  peers.onCall('host-paths.find', async ({ paths }, { signal }) => {
    const found = []
    for (const path of paths) {
      const facts = await runFileJob('describeHostPath', path, { clock, signal, mayHang: mayHang(path) })
      if (facts) found.push({ path, ...facts })
    }
    return found
  })
  peers.onCall('host-paths.create', async ({ path, ...owner }, { signal }) => {
    await runFileJob('createHostDirectory', { path, owner }, { clock, signal, mayHang: mayHang(path) })
    return {}
  })
  peers.onStream('seed.compare', async ({ volume }, context) => {
    const socket = context.accept()
    const order = await readMessage(socket, SEED_ORDER)
    const target = volumes.cluster.find(volume)?.path
    const signal = AbortSignal.any([context.signal, AbortSignal.timeout(SEED_TIMEOUT_MS)])
    sendMessage(socket, await runLimitedJob('compareSeed', { ...order, target }, { clock, signal }))
  })
  return {}
}

interface MoveNeeds extends Pick<MoveComponents, 'peers' | 'makeRoom'> {
  readonly volumes: Volumes
  readonly collection: DiskCleanup
}

async function deleteMovedCopy({ cluster }: Volumes): Promise<string | false> {
  const [oldest] = cluster.listRetired()
  if (oldest === undefined) return false
  await cluster.deleteRetired(oldest.dataId)
  return `the old copy of ${oldest.name}`
}

export async function expireMovedCopies(
  { volumes: { cluster, kept }, collection }: Pick<MoveNeeds, 'volumes' | 'collection'>,
  nowMs: number,
) {
  // A full disk must not prevent the deletions.
  await bestEffort('correct the dates of moved volumes', () => kept.correctRetiredDates())
  const expired = cluster.listRetired().filter(({ retiredAtMs }) => hasMovedCopyExpired(retiredAtMs, nowMs))
  await attemptEach(expired, ({ name, dataId }) =>
    collection.expire({ what: `the old copy of ${name}`, reason: 'age' }, () => cluster.deleteRetired(dataId)),
  )
}

/**
 * Sends and receives the files of volumes that move. List it after the parts that move some volumes in a faster way.
 */
export function createVolumeMoves(
  { clock, logger, faults }: Basics,
  { peers, volumes, collection, makeRoom }: MoveNeeds,
): NodePart {
  let worker: FeatureContext | undefined
  const components = {
    peers,
    clock,
    makeRoom,
    disk: volumes.cluster,
    assigned: (id: string) => worker?.assigned()?.volumes.get(id),
  }
  const operator = new MoveOperator(components)
  serveMoves(components)
  collection.register('caches', { deleteOne: () => deleteMovedCopy(volumes) }, 'disk')
  const purging = new ReconcileLoop(
    { clock, logger, faults },
    {
      part: 'deletion of moved volumes',
      failed: 'cannot delete the old copies of moved volumes; retrying',
      round: () => expireMovedCopies({ volumes, collection }, readDate(clock).earliestMs),
    },
  )
  return {
    ...loopPart(purging),
    workerFeature(context) {
      worker = context
      return {}
    },
    volumeExtension: { operator: ({ operation }) => (operation?.kind?.$case === 'move' ? operator : undefined) },
  }
}
