/** Serves the history of volumes to clients, and this node's part of it to the managers. */
import { PointKind } from '../../../proto/gen/objects.ts'
import { volumeHistoryRoutes } from '../../api/routes/backups/volume-history.ts'
import { encodePoint } from '../../data/history/entries.ts'
import type { RestorePoints } from '../../data/points/index.ts'
import type { Volumes } from '../../runtime/volume/index.ts'
import { MAX_POINTS } from '../../shared/peer/calls/volumes.ts'
import type { ControlClient } from '../../shared/peer/control-client.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { Basics, NodePart } from '../node-part.ts'
import type { SwarmNode } from '../node/swarm.ts'

interface Needs {
  readonly control: ControlClient
  readonly peers: Peers
  readonly swarm: SwarmNode
  readonly points: RestorePoints
  readonly volumes: Volumes
}

const load = () => import('../../data/history/index.ts')
const loadLosses = () => import('../../data/history/losses.ts')
const loadManual = () => import('../../data/history/manual-points.ts')
const loadCheck = () => import('../../data/history/target-check.ts')
const loadPurges = () => import('./volume-purge.ts')

function servePoints(peers: Peers, points: RestorePoints): void {
  peers.onCall('points.list', async ({ names }) => {
    const listed = points.store
      .listRestorable()
      .filter(
        ({ id, kind, volume }) =>
          kind === PointKind.REMOVED || [volume.name, volume.id, id].some((each) => names.includes(each)),
      )
      .slice(-MAX_POINTS)
    const encoded: string[] = []
    for (const point of listed)
      encoded.push(encodePoint({ ...point, lackingBytes: await points.space.measureLack(point) }))
    return encoded
  })
  peers.onCall('points.delete', async ({ volumeIds }) => {
    await points.purge(volumeIds)
    return {}
  })
  peers.onCall('points.coverage', async () => points.periodic.listCoverage().slice(0, MAX_POINTS))
  peers.onCall('points.shortages', ({ volumeIds }, { signal }) => points.listShortages(volumeIds, signal))
  peers.onCall('points.create', (point, { signal }) => points.manual.create(point, signal).then(() => ({})))
  peers.onCall('points.delete-manual', (point) => points.manual.delete(point).then(() => ({})))
}

export function createVolumeHistory({ clock }: Basics, needs: Needs): NodePart {
  servePoints(needs.peers, needs.points)
  const components = { ...needs, clock }
  return {
    routes: volumeHistoryRoutes({
      nowMs: () => clock.wallMs(),
      read: async (reference, call) => (await load()).readHistory(components, reference, call),
      async findTargetProblem(entries, call) {
        const nodeId = needs.swarm.identity()?.nodeId ?? ''
        return (await loadCheck()).findTargetProblem({ ...components, nodeId }, entries, call)
      },
      restore: async (request, call) => (await load()).restoreFromHistory(components, request, call),
      listLosses: async (signal) => (await loadLosses()).listLosses(components, signal),
      createPoint: async (request, call) => (await loadManual()).createPoint(components, request, call),
      deletePoint: async (id, call) => (await loadManual()).deletePoint(components, id, call),
      purges: async () => (await loadPurges()).createPurges(components),
    }),
  }
}
