/**
 * Keeps the services that share a named volume on the same node. Pure.
 *
 * In Compose, a named volume is one directory for all containers. In Swarm, each node has a separate volume of that
 * name. Services with `joinsVolumes` behave as in Compose: their tasks run on the node that has the volume.
 */
import { PublishMode, ReleaseState, Service, type ServiceSpec, type Volume } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { listConditions } from '../../shared/causes/conditions.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import { listOwned } from '../facts/stack-index.ts'
import type { ReadView } from '../store/index.ts'
import { hasSeveralTasks, listDataDirectories } from './databases.ts'
import { movePolicyOf, servicesUsing, trackedMounts, writableMounts } from './mounts.ts'
import { isAlive } from './moves.ts'
import { destinationOf } from './operations.ts'
import { tasksUsing } from './standing.ts'

const stackOf = ({ spec }: Service): string => ownerOf(spec?.annotations?.labels)

/** Returns true if the spec asks for tasks on several nodes. */
export function isSpread({ mode, task, endpoint }: ServiceSpec): boolean {
  if (mode?.mode?.$case === 'global' || mode?.mode?.$case === 'globalJob') return true
  const { preferences = [], maxReplicasPerNode = 0, strategy } = task?.placement ?? {}
  if (preferences.length > 0 || maxReplicasPerNode > 0 || strategy === 'spread') return true
  const hasReplicas = mode?.mode?.$case === 'replicated' && mode.mode.value.replicas > 1
  return hasReplicas && endpoint?.ports.some((port) => port.mode === PublishMode.HOST) === true
}

/** Returns the names of the volumes that the service's author probably expects to be a single shared directory. */
export function listDirectoryNames(service: Service): readonly string[] {
  const { spec } = service
  if (spec === undefined || isSpread(spec) || movePolicyOf(service) === 'cache') return []
  // Each replica of a database server needs its own files.
  if (hasSeveralTasks(service) && listDataDirectories(spec.task).length > 0) return []
  return trackedMounts(spec.task)
    .map(({ source }) => source)
    .filter((source) => !source.includes('{{'))
}

/**
 * Returns the volume that `name` refers to. Returns undefined if the name is ambiguous, or if the volume belongs to
 * other services and this service's constraints exclude its node.
 */
function findDirectory(view: ReadView, service: Service, name: string): Volume | undefined {
  const all = view.byName('volume', name).filter(({ removing }) => !removing)
  const [only, another] = all.length > 1 ? all.filter(({ claims }) => claims.length > 0) : all
  if (only === undefined || another !== undefined) return undefined
  const node = view.get('node', destinationOf(only))
  // The service's own volume counts on any node, because it will move to meet the new constraints.
  const isOwn = only.claims.some(({ serviceName }) => serviceName === service.spec?.annotations?.name)
  return isOwn || node === undefined || belongsOn(service.spec?.task, node) ? only : undefined
}

/** Returns the existing volumes that every task of the service must use. */
export function listDirectories(view: ReadView, service: Service): readonly Volume[] {
  if (service.joinsVolumes !== true) return []
  return listDirectoryNames(service).flatMap((name) => findDirectory(view, service, name) ?? [])
}

/**
 * Returns the node on which a service must create its first volumes, so that the other services that mount them can run
 * there too. Returns undefined if any node is suitable.
 */
export function chooseDirectoryNode(view: ReadView, service: Service): string | undefined {
  if (service.joinsVolumes !== true || listDirectoryNames(service).length === 0) return undefined
  const partners = listPartners(view, service)
  const possible = [...view.list('node')].filter((node) => takesTasks(node) && belongsOn(service.spec?.task, node))
  const volumes = partners.flatMap(listDirectoryNames).flatMap((name) => findDirectory(view, service, name) ?? [])
  const home = possible.find(({ id }) => volumes.some((volume) => destinationOf(volume) === id))
  if (home !== undefined) return home.id
  const common = possible.filter((node) => partners.every(({ spec }) => belongsOn(spec?.task, node)))
  const best = common.find((node) => listConditions(node).length === 0) ?? common[0]
  return common.length < possible.length ? best?.id : undefined
}

/** Returns the services of a stack, including services that a running release has not created yet. */
export function listStackMembers(view: ReadView, stack: string): readonly Service[] {
  const release = view.byName('release', stack).find(({ state }) => state === ReleaseState.RUNNING)
  const planned = view
    .get('releaseContent', release?.id ?? '')
    ?.services.map(({ spec }) => ({ ...Service.create(), spec }))
  return planned ?? listOwned(view, 'service', stack)
}

/** Returns the service and all services that share a volume with it, directly or transitively. */
function listPartners(view: ReadView, service: Service): readonly Service[] {
  const members = listStackMembers(view, stackOf(service))
  const mounts = members.flatMap((member) => listDirectoryNames(member).map((name) => ({ name, member })))
  const unvisited = Map.groupBy(mounts, ({ name }) => name)
  const partners = new Set([service])
  for (const partner of partners) {
    for (const name of listDirectoryNames(partner)) {
      for (const { member } of unvisited.get(name) ?? []) partners.add(member)
      unvisited.delete(name)
    }
  }
  return [...partners]
}

/**
 * Returns groups of volumes that have the same name on different nodes and are in use by a stack, although the Compose
 * file does not ask for separate volumes.
 */
export function listSplitVolumes(view: ReadView): readonly (readonly Volume[])[] {
  return [...Map.groupBy(view.list('volume'), ({ name }) => name).values()]
    .filter((volumes) => volumes.length > 1)
    .map((volumes) => volumes.filter((volume) => tasksUsing(view, volume).some(isAlive)))
    .filter((volumes) => volumes.length > 1 && isSplitByAccident(view, volumes))
}

function isSplitByAccident(view: ReadView, volumes: readonly Volume[]): boolean {
  const name = volumes[0]?.name ?? ''
  const users = volumes.flatMap((volume) => servicesUsing(view, volume))
  const nodes = volumes.flatMap(({ nodeId }) => view.get('node', nodeId) ?? [])
  const isWritten = users.some(({ spec }) => writableMounts(spec?.task).some(({ source }) => source === name))
  const wantsOneDirectory = users.every((user) => stackOf(user) !== '' && listDirectoryNames(user).includes(name))
  const couldBeTogether = nodes.some((node) => users.every(({ spec }) => belongsOn(spec?.task, node)))
  return isWritten && wantsOneDirectory && couldBeTogether
}
