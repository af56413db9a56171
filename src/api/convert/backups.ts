/** Converts the manager's overview of backups to JSON. It leaves out credentials and the recovery key. */
import type { BackupItem, BackupOverview } from '../../../proto/gen/backup.ts'
import type { Backup, BackupSettings, BackupTarget } from '../../../proto/gen/objects.ts'
import type { BackupActivity, BackupSettingsJson, BackupStatus, BackupSubject } from '../../shared/api-types/backups.ts'
import { invalidArgument, notFound } from '../../shared/base/errors.ts'

const toTime = (ms: number): string | null => (ms === 0 ? null : new Date(ms).toISOString())

/** A job that runs on the coordinator, or waits there. */
export interface CoordinatorJob {
  readonly kind: BackupActivity['Kind']
  readonly repositories: readonly string[]
  readonly isRunning: boolean
  readonly elapsedMs: number
  readonly bytes: number
}

export function toBackupStatus(
  { settings, readOnly, items, warnings, nowMs }: BackupOverview,
  jobs: readonly CoordinatorJob[] = [],
): BackupStatus {
  return {
    Enabled: settings?.enabled ?? false,
    ReadOnly: readOnly,
    URL: settings?.target?.url ?? '',
    Schedule: settings?.schedule ?? '',
    Keep: settings?.keep ?? '',
    Tests: settings?.testsOff === true ? 'off' : 'weekly',
    Items: items.map((item) => toSubject(item, toActivity(item, jobs, nowMs))),
    Warnings: warnings,
  }
}

function toActivity(
  { repository, restore }: BackupItem,
  jobs: readonly CoordinatorJob[],
  nowMs: number,
): BackupActivity | null {
  if (restore)
    return { Kind: 'restore', Running: true, Since: toTime(restore.startedAtMs) ?? '', Bytes: restore.copiedBytes }
  const own = jobs.filter(({ repositories }) => repositories.includes(repository?.id ?? ''))
  const job = own.find(({ isRunning }) => isRunning) ?? own[0]
  if (job === undefined) return null
  return { Kind: job.kind, Running: job.isRunning, Since: toTime(nowMs - job.elapsedMs) ?? '', Bytes: job.bytes }
}

function describeBadLink({ badLink }: Partial<Backup> = {}): string {
  if (badLink === undefined) return ''
  return `the target of the link ${badLink} is not UTF-8, so a restore may break this link and others like it; rename the target`
}

function toSubject({ repository, state, problem, dueMs }: BackupItem, Job: BackupActivity | null): BackupSubject {
  const { id = '', volume, backups = [], verifiedAtMs = 0, test } = repository ?? {}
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
    Test: test ? { Time: toTime(test.atMs) ?? '', Kind: test.kind, Error: test.error } : null,
    Job,
    Warning: describeBadLink(backups.at(-1)),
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
  if (found === undefined)
    throw notFound(
      'volume-not-found',
      `no volume and no backup has the name ${reference}; "essaim backup ls" lists the names`,
    )
  if (others.length === 0) return found
  const choices = [found, ...others].map(({ VolumeID, Node, State }) => `${VolumeID} (on ${Node}, ${State})`)
  throw invalidArgument('volume-ambiguous', `the name ${reference} is ambiguous; use one of ${choices.join(', ')}`)
}

const CREDENTIALS = { User: 'user', Password: 'password', SSHKey: 'sshKey' } as const

/** Lists the credentials in which two targets differ. Against no target, those are the ones with a value. */
export function listChangedCredentials(before: BackupTarget | undefined, after: BackupTarget | undefined): string[] {
  const changed = Object.entries(CREDENTIALS).filter(([, field]) => (before?.[field] ?? '') !== (after?.[field] ?? ''))
  return changed.map(([name]) => name)
}

export function toBackupSettingsJson(settings: BackupSettings | undefined): BackupSettingsJson {
  const { url = '', region = '', caPem = '', hostKeys = '' } = settings?.target ?? {}
  return {
    URL: url,
    Region: region,
    CA: caPem,
    // A line of known_hosts begins with the host.
    HostKey: hostKeys.trim().replaceAll(/^\S+ /gm, ''),
    Schedule: settings?.scheduleSet === true ? settings.schedule : '',
    Keep: settings?.keep ?? '',
    Tests: settings?.testsOff === true ? 'off' : 'weekly',
    Credentials: listChangedCredentials(undefined, settings?.target),
  }
}
