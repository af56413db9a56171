/** Works out for each volume how much of its data a mistake, or the loss of its node, would cost now. */
import type { VolumeDetails } from '../../../proto/gen/control.ts'
import type { Volume } from '../../../proto/gen/objects.ts'
import type { VolumeLoss } from '../../shared/api-types/volume-history.ts'
import type { HistoryComponents } from './index.ts'

/** `essaim volume ls` waits for this. The points of a slower node are not counted. */
const TIMEOUT_MS = 2_000

const toSeconds = (ms: number): number => (ms === Infinity ? -1 : Math.max(0, Math.ceil(ms / 1_000)))

/** The data that a restore or an upgrade has replaced is itself a precaution, and needs none. */
const isUnusedOldData = ({ name, claims, hasContainers }: Volume): boolean =>
  /\.before-[^.]+$/.test(name) && claims.length === 0 && !hasContainers

export async function listLosses(
  { clock, control, peers }: HistoryComponents,
  signal: AbortSignal,
): Promise<readonly VolumeLoss[]> {
  const [{ volumes }, backups, answers] = await Promise.all([
    control.listVolumes({ filters: {} }, signal),
    control.getBackups({}, signal),
    peers.askAll('points.coverage', {}, { signal, timeoutMs: TIMEOUT_MS }),
  ])
  const backedUpAtMs = new Map(
    backups.items.map(({ repository }) => [repository?.volume?.id, repository?.backups.at(-1)?.timeMs]),
  )
  const replies = new Map(answers.map(({ nodeId, reply }) => [nodeId, reply]))
  return volumes.flatMap((details) => {
    const { volume, hasBackup } = details
    if (volume === undefined || isUnusedOldData(volume)) return []
    const backupMs = hasBackup ? clock.wallMs() - (backedUpAtMs.get(volume.id) ?? -Infinity) : Infinity
    const reply = replies.get(volume.nodeId)
    const { ageMs = Infinity, obstacle = '' } = reply?.find(({ volumeId }) => volumeId === volume.id) ?? {}
    return {
      VolumeID: volume.id,
      ByMistakeSeconds: toSeconds(Math.min(ageMs, backupMs)),
      WithNodeSeconds: toSeconds(Math.min(findLeastLagMs(details), backupMs)),
      Obstacle: reply === undefined ? 'no-response' : obstacle,
    }
  })
}

/** Returns Infinity without a replica on another node. */
function findLeastLagMs({ volume, lagsMs }: VolumeDetails): number {
  if (volume?.replication?.epoch !== volume?.epoch) return Infinity
  const { copies = [], terms } = volume?.replication ?? {}
  const lags = copies
    .filter(({ nodeId }) => nodeId !== volume?.nodeId)
    .map(({ nodeId, current }) => {
      const lagMs = lagsMs[nodeId] ?? -1
      if (lagMs >= 0) return lagMs
      return current ? (terms?.maxLagMs ?? Infinity) : Infinity
    })
  return Math.min(...lags)
}
