/** Reads the labels `essaim.backup*` of a service. docs/guides/backups.md describes them. */
import { type Mount, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { badLabel, LabelReader, PERIOD, periodMs } from '../automation/labels.ts'
import { readTimes, type Times } from '../automation/schedule-policy.ts'
import { containerOf } from '../service-spec/lookups.ts'
import { isSlotVolume } from '../service-spec/slot-volumes.ts'
import { trackedMounts } from '../volumes/tracked-mounts.ts'
import { parseRetention, RETENTION, type RetentionRule } from './retention-rule.ts'

export interface BackupPolicy {
  /** The mounts that need no backup. */
  readonly excluded: readonly Mount[]
  /** Returns true if a volume that the image declares needs no backup. */
  excludesPath(path: string): boolean
  readonly times?: Times | undefined
  readonly keep?: RetentionRule | undefined
  readonly maxPauseMs?: number | undefined
  readonly maxSilenceMs?: number | undefined
  /** With `files`, a restore test does not start the service. */
  readonly test: (typeof TESTS)[number]
  readonly dump?: { readonly command: string; readonly restore: string; readonly mount: Mount } | undefined
  /** Why the labels are ignored. Only an earlier version of Essaim can have accepted them. */
  readonly problem?: string
}

export const BACKUP = 'essaim.backup'
const SUFFIXES = [
  '',
  '.exclude',
  '.schedule',
  '.keep',
  '.max-pause',
  '.max-silence',
  '.test',
  '.dump',
  '.restore',
  '.dump-volume',
]
const TESTS = ['true', 'files', 'false'] as const

/** Each name is compared with all mounts. */
const MAX_EXCLUDED = 100

/**
 * Validates the labels of a new spec. Returns warnings about labels that have no effect.
 *
 * @throws invalid-argument `bad-label`
 */
export function checkBackupLabels(spec: ServiceSpec, isEnabled: boolean): readonly string[] {
  const { times, keep, dump } = readBackupPolicy(spec)
  const misplaced = new LabelReader(containerOf(spec)?.labels ?? {}).under(BACKUP)
  return [
    ...misplaced.map((name) => `label ${name} has no effect on containers; put it on the service (deploy.labels)`),
    ...(!isEnabled && (times ?? keep ?? dump) ? ['no backups are made until you run "essaim backup enable"'] : []),
  ]
}

/**
 * @param hasImageVolumes false for a spec that may still get the volumes which its image declares
 * @throws invalid-argument `bad-label`
 */
export function readBackupPolicy(spec: ServiceSpec, { hasImageVolumes = true } = {}): BackupPolicy {
  const all = spec.annotations?.labels ?? {}
  const labels = new LabelReader(all)
  labels.allowOnly(BACKUP, SUFFIXES)
  const mounts = containerOf(spec)?.mounts ?? []
  const names = all[`${BACKUP}.exclude`]?.split(',').map((name) => name.trim()) ?? []
  if (names.length > MAX_EXCLUDED) throw badLabel(`${BACKUP}.exclude`, `name at most ${MAX_EXCLUDED} volumes or paths`)
  const listed = new Set(names.flatMap((name) => findMounts(spec, `${BACKUP}.exclude`, name)))
  const excluded = mounts.filter((mount) => isOff(all) || isOff(mount.volume?.labels ?? {}) || listed.has(mount))
  const chosen = all[`${BACKUP}.dump-volume`]
  const candidates = chosen === undefined ? mounts : findMounts(spec, `${BACKUP}.dump-volume`, chosen)
  const included = candidates.filter((mount) => !excluded.includes(mount))
  return {
    excluded,
    excludesPath: (path) => isOff(all) || names.includes(path),
    times: `${BACKUP}.schedule` in all ? readTimes(labels, `${BACKUP}.schedule`) : undefined,
    keep: labels.read(`${BACKUP}.keep`, RETENTION, parseRetention),
    maxPauseMs: labels.read(`${BACKUP}.max-pause`, PERIOD, periodMs),
    maxSilenceMs: labels.read(`${BACKUP}.max-silence`, PERIOD, periodMs),
    test:
      labels.read(`${BACKUP}.test`, 'true, files or false', (text) => TESTS.find((each) => each === text)) ?? 'true',
    dump: isOff(all) ? undefined : readDump(all, listDumpable(spec, included), hasImageVolumes),
  }
}

/** A volume that only the image declares, such as MongoDB's /data/configdb, does not compete with a named one. */
function listDumpable(spec: ServiceSpec, candidates: readonly Mount[]): readonly Mount[] {
  const writable = trackedMounts(spec.task).filter((mount) => candidates.includes(mount) && !mount.readOnly)
  const named = writable.filter((mount) => !isSlotVolume(spec, mount))
  return named.length > 0 ? named : writable
}

function isOff(labels: Readonly<Record<string, string>>): boolean {
  return BACKUP in labels && !new LabelReader(labels).flag(BACKUP)
}

/** Finds mounts by their target or source. In a stack, the name of a volume may lack the stack's prefix. */
function findMounts(spec: ServiceSpec, label: string, name: string): readonly Mount[] {
  const mounts = containerOf(spec)?.mounts ?? []
  const inStack = `${spec.annotations?.labels['com.docker.stack.namespace'] ?? ''}_${name}`
  const found = mounts.filter(
    ({ source, target }) => name !== '' && [source, target].some((each) => each === name || each === inStack),
  )
  // A path may be a volume that the image declares.
  if (found.length > 0 || name.startsWith('/')) return found
  const known = mounts.map(({ source, target }) => source || target).join(', ')
  throw badLabel(label, `the service has no mount "${name}"; ${known ? `use ${known}` : 'remove the label'}`)
}

function readDump(
  labels: Readonly<Record<string, string>>,
  mounts: readonly Mount[],
  isComplete: boolean,
): BackupPolicy['dump'] {
  const names = ['dump', 'restore', 'dump-volume'].map((suffix) => `${BACKUP}.${suffix}`)
  if (!names.some((name) => name in labels)) return undefined
  const [command = '', restore = ''] = names.map((name) => labels[name]?.trim())
  if (command === '') throw badLabel(`${BACKUP}.dump`, 'missing; name a command that prints the data')
  if (restore === '') throw badLabel(`${BACKUP}.restore`, 'missing; name a command that reads the dump from its input')
  const [mount, ...others] = mounts
  if (mount === undefined && !isComplete) return undefined
  if (mount === undefined) throw badLabel(`${BACKUP}.dump`, 'the service has no writable named volume to dump')
  if (others.length > 0)
    throw badLabel(`${BACKUP}.dump-volume`, 'missing; the service has several volumes, so name the one that is dumped')
  if (mount.volume?.subpath)
    throw badLabel(`${BACKUP}.dump`, `the service mounts only a part of ${mount.source}, so a dump cannot restore it`)
  return { command, restore, mount }
}
