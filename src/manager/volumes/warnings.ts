/** Finds the warnings about volumes that clients print when they create or update a service. Pure. */
import { isDeepStrictEqual } from 'node:util'
import { MountType, UpdateOrder, type Mount, type Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { SCRATCH_LABEL } from '../../shared/api-types/slot-volumes.ts'
import { findMountTarget } from '../../shared/service-spec/database-mounts.ts'
import { findServiceDatabase, SHARED_LABEL } from '../../shared/service-spec/databases.ts'
import { goesWithService, listDroppedSlotVolumes } from '../../shared/service-spec/slot-volumes.ts'
import { warnOfDockerFiles } from '../../shared/volumes/docker-root.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import {
  findLoneVolume,
  hasSeveralTasks,
  isRemote,
  listDataDirectories,
  mayShareDatabase,
  runsDatabase,
} from './databases.ts'
import { describeStranding } from './displaced.ts'
import { traitsOf } from './drivers.ts'
import { driverOfMount, listImageVolumes, servicesUsing, trackedMounts } from './mounts.ts'
import { describeLostDatabase, listLeftMounts } from './separation.ts'
import { listDirectoryNames } from './directories.ts'

const nameOf = ({ spec }: Service): string => spec?.annotations?.name ?? ''
const listWritten = ({ spec }: Service): readonly Mount[] =>
  trackedMounts(spec?.task).filter(({ readOnly }) => !readOnly)
const commandOf = ({ spec }: Service): unknown => [containerOf(spec)?.command, containerOf(spec)?.args]
const listSources = (mounts: readonly Mount[]): string => mounts.map(({ source }) => source).join(', ')

/** Returns the mounts in which the service keeps a database that no second server may use. */
export function listGuarded(view: ReadView, service: Service): readonly Mount[] {
  if (mayShareDatabase(service)) return []
  const known = listDataDirectories(service.spec?.task).map(({ mount }) => mount)
  return known.length === 0 && runsDatabase(view, service) ? listWritten(service) : known
}

export function volumeWarnings(view: ReadView, service: Service): readonly string[] {
  const guarded = listGuarded(view, service)
  const binds = containerOf(service.spec)?.mounts.filter(({ type }) => type === MountType.BIND) ?? []
  return [
    ...binds.flatMap(({ source }) => warnOfDockerFiles(source)),
    ...(hasSeveralTasks(service) ? warnOfReplicas(view, service, guarded) : []),
    ...warnOfStartFirst(service, guarded),
    ...warnOfSecondWriters(view, service, guarded),
  ].map((text) => `${nameOf(service)}: ${text}`)
}

/**
 * Returns warnings about data that an update has separated from the service. They are for direct service updates, which
 * cannot ask for confirmation as a release does. Call this after the update.
 *
 * @param old the service before the update
 */
export function warnOfLostData(view: ReadView, old: Service): readonly string[] {
  const next = view.get('service', old.id)?.spec
  if (next === undefined) return []
  const name = nameOf(old)
  const remedy = `the files stay there, and "essaim service rollback ${name}" returns to them`
  const loss = describeLostDatabase(view, old, next)
  if (loss !== undefined) return [`${name}: the database ${loss}; ${remedy}`]
  // Treat bind mounts as empty: the source may be a socket, and this function cannot query the nodes.
  const left = listLeftMounts(view, old, next, (_nodeId, source) => source.startsWith('/'))
  return left.map(({ source, target }) => `${name}: the volume ${source} is no longer at ${target}; ${remedy}`)
}

/** Returns a warning for each slot volume that stays although the client's spec lacks it. */
export function warnOfKeptVolumes(service: Service, sent: ServiceSpec | undefined): readonly string[] {
  const kept = sent ? listDroppedSlotVolumes(service.spec, sent).filter((mount) => !goesWithService(mount)) : []
  return kept.map(
    ({ target }) =>
      `${nameOf(service)} keeps its volume at ${target}; to give it up, set the label ${SCRATCH_LABEL}=${target}`,
  )
}

/**
 * Returns a warning if an update stops the service because a volume cannot follow it. Call this after the update.
 *
 * @param old the service before the update
 */
export function warnOfStranding(view: ReadView, old: Service, nowMs: number): readonly string[] {
  const cause = describeStranding(view, old.spec, nowMs)
  return cause === undefined ? [] : [`${nameOf(old)}: the service stops for as long as ${cause}`]
}

