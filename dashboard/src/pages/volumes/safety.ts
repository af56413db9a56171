/** Says how safe a volume's data is. */
import type { BackupOutcome } from '../../../../src/shared/api-types/backups.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { SwarmVolume, VolumeReplication } from '../../../../src/shared/api-types/volumes.ts'
import { toTone, type Description } from '../../ui/describe.ts'
import { formatAgo, formatCount, formatList, formatSentence, formatSpan } from '../../ui/format.ts'

export type Replica = VolumeReplication['Copies'][number]

export const concernsVolume = ({ Subject }: Problem, { ID }: SwarmVolume): boolean => Subject.ID === ID

const currentReplicasOf = ({ Replication, NodeID }: SwarmVolume): readonly string[] =>
  Replication?.Copies.filter((replica) => replica.Current && replica.NodeID !== NodeID).map(({ Node }) => Node) ?? []

export function describeVolume(volume: SwarmVolume, problems: readonly Problem[]): Description {
  const problem = problems.find((each) => concernsVolume(each, volume))
  const text = formatSentence(volume.Status).slice(0, -1)
  if (volume.Operation) return { tone: 'busy', text }
  if (problem) return { tone: toTone(problem), text: text || 'At risk' }
  if (text !== '') return { tone: 'warning', text }
  return volume.InUse ? { tone: 'ok', text: 'In use' } : { tone: 'idle', text: 'Unused' }
}

const UNIT_MS = { m: 60_000, h: 3_600_000, d: 86_400_000 }

/** Spells out the age in the manager's summary, such as `overdue, last 3d ago`. */
export const formatLastBackup = (summary: string): string =>
  summary.replace(/(\d+)([mhd]) ago$/, (_, count: string, unit: keyof typeof UNIT_MS) =>
    formatAgo(0, Number(count) * UNIT_MS[unit]),
  )

/** Says how far a replica is behind. Only the leader knows the time. */
export function formatLag({ Current, LagSeconds }: Pick<Replica, 'Current' | 'LagSeconds'>): string {
  if (LagSeconds >= 0) return `${formatSpan(Math.max(LagSeconds, 1) * 1_000)} behind`
  return Current ? 'within the limit' : 'behind'
}

/**
 * Says how a backup of one volume has ended. The cluster's state and images are saved with it, and may fail alone.
 *
 * @throws Error if the volume was not saved
 */
export function formatBackupResult(
  volume: Pick<SwarmVolume, 'Name' | 'Node'>,
  outcomes: readonly BackupOutcome[],
): string {
  const own = outcomes.find(({ Name, Node }) => Name === volume.Name && Node === volume.Node)
  if (own?.Error !== '') throw new Error(own?.Error ?? 'the cluster has not reported a result')
  const failed = outcomes
    .filter((outcome) => outcome.Error !== '')
    .map(({ Name }) => Name.replace(/^\((.*)\)$/, 'the $1'))
  const others = failed.length === 0 ? '' : ` Saving ${formatList(failed)} has failed: see the backups in Settings.`
  return `${volume.Name} is backed up.${others}`
}

/** Says what would happen to the data if the volume's node were lost. */
export function formatRisk(volume: SwarmVolume): string {
  const replicas = currentReplicasOf(volume)
  const loss = `If ${volume.Node} is lost,`
  const hasBackup = volume.HasBackup === true
  const backup = hasBackup ? 'There is a backup too.' : 'There is no backup.'
  const behind = volume.Replication?.Copies.find(({ NodeID }) => NodeID !== volume.NodeID)
  if (replicas.length > 0) return `${loss} a current replica remains on ${formatList(replicas)}. ${backup}`
  if (behind) return `${loss} recent changes are lost, because the replica on ${behind.Node} is behind. ${backup}`
  if (hasBackup) return `${loss} you can restore the last backup. Changes since then would be lost.`
  return `${loss} this data is lost: it has no replica and no usable backup.`
}

export function formatSafety(volumes: readonly SwarmVolume[]): string {
  const used = volumes.filter(({ InUse }) => InUse)
  if (used.length === 0) return 'No volume is in use.'
  const without = used.filter((volume) => !volume.HasCurrentBackup).map(({ Name }) => Name)
  const copied = used.filter((volume) => currentReplicasOf(volume).length > 0).length
  const replicas =
    copied === 0 ? '' : ` ${formatCount(copied, 'volume has', 'volumes have')} a live replica on another node.`
  const troubled = used.filter(({ Status, Operation }) => Status && !Operation).map(({ Name }) => Name)
  const first = troubled.length === 0 ? '' : `Look at ${formatList(troubled)} first. `
  if (without.length === 0) return `${first}Every volume in use has a current backup.${replicas}`
  return `${first}${formatList(without)} ${without.length === 1 ? 'has' : 'have'} no current backup.${replicas}`
}
