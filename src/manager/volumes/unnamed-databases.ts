/**
 * Keeps the files of a database that Docker's client has started without a named volume. They get slot volumes, which
 * are removed with the service. See "Slot volumes" in docs/design/volumes.md. Pure.
 */
import {
  MountType,
  type Mount,
  type Service,
  type ServiceSpec,
  type Task,
  type TaskSpec,
  type Volume,
} from '../../../proto/gen/objects.ts'
import { GOES_WITH_LABEL } from '../../shared/api-types/slot-volumes.ts'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { SLOT_VOLUMES_LEVEL } from '../../shared/base/feature-level.ts'
import { listMissingVolumes } from '../../shared/service-spec/database-volumes.ts'
import { locateDirectory } from '../../shared/service-spec/data-mounts.ts'
import {
  DATABASES,
  findServiceDatabase,
  needsPeers,
  toServer,
  type DatabaseServer,
} from '../../shared/service-spec/databases.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import {
  classifyPaths,
  goesWithService,
  isScratch,
  listAnonymousPaths,
} from '../../shared/service-spec/slot-volumes.ts'
import { toImageVolumes, withSlotVolumes } from '../../shared/service-spec/slot-volumes.ts'
import { volumeKeys, type ReadView, type WriteView } from '../store/index.ts'
import { isRemote } from './databases.ts'
import { trackedMounts, writableMounts } from './mounts.ts'
import { isDatabasePlace, listPlaces } from './places.ts'

/** The removals must fit into the service's transaction. Further volumes stay, and `volume ls` shows them as unused. */
const MAX_REMOVED_VOLUMES = 90

