/** Finds out which volumes the tasks of a service mount, and which slots claim a volume. Pure. */
import {
  MountType,
  TaskState,
  type Mount,
  type Node,
  type Service,
  type Task,
  type TaskSpec,
  type Volume,
} from '../../../proto/gen/objects.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { expandTemplate } from '../../shared/service-spec/templates.ts'
import { isHalted } from '../../shared/service-spec/stops.ts'
import { volumeKeys, type ReadView } from '../store/index.ts'
import { driverOfMount, mountsOf, trackedMounts } from '../../shared/volumes/tracked-mounts.ts'
import { MOVE_LABEL } from '../../shared/service-spec/labels.ts'

export { driverOfMount, trackedMounts }

/** The slot number that all tasks of a global service have. */
export const GLOBAL_SLOT = 0

/** The fields of a task that decide which volumes it mounts. */
export type VolumeUser = Pick<Task, 'serviceId' | 'serviceAnnotations' | 'slot' | 'spec'>
type Slot = Pick<Task, 'serviceAnnotations' | 'slot'>
export type NodeName = Pick<Volume, 'nodeId' | 'hostname'>

export const serviceNameOf = ({ serviceAnnotations }: Slot): string => serviceAnnotations?.name ?? ''
export const nameOfNode = ({ id, description }: Node): NodeName => ({
  nodeId: id,
  hostname: description?.hostname ?? '',
})

/** Returns how a command must name the node: by its id, if another node has the same name. */
export function referenceOf(view: ReadView, nodeId: string): string {
  const hostname = view.get('node', nodeId)?.description?.hostname ?? nodeId
  return view.byName('node', hostname).length > 1 ? nodeId : hostname
}
export const movePolicyOf = (service: Service | undefined): string | undefined =>
  service?.spec?.annotations?.labels[MOVE_LABEL]

export function toUser({ id, spec }: Service, slot: number): VolumeUser {
  return { serviceId: id, serviceAnnotations: spec?.annotations, slot, spec: spec?.task }
}

/** Returns true if the service's tasks must run where their data is. */
export function keepsData(service: Service): boolean {
  return trackedMounts(service.spec?.task).length > 0 && movePolicyOf(service) !== 'cache'
}

/** Returns the paths that the image of a running or stopped task declares as volumes. */
export function listImageVolumes(view: ReadView, { id }: Service): readonly string[] {
  const [running] = view.tasks({ serviceId: id, desiredState: TaskState.RUNNING })
  const task = running ?? [...view.tasks({ serviceId: id })].find(isHalted)
  return task?.status?.container?.imageVolumes?.split(',') ?? []
}

/** Returns the mounts through which two tasks with this spec could write to the same files. */
export function writableMounts(spec: TaskSpec | undefined): readonly Mount[] {
  return mountsOf(spec).filter(
    ({ type, source, readOnly }) =>
      !readOnly && source !== '' && (type === MountType.VOLUME || type === MountType.BIND),
  )
}

/**
 * Expands a template in a mount as the node would. Returns an invalid template unchanged, because the node will reject
 * the task anyway.
 */
export function expandFor(text: string, user: VolumeUser, { nodeId, hostname }: NodeName): string {
  try {
    return expandTemplate(text, {
      service: { id: user.serviceId, name: serviceNameOf(user), labels: user.serviceAnnotations?.labels ?? {} },
      node: { id: nodeId, hostname, os: 'linux', architecture: '' },
      task: { id: '', name: '', slot: user.slot === GLOBAL_SLOT ? nodeId : String(user.slot) },
    })
  } catch (error) {
    if (hasCode(error, 'bad-template')) return text
    throw error
  }
}

type NamedVolume = NodeName & Pick<Volume, 'name' | 'namedFor'>

/**
 * Returns true if a mount's source refers to this volume. A volume keeps its name when its owner's hostname or id
 * changes, so a template is also expanded for the node in `namedFor`.
 */
export function isVolumeOf(source: string, user: VolumeUser, volume: NamedVolume): boolean {
  // Callers compare many mounts with many volumes. The text before the first action spares most of the expansions.
  const [start = ''] = source.split('{{', 1)
  if (!volume.name.startsWith(start.trimEnd())) return false
  return [volume, volume.namedFor].some((node) => node !== undefined && expandFor(source, user, node) === volume.name)
}

/** Returns true if the task would mount this volume when it runs on the volume's node. */
export function mountsVolume(user: VolumeUser, volume: NamedVolume): boolean {
  return trackedMounts(user.spec).some(({ source }) => isVolumeOf(source, user, volume))
}