/** Warns about a database for which a release has found no slot volume, as only its image knows the directory. */
export function warnOfNoVolume({ spec }: Service): readonly string[] {
  const server = findServiceDatabase(spec?.task)
  const mayKeep = containerOf(spec)?.mounts.some(
    ({ type, source, readOnly }) => !readOnly && (source !== '' || type === MountType.TMPFS),
  )
  if (server === undefined || server.database.mayHaveNoFiles || mayKeep) return []
  const target = findMountTarget(server, containerOf(spec)?.image ?? '') ?? "the server's directory"
  return [
    `${server.database.title} has no volume, so each new task starts with an empty database; mount one at ${target}`,
  ]
}

function warnOfReplicas(view: ReadView, service: Service, guarded: readonly Mount[]): readonly string[] {
  const isCommon = ({ source }: Mount): boolean => !/\.(Task|Node)\./.test(source)
  // Check the existing volumes too, because a mount may omit the driver of a volume that already exists.
  const isSingle = (mount: Mount): boolean =>
    [driverOfMount(mount), ...view.byName('volume', mount.source).map(({ driver }) => driver)].some(
      (driver) => traitsOf(driver)?.oneForCluster === true,
    )
  const contested = guarded.filter((mount) => isCommon(mount) && (isSingle(mount) || isRemote(mount)))
  if (contested.length > 0)
    return [
      `only one replica runs, because a second server would corrupt the database in volume ${listSources(contested)}; ` +
        'the other replicas wait, so use one',
    ]
  const lone = service.spec?.mode?.mode?.$case === 'replicated' ? findLoneVolume(view, service) : undefined
  if (lone !== undefined)
    return [
      `only one replica runs, because a second server would not have the database in volume ${lone}; new replicas wait, so use one`,
    ]
  const written = listWritten(service).filter(isCommon)
  const single = written.filter(isSingle)
  const joined = service.joinsVolumes ? listDirectoryNames(service) : []
  const separate = written.filter((mount) => !isSingle(mount) && !joined.includes(mount.source))
  const isLabelled = service.spec?.annotations?.labels[SHARED_LABEL] === 'true'
  return [
    ...(single.length > 0 && !isLabelled
      ? [
          `all replicas run on one node and share the files of volume ${listSources(single)}; the volume's replicas are for a ` +
            `failover, not for the tasks; if the application allows this, set the label ${SHARED_LABEL}=true`,
        ]
      : []),
    ...(separate.length > 0 && service.spec?.mode?.mode?.$case === 'replicated'
      ? [`replicas on different nodes do not share their data: each node has its own volume ${listSources(separate)}`]
      : []),
  ]
}

/**
 * Warns that a database is updated stop-first although its spec says start-first. Other data needs no warning: both
 * tasks run on the volume's node, where they can share uploads or SQLite files.
 */
function warnOfStartFirst(service: Service, guarded: readonly Mount[]): readonly string[] {
  const { update, rollback } = service.spec ?? {}
  if (![update, rollback].some((config) => config?.order === UpdateOrder.START_FIRST)) return []
  if (guarded.length === 0) return []
  return [
    `the order stop-first is used instead of start-first, because two servers would corrupt the database in ${listSources(guarded)}`,
  ]
}

/**
 * Warns if another service keeps a database in the same volume, or mounts it at the same path and its image declares a
 * volume there. This typically happens when a database service is renamed.
 */
function warnOfSecondWriters(view: ReadView, service: Service, guarded: readonly Mount[]): readonly string[] {
  return listWritten(service).flatMap((mount) => {
    const { source, target } = mount
    const others = view
      .byName('volume', source)
      .flatMap((volume) => servicesUsing(view, volume))
      .filter((other) => other.id !== service.id)
    const server = others.find((other) => listGuarded(view, other).some((each) => each.source === source))
    if (server && guarded.includes(mount))
      return (
        `service ${nameOf(server)} has a database in volume ${source}, and only one server at a time can use it; ` +
        `if you have renamed the service, remove the old one: essaim service rm ${nameOf(server)}`
      )
    // A worker or a cron job shares the files of its application, and has another command.
    const isTwin = (other: Service): boolean =>
      isDeepStrictEqual(commandOf(other), commandOf(service)) &&
      listWritten(other).some((each) => each.source === source && each.target === target) &&
      listImageVolumes(view, other).includes(target)
    const twin = server ? undefined : others.find(isTwin)
    return twin === undefined
      ? []
      : `service ${nameOf(twin)} also writes to volume ${source}; two servers on the same files corrupt a database, ` +
          'so remove the old service first if you have renamed it'
  })
}
