/** Determines which data a service would no longer see with a new spec. Pure. */
import { isDeepStrictEqual } from 'node:util'
import { MountType, type DataPlace, type Mount, type Service, type ServiceSpec } from '../../../proto/gen/objects.ts'
import type { Volume } from '../../../proto/gen/objects.ts'
import {
  listCoveredDirectories,
  listDataMounts,
  locateDirectory,
  toDirectorySource,
  toMountKey,
} from '../../shared/service-spec/data-mounts.ts'
import { DATABASES, toServer } from '../../shared/service-spec/databases.ts'
import { belongsOn } from '../placement/index.ts'
import { containerOf } from '../facts/service-state.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { hostnameOf } from './binding.ts'
import { describeLostData, runsDatabase } from './databases.ts'
import { expandFor, isVolumeOf, movePolicyOf, slotsClaiming, toUser, trackedMounts } from './mounts.ts'
import { cleanSource, isDatabasePlace, listPlaces } from './places.ts'

/** Returns true if the node has reported that the volume or host directory is empty. */
export type IsEmpty = (nodeId: string, source: string) => boolean

type NodeDirectory = Pick<DataPlace, 'nodeId' | 'source'>

const PER_SERVICE = /\.Service\.(Name|ID)/

const isRenamed = ({ spec }: Service, next: ServiceSpec): boolean => spec?.annotations?.name !== next.annotations?.name

/** Returns a clause such as "would start without its data in db", if the service runs a database and would lose it. */
export function describeLostDatabase(view: ReadView, service: Service, next: ServiceSpec): string | undefined {
  const places = listPlaces(view, service).filter((place) => isDatabasePlace(place) && !place.mayLeave)
  // No node has reported the location of the database yet, so only the specs can be compared.
  if (places.length === 0) return runsDatabase(view, service) ? describeLostData(service.spec, next) : undefined
  const lost = places.find((place) => !findsDatabase(view, service, next, place))
  if (lost === undefined) return undefined
  const isMounted = listDataMounts(next.task).some((mount) => isSourceOf(view, { ...service, spec: next }, mount, lost))
  const reason = isMounted ? ", because the mount or the server's directory has another path" : ''
  return `would start without its data in ${lost.source}${reason}`
}

/**
 * Returns true if the server would still find its database with the spec `next`. A new image may also change the data
 * directory, but only the node can detect that.
 */
function findsDatabase(view: ReadView, service: Service, next: ServiceSpec, place: DataPlace): boolean {
  const before = listServerDirectories(service.spec, place)
  const after = listServerDirectories(next, place)
  const paths = isDeepStrictEqual(before, after) ? [place.path] : after
  return paths.some((path) => {
    const found = locateDirectory(next.task, expandIn(view, service, path, place))
    if (found === undefined || !isSourceOf(view, { ...service, spec: next }, found.mount, place)) return false
    return expandIn(view, service, found.below, place) === place.directory
  })
}

function listServerDirectories(spec: ServiceSpec | undefined, { kind }: DataPlace): readonly string[] {
  const database = DATABASES.find((each) => each.kind === kind)
  const container = containerOf(spec)
  if (database === undefined || container === undefined) return []
  return toServer(database, container, [[...container.command, ...container.args].join(' ')]).directories
}

const expandIn = (view: ReadView, service: Service, text: string, { slot, nodeId }: DataPlace): string =>
  expandFor(text, toUser(service, slot), { nodeId, hostname: hostnameOf(view, nodeId) })

function isSourceOf(view: ReadView, service: Service, { source }: Mount, place: DataPlace): boolean {
  const volume = view.get('volume', place.volumeId)
  if (volume !== undefined) return isVolumeOf(source, toUser(service, place.slot), volume)
  return cleanSource(expandIn(view, service, source, place)) === place.source
}

/**
 * Returns the mounts that may contain files, and that `next` removes or mounts at a different path. Skips database
 * mounts, which `describeLostDatabase` covers.
 */
