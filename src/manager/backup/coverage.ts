/** Finds out which data of services is backed up, by which rules, and which volumes are backed up together. Pure. */
import { posix } from 'node:path'
import {
  MountType,
  type BackupSettings,
  type Mount,
  type Service,
  type Task,
  type Volume,
} from '../../../proto/gen/objects.ts'
import type { ShadowedData, UncoveredData } from '../../shared/problems/index.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import { isScratch } from '../../shared/service-spec/slot-volumes.ts'
import { LabelReader, readTimes, type Times } from '../automation/index.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { isVolumeOf, listImageVolumes, toUser, trackedMounts } from '../volumes/mounts.ts'
import { BACKUP, parseBackupPolicy, type BackupPolicy } from './policy.ts'
import { parseRetention, type RetentionRule } from '../../shared/backups/retention-rule.ts'

export const STATE_REPOSITORY = 'cluster'
export const IMAGE_REPOSITORY = 'images'
export const repositoryOf = (volumeId: string): string => `volume-${volumeId}`

export const DEFAULT_SCHEDULE = '0 3 * * *'
export const HOURLY_SCHEDULE = '0 * * * *'
export const DEFAULT_KEEP = 'last=3,daily=7,weekly=4,monthly=6'

/** A service that claims a volume and still mounts it. */
export interface MountingService {
  readonly service: Service
  readonly slots: readonly number[]
  readonly mounts: readonly Mount[]
  readonly policy: BackupPolicy
}

export function usersOf(view: ReadView, volume: Volume): readonly MountingService[] {
  return volume.claims.flatMap(({ serviceName, slots }) => {
    const [service] = view.byName('service', serviceName)
    if (service?.spec === undefined) return []
    const mounts = trackedMounts(service.spec.task).filter(({ source }) =>
      slots.some((slot) => isVolumeOf(source, toUser(service, slot), volume)),
    )
    return mounts.length > 0 ? { service, slots, mounts, policy: parseBackupPolicy(service.spec) } : []
  })
}

/**
 * Returns the users that want backups of the volume. One user is enough, so no service can end the backups of another.
 */
export function listBackupUsers(users: readonly MountingService[]): readonly MountingService[] {
  return users.filter(({ mounts, policy }) => mounts.some((mount) => !policy.excluded.includes(mount)))
}

/** Returns the user whose dump stands for the volume. */
export function findDumper(users: readonly MountingService[]): MountingService | undefined {
  return users.find(({ mounts, policy }) => mounts.some((mount) => mount === policy.dump?.mount))
}

/** Returns the tasks of the user that are on the volume's node, or were there. */
export function tasksOf(view: ReadView, { service, slots }: MountingService, volume: Volume): readonly Task[] {
  const tasks = [...view.tasks({ serviceId: service.id, nodeId: volume.nodeId })]
  return tasks.filter(({ slot }) => slots.includes(slot))
}

export function parseSchedule(text: string): Times {
  return readTimes(new LabelReader({ [`${BACKUP}.schedule`]: text }), `${BACKUP}.schedule`)
}

/**
 * Returns the combined retention rule of the cluster and the users. A user that wants backups and has no rule counts as
 * having the cluster's. A rule also counts if its service has excluded the volume, because a deployer may do that.
 */
export function retentionOf(settings: BackupSettings, users: readonly MountingService[]): RetentionRule {
  const usual = parseRetention(settings.keep) ?? [{ period: 'last', count: Infinity }]
  const wanting = listBackupUsers(users)
  const rules = users.flatMap(({ policy }) => policy.keep ?? [])
  return wanting.length > 0 && wanting.every(({ policy }) => policy.keep) ? rules : [...rules, ...usual]
}

/**
 * Groups volumes so that all volumes of a task are in one group. A volume that two tasks share joins their groups.
 * Returns the groups in the order of their first volumes.
 */
export function groupVolumes(volumes: readonly Volume[]): readonly (readonly Volume[])[] {
  const slotsOf = ({ claims, nodeId }: Volume): readonly string[] =>
    claims.flatMap(({ serviceName, slots }) => slots.map((slot) => `${nodeId}/${serviceName}/${slot}`))
  const bySlot = Map.groupBy(
    volumes.flatMap((volume) => slotsOf(volume).map((slot) => ({ slot, volume }))),
    ({ slot }) => slot,
  )
  const left = new Set(volumes)
  const groups: Volume[][] = []
  for (const first of left) {
    const group = new Set([first])
    // The loop also visits the members that it adds.
    for (const member of group)
      for (const { volume } of slotsOf(member).flatMap((slot) => bySlot.get(slot) ?? [])) group.add(volume)
    for (const member of group) left.delete(member)
    groups.push([...group])
  }
  return groups
}

