/** Removes volumes and deletes their kept data in one request, so that no other volume of their name is affected. */
import type { Volume } from '../../../proto/gen/objects.ts'
import { removeSwarmVolume } from '../../api/routes/swarm-volumes.ts'
import type { VolumePurges } from '../../api/routes/backups/volume-history.ts'
import { decodePoint, encodePoint } from '../../data/history/entries.ts'
import type { HistoryComponents } from '../../data/history/index.ts'
import { listPurged, purgeHistory } from '../../data/history/purge.ts'
import type { RestorePoints } from '../../data/points/index.ts'
import { toRemovedId } from '../../data/points/store.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import type { VolumeHistoryEntry } from '../../shared/api-types/volume-history.ts'
import { hasCode, notFound } from '../../shared/base/errors.ts'
import type { SwarmNode } from '../node/swarm.ts'

export interface PurgeComponents extends HistoryComponents {
  readonly swarm: SwarmNode
  readonly points: RestorePoints
  readonly volumes: Volumes
}

type Call = Parameters<VolumePurges['remove']>[1]

export function createPurges(components: PurgeComponents): VolumePurges {
  return {
    remove: (reference, call) => removeAndPurge(components, reference, call),
    purgeRemoved: (id, { local, signal }) =>
      components.swarm.status().manager && !local
        ? purgeHistory(components, { id }, signal)
        : purgeHere(components, id),
    async prune(filters) {
      let purgedBytes = 0
      const onKept = async (dataId: string): Promise<void> => {
        const purged = await purgeHere(components, toRemovedId(dataId))
        purgedBytes += Math.max(0, purged.find(({ Kind }) => Kind === 'removed')?.Size ?? 0)
      }
      const { VolumesDeleted, SpaceReclaimed } = await components.volumes.prune(filters, {
        anonymousOnly: true,
        onKept,
      })
      return { VolumesDeleted: VolumesDeleted ?? [], SpaceReclaimed: SpaceReclaimed + purgedBytes }
    },
  }
}

async function purgeHere({ points }: PurgeComponents, id: string): Promise<readonly VolumeHistoryEntry[]> {
  const items = points.store.list().flatMap((point) => decodePoint(encodePoint(point), point.volume) ?? [])
  const purged = listPurged({ volumes: [], items }, id)
  await points.purge(purged.map(({ volume }) => volume.id))
  return purged.map(({ entry }) => entry)
}

async function removeAndPurge(components: PurgeComponents, reference: string, { force, signal }: Call): Promise<void> {
  const { swarm, volumes } = components
  let asksManagers = swarm.status().manager
  let removed: Volume | undefined
  try {
    if (asksManagers) removed = await removeFromSwarm(components, reference, { force, signal })
  } catch (error) {
    // A full disk may keep the manager down until a volume is removed.
    if (force && hasCode(error, 'manager-not-ready')) asksManagers = false
    else throw error
  }
  if (removed !== undefined) {
    await purgeHistory(components, { id: toRemovedId(removed.dataId), volume: removed }, signal)
    return
  }
  await volumes.discover(reference)
  if (volumes.exists(reference)) {
    const dataId = await volumes.remove(reference, { force })
    if (dataId !== undefined) await purgeHere(components, toRemovedId(dataId))
    return
  }
  const purged = await createPurges(components).purgeRemoved(reference, { local: !asksManagers, signal })
  if (purged.length === 0 && !force) throw notFound('no-such-volume', `get ${reference}: no such volume`)
}

/** Returns the volume that it has removed; undefined if the managers know none. */
async function removeFromSwarm(components: PurgeComponents, reference: string, { force, signal }: Call) {
  const details = await components.control.getVolume({ reference }, signal).catch((error: unknown) => {
    if (hasCode(error, 'volume-not-found')) return undefined
    throw error
  })
  if (details?.volume === undefined) return undefined
  const { volume, users, status, inUse } = details
  // This node removes its own volumes itself, unless services need them: it knows best whether a container uses one.
  const isPlain = users.length === 0 && status === '' && !(force && inUse)
  const isHere = components.volumes.cluster.find(volume.name)?.dataId === volume.dataId
  if (isPlain && isHere) await components.volumes.remove(volume.name, { force })
  else await removeSwarmVolume(components, { reference: volume.id, force }, signal)
  return volume
}
