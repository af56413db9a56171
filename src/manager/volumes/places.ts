/**
 * Records the places where nodes have found the data of a service's slots. A place is a database directory or a host
 * directory. docs/design/data-guards.md describes the checks that use these records. Pure.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  UpdateState,
  DataPlace,
  type Node,
  type Service,
  type Task,
  TaskState,
  type Volume,
} from '../../../proto/gen/objects.ts'
import type { PlaceReport } from '../../../proto/gen/volumes.ts'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { DATABASE_FACTS_LEVEL } from '../../shared/base/feature-level.ts'
import { DATABASES, needsPeers } from '../../shared/service-spec/databases.ts'
import { listLeftDirectories } from '../facts/left-directories.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { hasSeveralTasks } from './databases.ts'
import { expandFor, GLOBAL_SLOT, listVolumeNames, movePolicyOf, nameOfNode, toUser, writableMounts } from './mounts.ts'
import type { VolumeUser } from './mounts.ts'

/**
 * Places beyond this number are not recorded, because they are stored in the service object, which is written often.
 */
const MAX_PLACES = 32
const PLAIN_PATH = /^\P{Cc}{0,512}$/u

type Slot = VolumeUser & Pick<Task, 'nodeId'>

const isOfSlot = (place: DataPlace, { slot, nodeId }: Slot): boolean =>
  place.slot === slot && (slot !== GLOBAL_SLOT || place.nodeId === nodeId)

export const isDatabasePlace = ({ kind }: DataPlace): boolean => kind !== ''

/** Returns the places whose data the user has not removed. */
export function listPlaces(view: ReadView, service: Service | undefined): readonly DataPlace[] {
  const { places = [] } = service?.data ?? {}
  return places.filter(({ volumeId }) => volumeId === '' || view.get('volume', volumeId)?.removing === false)
}

/** Stores the places that a node reports for one of its tasks. Validates each place, because nodes are not trusted. */
export function recordPlaces(view: WriteView, node: Node, report: PlaceReport): void {
  const task = view.get('task', report.taskId)
  const service = view.get('service', task?.serviceId ?? '')
  if (task?.nodeId !== node.id || service === undefined || isBeingReplaced(task, service)) return
  const found = report.places.slice(0, MAX_PLACES).flatMap((place) => acceptPlace(view, task, node, place) ?? [])
  // A maintenance task runs no server, so it reports no database. Keep the record of the slot's database anyway.
  const outlasts = (place: DataPlace): boolean => place.isDeclared && !place.mayLeave && !found.some(isDatabasePlace)
  const kept = listPlaces(view, service).filter((place) => !isOfSlot(place, task) || outlasts(place))
  const places = [...kept, ...found]
    .sort((left, right) => left.slot - right.slot || left.nodeId.localeCompare(right.nodeId))
    .slice(0, MAX_PLACES)
  if (!isDeepStrictEqual(places, service.data?.places ?? [])) view.update('service', { ...service, data: { places } })
  const database = found.find(isDatabasePlace)
  const volume = view.get('volume', database?.volumeId ?? '')
  if (volume && !isDeepStrictEqual(volume.database, database)) view.update('volume', { ...volume, database })
}

/**
 * Returns true if the task is being stopped or updated. Its report must be ignored, because the report would revoke the
 * next task's permission to start without the data.
 */
function isBeingReplaced(task: Task, { specVersion, updateStatus }: Service): boolean {
  if (task.desiredState > TaskState.RUNNING) return true
  const isUpdating = updateStatus?.state === UpdateState.UPDATING || updateStatus?.state === UpdateState.PAUSED
  return isUpdating && task.specVersion !== specVersion
}