/** Returns the existing volumes with the services that use them, and the groups of those that are backed up. */
export function listCovered(view: ReadView) {
  const existing = [...view.list('volume')].filter(({ dataId, removing }) => dataId !== '' && !removing)
  const users = new Map(existing.map((volume) => [volume, usersOf(view, volume)]))
  const wanting = (volume: Volume): readonly MountingService[] => listBackupUsers(users.get(volume) ?? [])
  return { existing, users, wanting, groups: groupVolumes(existing.filter((volume) => wanting(volume).length > 0)) }
}

/** Returns true if the group is backed up hourly by default: its snapshots need neither a copy nor a pause. */
export function isHourly(view: ReadView, settings: BackupSettings, group: readonly Volume[]): boolean {
  if (settings.scheduleSet || settings.schedule !== DEFAULT_SCHEDULE) return false
  if (!group.every(({ driver }) => driver?.name === REPLICATED)) return false
  const policies = group.flatMap((volume) => listBackupUsers(usersOf(view, volume))).map(({ policy }) => policy)
  return policies.every(({ dump }) => dump === undefined) && policies.some(({ times }) => times === undefined)
}

/** Host paths that hold no data of a service, although services mount them writable. */
export const NO_DATA =
  /^\/(dev|proc|sys|run|var\/run)(\/|$)|\.sock$|^\/etc\/(localtime|timezone)$|^\/var\/lib\/docker\/volumes\/?$/

/** Returns the writable mounts of the service that no backup covers; undefined if there are none. */
export function findUncovered(view: ReadView, service: Service): UncoveredData | undefined {
  const { spec } = service
  if (spec === undefined) return undefined
  const policy = parseBackupPolicy(spec)
  if (policy.problem !== undefined) return { service, places: [], labelProblem: policy.problem }
  const places = listUntracked(view, service, policy)
  return places.length === 0 ? undefined : { service, places, labelProblem: '' }
}

type Exclusions = Pick<BackupPolicy, 'excluded' | 'excludesPath'>
const NO_EXCLUSIONS: Exclusions = { excluded: [], excludesPath: () => false }

/** Describes the places outside the cluster's volumes in which the service keeps data. */
export function listUntracked(view: ReadView, service: Service, exclusions = NO_EXCLUSIONS): readonly string[] {
  const { spec } = service
  if (spec === undefined) return []
  const { excluded, excludesPath } = exclusions
  const mounts = containerOf(spec)?.mounts ?? []
  const scratch = mounts.filter(({ source, target }) => source === '' && isScratch(spec, posix.resolve(target)))
  const known = [...excluded, ...scratch, ...trackedMounts(spec.task)]
  const uncovered = mounts.filter((mount) => !mount.readOnly && !known.includes(mount)).flatMap(describeMount)
  const declared = listImageVolumes(view, service).filter((path) => !isScratch(spec, posix.resolve(path)))
  const isCovered = (path: string): boolean =>
    excludesPath(path) || mounts.some(({ target }) => posix.resolve(target) === posix.resolve(path))
  return [...uncovered, ...declared.filter((path) => !isCovered(path)).map((path) => `the image's volume ${path}`)]
}

/**
 * Returns a volume of the image that lies inside a named volume. Its data looks safe, but goes into an anonymous
 * volume.
 */
export function findShadowed(view: ReadView, service: Service): ShadowedData | undefined {
  const { spec } = service
  const named = trackedMounts(spec?.task).filter(({ readOnly }) => !readOnly)
  if (spec === undefined || named.length === 0) return undefined
  const { excludesPath } = parseBackupPolicy(spec)
  const targets = (containerOf(spec)?.mounts ?? []).map(({ target }) => posix.resolve(target))
  const path = listImageVolumes(view, service)
    .filter(
      (each) => !excludesPath(each) && !isScratch(spec, posix.resolve(each)) && !targets.includes(posix.resolve(each)),
    )
    .find((each) => named.some(({ target }) => each.startsWith(`${posix.resolve(target)}/`)))
  return path === undefined ? undefined : { service, path }
}

function describeMount({ type, source, target, volume }: Mount): readonly string[] {
  if (type === MountType.BIND) return NO_DATA.test(source) ? [] : [`the host directory ${source}`]
  if (type !== MountType.VOLUME || volume?.driverOptions['type'] === 'tmpfs') return []
  if (source === '') return [`the anonymous volume at ${target}`]
  return [`the volume ${source}, which the cluster does not manage`]
}