/**
 * Returns the name of the volume that a mount uses on the node. A volume that the slot has claimed takes precedence,
 * even if the template now expands to a different name.
 */
export function findNameOn(view: ReadView, user: VolumeUser, source: string, node: Node): string {
  const here = nameOfNode(node)
  const name = expandFor(source, user, here)
  if (!source.includes('{{')) return name
  const isNamedForHere = ({ hostname, namedFor }: Volume): boolean =>
    namedFor === undefined && hostname === here.hostname
  const known = view
    .byName('volume', volumeKeys.node(node.id))
    .filter((volume) => volume.nodeId === node.id)
    .filter((volume) => (isNamedForHere(volume) ? volume.name === name : isVolumeOf(source, user, volume)))
  // The slot may have several matches. All tasks of a global service have the same slot number, so a volume that was
  // restored from another node carries the same claim.
  const own = known.filter((volume) => slotsClaiming(volume, serviceNameOf(user)).includes(user.slot))
  const names = (own.length > 0 ? own : known).map((volume) => volume.name)
  return names.includes(name) ? name : (names[0] ?? name)
}

/** Returns the volume with another owner, or with its owner's new hostname. */
export function withOwner(volume: Volume, owner: NodeName): Volume {
  const { name, nodeId, hostname } = volume
  const isOutdated =
    (nodeId !== owner.nodeId && name.includes(nodeId)) || (hostname !== owner.hostname && name.includes(hostname))
  return { ...volume, ...owner, ...(isOutdated && { namedFor: volume.namedFor ?? { nodeId, hostname } }) }
}

export function slotsClaiming({ claims }: Volume, serviceName: string): readonly number[] {
  return claims.find((claim) => claim.serviceName === serviceName)?.slots ?? []
}

/** Returns the volume with the slot's claim added or removed. Returns the same object if nothing changes. */
export function withClaim(volume: Volume, user: Slot, isClaimed: boolean): Volume {
  const serviceName = serviceNameOf(user)
  const before = slotsClaiming(volume, serviceName)
  const mayLeave = volume.claims.some((claim) => claim.serviceName === serviceName && claim.mayLeave)
  // When a slot is assigned to its data again, its permission to leave the data expires.
  if (before.includes(user.slot) === isClaimed && !(isClaimed && mayLeave)) return volume
  const rest = before.filter((slot) => slot !== user.slot)
  const slots = isClaimed ? [...rest, user.slot].sort((a, b) => a - b) : rest
  const claim = { serviceName, slots, ...(mayLeave && !isClaimed && { mayLeave }) }
  const others = volume.claims.filter((claim) => claim.serviceName !== serviceName)
  return { ...volume, claims: slots.length === 0 ? others : [...others, claim] }
}

/** A cache by service object. It never goes stale, because stored objects are immutable. */
const volumeNames = new WeakMap<Service, ReadonlySet<string>>()

/**
 * Returns the names of the volumes that slot 1 of the service would mount. Templates are expanded without a node, so
 * only names that are the same on every node are meaningful.
 */
export function listVolumeNames(service: Service): ReadonlySet<string> {
  const user = toUser(service, 1)
  const names =
    volumeNames.get(service) ??
    new Set(trackedMounts(user.spec).map(({ source }) => expandFor(source, user, { nodeId: '', hostname: '' })))
  volumeNames.set(service, names)
  return names
}

/**
 * Returns a service that needs the volume's data. Either the service uses the volume, or it mounts this name without a
 * claim yet, so that its next task will look for the volume.
 */
export function findNeedingService(view: ReadView, volume: Volume): Service | undefined {
  const [user] = servicesUsing(view, volume)
  if (user) return user
  const hasClaim = ({ spec }: Service): boolean =>
    view.byName('volume', volumeKeys.service(spec?.annotations?.name ?? '')).some(({ name }) => name === volume.name)
  return [...view.list('service')].find(
    (service) => listVolumeNames(service).has(volume.name) && keepsData(service) && !hasClaim(service),
  )
}

/** Returns the existing services that claim the volume and still mount it. They may have no tasks at present. */
export function servicesUsing(view: ReadView, volume: Volume): readonly Service[] {
  return volume.claims.flatMap(({ serviceName, slots }) =>
    view
      .byName('service', serviceName)
      .filter((service) => slots.some((slot) => mountsVolume(toUser(service, slot), volume))),
  )
}