export function listLeftMounts(
  view: ReadView,
  service: Service,
  next: ServiceSpec,
  isEmpty: IsEmpty,
): readonly Mount[] {
  if (movePolicyOf(service) === 'cache') return []
  const kept = new Set(containerOf(next)?.mounts.map(toMountKey))
  const databases = listPlaces(view, service).filter(isDatabasePlace)
  return listDataMounts(service.spec?.task)
    .filter((mount) => !kept.has(toMountKey(mount)) || (isRenamed(service, next) && PER_SERVICE.test(mount.source)))
    .filter((mount) => !databases.some((place) => isSourceOf(view, service, mount, place)))
    .filter((mount) => mayHaveFiles(view, service, mount, isEmpty))
}

/**
 * Returns the directories that may contain files and that a new mount in `next` would hide, such as
 * `shop_data/uploads`.
 */
export function listHiddenDirectories(
  view: ReadView,
  service: Service,
  next: ServiceSpec,
  isEmpty: IsEmpty,
): readonly string[] {
  if (movePolicyOf(service) === 'cache') return []
  const kept = new Set(listDataMounts(next.task).map(toMountKey))
  return listCoveredDirectories(service.spec?.task, next.task)
    .filter(({ mount }) => kept.has(toMountKey(mount)))
    .filter((directory) =>
      mayHaveFiles(view, service, directory.mount, (nodeId, source) =>
        isEmpty(nodeId, toDirectorySource({ ...directory, mount: { ...directory.mount, source } })),
      ),
    )
    .map(({ mount, below }) => `${mount.source}/${below}`)
}

/** Returns false if the nodes have reported the mount's source as empty, wherever the service has used it. */
export function mayHaveFiles(view: ReadView, service: Service, mount: Mount, isEmpty: IsEmpty): boolean {
  const { source } = mount
  if (mount.type === MountType.BIND) {
    const users = [...view.tasks({ serviceId: service.id }), ...listPlaces(view, service)]
    return users.some(({ nodeId }) => view.get('node', nodeId) !== undefined && !isEmpty(nodeId, source))
  }
  // Nodes do not inspect the volumes of file servers or plugins, so assume that these contain files.
  if (!trackedMounts(service.spec?.task).includes(mount)) return true
  const name = service.spec?.annotations?.name ?? ''
  const claimed = view.byName('volume', volumeKeys.service(name))
  const isMounted = (volume: Volume): boolean =>
    slotsClaiming(volume, name).some((slot) => isVolumeOf(source, toUser(service, slot), volume))
  return claimed.filter(isMounted).some((volume) => !isEmpty(volume.nodeId, volume.name))
}

/**
 * Returns a non-empty host directory that the service could lose with the spec `next`. That is the case if `next`
 * excludes the directory's node, or no longer pins the service to it.
 */
export function findLeftDirectory(
  view: ReadView,
  service: Service,
  next: ServiceSpec,
  isEmpty: IsEmpty,
): NodeDirectory | undefined {
  const before = service.spec?.task
  const keepsConstraints = isDeepStrictEqual(before?.placement?.constraints, next.task?.placement?.constraints)
  if (movePolicyOf(service) === 'cache' || (keepsConstraints && !isRenamed(service, next))) return undefined
  const listNodes = (spec: ServiceSpec['task']) =>
    [...view.list('node')].filter((node) => belongsOn(spec, node)).map(({ id }) => id)
  const earlierNodes = listNodes(before)
  const laterNodes = listNodes(next.task)
  if (service.spec?.mode?.mode?.$case === 'global') {
    const moves = laterNodes.some((id) => !earlierNodes.includes(id))
    const leftNodes = moves ? earlierNodes.filter((id) => !laterNodes.includes(id)) : []
    const directories = listDataMounts(before).filter(({ type }) => type === MountType.BIND)
    return leftNodes
      .flatMap((nodeId) => directories.map(({ source }) => ({ nodeId, source })))
      .find(({ nodeId, source }) => !isEmpty(nodeId, source))
  }
  // A renamed service is a new object, which has no record of the node that the old service ran on.
  const isUnpinned = (earlierNodes.length === 1 || isRenamed(service, next)) && laterNodes.length > 1
  return listPlaces(view, service)
    .filter((place) => !isDatabasePlace(place) && !isEmpty(place.nodeId, place.source))
    .find(({ nodeId }) => earlierNodes.includes(nodeId) && (isUnpinned || !laterNodes.includes(nodeId)))
}