function acceptPlace(view: ReadView, task: Task, node: Node, place: DataPlace): DataPlace | undefined {
  const { source, directory, path, kind, version } = place
  const volumeId = task.volumeIds.find((id) => view.get('volume', id)?.name === source) ?? ''
  const isMounted = volumeId !== '' || mountsSource(task, node, source)
  const isKnown = kind === '' || DATABASES.some((database) => database.kind === kind)
  if (!isMounted || !isKnown || ![source, directory, path, version].every((text) => PLAIN_PATH.test(text)))
    return undefined
  const { isAppendOnly, ...rest } = place
  const hasFacts = isAppendOnly === true && (view.cluster()?.featureLevel ?? 0) >= DATABASE_FACTS_LEVEL
  return DataPlace.create({
    ...rest,
    slot: task.slot,
    nodeId: node.id,
    volumeId,
    mayLeave: false,
    ...(hasFacts && { isAppendOnly }),
  })
}

/** Normalises the path of a host directory as the engine does. Returns a volume name unchanged. */
export const cleanSource = (source: string): string => (source.startsWith('/') ? resolvePath('/', source) : source)

const mountsSource = (task: VolumeUser, node: Node, expected: string): boolean =>
  writableMounts(task.spec).some(({ source }) => cleanSource(expandFor(source, task, nameOfNode(node))) === expected)

/** Returns the database that was last recorded for the task's slot. */
export function findEarlierDatabase(view: ReadView, task: Slot): DataPlace | undefined {
  const service = view.get('service', task.serviceId)
  const place = listPlaces(view, service).find((each) => isDatabasePlace(each) && isOfSlot(each, task))
  if (place === undefined) return undefined
  // A member of a clustered database may start empty, because it gets its data from its peers.
  return {
    ...place,
    mayLeave: place.mayLeave || movePolicyOf(service) === 'cache' || needsPeers(place.kind, task.spec),
  }
}

/**
 * Returns the host directory that ties a task to its previous node. The tie holds only while that node accepts tasks
 * and meets the task's constraints.
 */
export function findHomeDirectory(view: ReadView, task: Slot): DataPlace | undefined {
  const service = view.get('service', task.serviceId)
  if (service === undefined || task.nodeId !== '' || movePolicyOf(service) === 'cache') return undefined
  const own = listPlaces(view, service).filter((place) => isOfSlot(place, task) && !place.mayLeave)
  // Replicas without a database may only write logs to the directory, and must still spread across nodes.
  if (hasSeveralTasks(service) && !own.some(isDatabasePlace)) return undefined
  return own.find((place) => {
    const node = view.get('node', place.nodeId)
    if (node === undefined || isDatabasePlace(place)) return false
    return takesTasks(node) && belongsOn(task.spec, node) && mountsSource(task, node, place.source)
  })
}

/** Grants or revokes the permission to start without the data. A slot's permission expires when its next task runs. */
export function withPermissionToLeave(service: Service, mayLeave: boolean): Service {
  if (service.data === undefined) return service
  return { ...service, data: { places: service.data.places.map((place) => ({ ...place, mayLeave })) } }
}

/**
 * Returns a new service with the places that a removed service has left behind, for example after `stack rm`. These are
 * the database in one of its volumes, and its host directories.
 */
export function withInheritedPlaces(view: ReadView, service: Service): Service {
  const database = findLeftDatabase(view, service)
  const directories = listLeftDirectories(view, service).filter(({ nodeId, slot, source }) => {
    const node = view.get('node', nodeId)
    return node !== undefined && mountsSource(toUser(service, slot), node, source)
  })
  const mayLeave = movePolicyOf(service) === 'empty'
  const places = database ? [database, ...directories] : directories
  return places.length === 0 ? service : withPermissionToLeave({ ...service, data: { places } }, mayLeave)
}

function findLeftDatabase(view: ReadView, service: Service): DataPlace | undefined {
  const isAbandoned = ({ claims }: Volume): boolean =>
    claims.some(({ serviceName }) => view.byName('service', serviceName).length === 0)
  const volumes = [...listVolumeNames(service)].flatMap((name) => view.byName('volume', name))
  return volumes.find((volume) => volume.database?.slot === 1 && isAbandoned(volume))?.database
}
