/** Converts the manager's overview of backups to JSON. It leaves out credentials and the recovery key. */
import type { BackupItem, BackupOverview } from '../../../proto/gen/backup.ts'
import type { BackupStatus, BackupSubject } from '../../api-types/backups.ts'
import { invalidArgument, notFound } from '../../base/errors.ts'

const toTime = (ms: number): string | null => (ms === 0 ? null : new Date(ms).toISOString())

export function toBackupStatus({ settings, readOnly, items, warnings }: BackupOverview): BackupStatus {
  return {
    Enabled: settings?.enabled ?? false,
    ReadOnly: readOnly,
    URL: settings?.target?.url ?? '',
    Schedule: settings?.schedule ?? '',
    Keep: settings?.keep ?? '',
    Items: items.map(toSubject),
    Warnings: warnings,
  }
}

function toSubject({ repository, state, problem, dueMs }: BackupItem): BackupSubject {
  const { id = '', volume, backups = [], verifiedAtMs = 0 } = repository ?? {}
  return {
    Repository: id,
    VolumeID: volume?.id ?? '',
    // The brackets cannot be part of a volume's name.
    Name: volume?.name ?? `(${id})`,
    Node: volume?.hostname ?? '',
    State: state,
    Problem: problem,
    Next: toTime(dueMs),
    Verified: toTime(verifiedAtMs),
    Backups: backups.map(({ snapshotId, timeMs, sizeBytes, dump, image }) => ({
      ID: snapshotId,
      Time: toTime(timeMs) ?? '',
      Size: sizeBytes,
      Content: image || (volume ? (dump ? 'dump' : 'files') : 'state'),
    })),
  }
}

/**
 * Finds a volume by `NAME`, `NAME@NODE` or the beginning of its id. Among several, only those that are `preferred`
 * count.
 *
 * @throws not-found `volume-not-found`; invalid-argument `volume-ambiguous`
 */
export function findSubject(
  subjects: readonly BackupSubject[],
  reference: string,
  preferred: (subject: BackupSubject) => boolean,
): BackupSubject {
  const volumes = subjects.filter(({ VolumeID }) => VolumeID !== '' && reference !== '')
  const named = volumes.filter(({ Name, Node }) => reference === Name || reference === `${Name}@${Node}`)
  const matches = named.length > 0 ? named : volumes.filter(({ VolumeID }) => VolumeID.startsWith(reference))
  const [found, ...others] = matches.some(preferred) ? matches.filter(preferred) : matches
  if (found === undefined) throw notFound('volume-not-found', `no volume and no backup has the name ${reference}`)
  if (others.length === 0) return found
  const choices = [found, ...others].map(({ VolumeID, Node, State }) => `${VolumeID} (on ${Node}, ${State})`)
  throw invalidArgument('volume-ambiguous', `the name ${reference} is ambiguous; use one of ${choices.join(', ')}`)
}
