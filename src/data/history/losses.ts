/**
 * Computes for each volume how many seconds of changes would be lost now, after a mistake or with the loss of its node.
 */
import type { VolumeDetails } from '../../../proto/gen/control.ts'
import type { VolumeLoss } from '../../shared/api-types/volume-history.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import type { HistoryComponents } from './index.ts'

/** The timeout is short because `essaim volume ls` waits for the result. Restore points of slower nodes are ignored. */
const TIMEOUT_MS = 2_000

/** By default, Redis keeps a change in memory for up to this long. */
const REDIS_SAVE_MS = 3_600_000

const toSeconds = (ms: number): number => (ms === Infinity ? -1 : Math.max(0, Math.ceil(ms / 1_000)))

export async function listLosses(
  { clock, control, peers }: HistoryComponents,
  signal: AbortSignal,
): Promise<readonly VolumeLoss[]> {
  const [{ volumes }, backups, responses] = await Promise.all([
    control.listVolumes({ filters: {} }, signal),
    control.getBackups({}, signal),
    peers.askAll('points.coverage', {}, { signal, timeoutMs: TIMEOUT_MS }),
  ])
  const backedUpAtMs = new Map(
    backups.items.map(({ repository }) => [repository?.volume?.id, repository?.backups.at(-1)?.timeMs]),
  )
  const replies = new Map(responses.map(({ nodeId, reply }) => [nodeId, reply]))
  return volumes.flatMap((details) => {
    const { volume, hasBackup } = details
    if (volume === undefined) return []
    const backupMs = hasBackup ? clock.wallMs() - (backedUpAtMs.get(volume.id) ?? -Infinity) : Infinity
    const reply = replies.get(volume.nodeId)
    const {
      ageMs = Infinity,
      obstacle = '',
      isReplaced = false,
    } = reply?.find(({ volumeId }) => volumeId === volume.id) ?? {}
    // Replaced data is itself a precaution, and needs none while nothing uses it.
    if (isReplaced && volume.claims.length === 0 && !volume.hasContainers) return []
    // Replicas and their periodic points have only what Redis has saved by itself. A backup makes it save.
    const unsavedMs = details.mayBeUnsaved === true && volume.driver?.name === REPLICATED ? REDIS_SAVE_MS : 0
    return {
      VolumeID: volume.id,
      ByMistakeSeconds: toSeconds(Math.min(ageMs + unsavedMs, backupMs)),
      WithNodeSeconds: toSeconds(Math.min(findLeastLagMs(details) + unsavedMs, backupMs)),
      Obstacle: reply === undefined ? 'no-response' : obstacle,
    }
  })
}

/** Returns the lag of the most current replica, or Infinity if no other node has a usable replica. */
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