const isWithin = (path: string, directory: string): boolean => `${path}/`.startsWith(directory.replace(/\/*$/, '/'))

/** In an unfinished update, the task may have another image or other mounts than its service. */
export const listPathsOf = (task: Task): readonly string[] => listAnonymousPaths(task.spec, listReportedVolumes(task))

export const listReportedVolumes = ({ status }: Task): readonly string[] =>
  toImageVolumes(status?.container?.imageVolumes?.split(',') ?? [])

/** Only releases set these fields. The services of Docker's client keep Swarm's meaning. */
export const isFromRelease = ({ behavesAsInCompose, joinsVolumes }: Service): boolean =>
  behavesAsInCompose === true || joinsVolumes === true

/** Returns the task's database server, unless a mount has its files, or it may be a cache. */
function findUnmountedServer(task: Task): DatabaseServer | undefined {
  const { spec, status } = task
  if (spec?.runtime?.$case !== 'container') return undefined
  const container = spec.runtime.value
  const reported = DATABASES.find(({ kind }) => kind === status?.container?.database)
  // An image that only the node recognises may keep its files in another directory, which is on a file server.
  const mayTrust = reported !== undefined && !writableMounts(spec).some(isRemote)
  const command = [...container.command, ...container.args].join(' ')
  const server = findServiceDatabase(spec) ?? (mayTrust ? toServer(reported, container, [command]) : undefined)
  if (server === undefined || server.database.mayHaveNoFiles) return undefined
  return server.directories.some((directory) => isMounted(task, server, directory)) ? undefined : server
}

/** Returns true if the user has chosen where the directory's files are, and no anonymous volume gets them instead. */
function isMounted(task: Task, { database }: DatabaseServer, directory: string): boolean {
  const { spec } = task
  const isInMemory = ({ type, target, volume }: Mount): boolean =>
    (type === MountType.TMPFS || volume?.driverOptions['type'] === 'tmpfs') && isWithin(directory, target)
  if (spec?.runtime?.$case === 'container' && spec.runtime.value.mounts.some(isInMemory)) return true
  const { mount } = locateDirectory(spec, directory) ?? {}
  if (mount === undefined) return false
  // An image that declares a volume above the usual directory has moved its files, as postgres:18 has.
  const isGuess = database.directories.includes(directory) && !isRemote(mount)
  return !listPathsOf(task).some((path) => isWithin(directory, path) && (isGuess || isWithin(path, mount.target)))
}

/** A node has found the files in a mount, although the spec does not show that. */
const hasMountedDatabase = (view: ReadView, service: Service): boolean =>
  listPlaces(view, service).some((place) => isDatabasePlace(place) && !place.mayLeave)

/** Returns the paths at which a started task of the service keeps a database in anonymous volumes. */
export function listDatabasePaths(view: ReadView, service: Service, task: Task): readonly string[] {
  const { spec } = service
  if (spec === undefined || service.jobStatus !== undefined || findUnmountedServer(task) === undefined) return []
  if (hasMountedDatabase(view, service)) return []
  const paths = listPathsOf(task)
  // An update that is under way may have put another mount there.
  return listAnonymousPaths(spec.task, paths).filter((path) => paths.includes(path) && !isScratch(spec, path))
}

/**
 * Returns where the spec's database server needs volumes that its image does not declare.
 * @param slotPaths where the service has slot volumes that the spec does not have yet
 */
export function listDatabaseVolumes(
  spec: TaskSpec | undefined,
  imageVolumes: readonly string[],
  slotPaths: readonly string[] = [],
): readonly string[] {
  if (spec?.runtime?.$case !== 'container') return []
  const { mounts, hostname, ...container } = spec.runtime.value
  const targetsOf = (some: readonly Mount[]): readonly string[] => some.map(({ target }) => resolvePath('/', target))
  const all = [...targetsOf(mounts), ...imageVolumes]
  const writable = [...targetsOf(mounts.filter(({ readOnly }) => !readOnly)), ...imageVolumes, ...slotPaths]
  return toImageVolumes(listMissingVolumes({ ...container, hostname: hostname || '$HOSTNAME' }, { all, writable }))
}

/** Returns the directories of a started task's database that end with the task. */
export function listUnkeptDirectories(view: ReadView, service: Service, task: Task): readonly string[] {
  const server = findUnmountedServer(task)
  if (hasMountedDatabase(view, service)) return []
  if (server === undefined || (server.database.kind !== 'etcd' && needsPeers(server.database.kind, task.spec)))
    return []
  // A node with an earlier version does not report the volumes of its images.
  if ((view.get('node', task.nodeId)?.description?.featureLevel ?? 0) < SLOT_VOLUMES_LEVEL) return []
  const known = listDatabaseVolumes(task.spec, listReportedVolumes(task))
  if (known.length > 0) return known
  // A release adopts only the volumes that it has read or expects. From other services, all are adopted.
  const anonymous = listPathsOf(task)
  if (anonymous.length > 0) return isFromRelease(service) ? anonymous : []
  // A configuration file may have put the database into a mount.
  return writableMounts(task.spec).length > 0 ? [] : server.directories.slice(0, 1)
}

/**
 * Removes the volumes that go with the service. Call this in the transaction that removes it. They stay if it writes to
 * a named volume: its user expects the data to last, and may have mistyped the path.
 */
export function removeOwnVolumes(view: WriteView, service: Service): void {
  const hasNamedVolume = trackedMounts(service.spec?.task).some((mount) => !mount.readOnly && !goesWithService(mount))
  if (isFromRelease(service) || hasNamedVolume) return
  const own = view
    .byName('volume', volumeKeys.service(nameOf(service)))
    .filter(
      ({ labels, claims, hasContainers }) =>
        labels[GOES_WITH_LABEL] === service.id && claims.length === 1 && !hasContainers,
    )
  for (const volume of own.slice(0, MAX_REMOVED_VOLUMES)) view.update('volume', { ...volume, removing: true })
}

/** Returns the spec of a new service with the volumes that have outlasted an earlier service of its name. */
export function withEarlierVolumes<Spec extends ServiceSpec>(view: ReadView, spec: Spec, serviceId: string): Spec {
  const paths = view
    .byName('volume', volumeKeys.service(nameOf({ spec })))
    .flatMap(({ labels, removing, adoption }) => (GOES_WITH_LABEL in labels && !removing && adoption?.path) || [])
  const { data } = classifyPaths(spec, [...new Set(paths)])
  return withSlotVolumes(
    spec,
    data.filter((path) => paths.includes(path)),
    serviceId,
  )
}

/** Such claims would keep a new service of the same name waiting, for as long as the volume's node is down. */
export function hasObsoleteClaims({ removing, claims, labels }: Volume): boolean {
  return removing && claims.length > 0 && GOES_WITH_LABEL in labels
}
