/**
 * Keeps a worker's data away from services whose constraints exclude that worker. Pure.
 *
 * Any node can report a volume of any name, and a service may execute files from its volumes. See "Data that a worker
 * supplies" in docs/design/volumes.md.
 */
import { NodeRole, type Node, type TaskSpec, type Volume } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { belongsOn } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { listStackMembers } from './directories.ts'
import { expandFor, findNameOn, mountsVolume, nameOfNode, serviceNameOf, toUser, trackedMounts } from './mounts.ts'
import type { NodeName, VolumeUser } from './mounts.ts'
import { destinationOf } from './operations.ts'

/** A volume that a task may use only with an admin's consent. */
export interface UntrustedVolume {
  readonly volume: Volume
  readonly supplier: NodeName
}

const stackOfTask = ({ serviceAnnotations }: VolumeUser): string => ownerOf(serviceAnnotations?.labels)

/**
 * Returns `Volume.suppliedBy` for data that is known only from this node's report. Managers are trusted, so they are
 * not recorded as suppliers.
 */
export function toSupplier(node: Node): NodeName | undefined {
  return node.role === NodeRole.MANAGER ? undefined : nameOfNode(node)
}

/**
 * Returns the node that supplied the volume's data. Returns undefined if the data was accepted for this stack, or if
 * the managers placed the volume on its node for this stack.
 */
export function findSupplier(view: ReadView, volume: Volume, stack: string): NodeName | undefined {
  if (volume.acceptedBy.includes(stack)) return undefined
  if (volume.suppliedBy !== undefined) return volume.suppliedBy
  // The epoch of an unclaimed volume rises only when a user moves or restores it, so the user has chosen the node.
  const isAssigned = volume.claims.length === 0 ? volume.epoch > 0 : isClaimedBy(view, volume, stack)
  return isAssigned ? undefined : { nodeId: volume.nodeId, hostname: volume.hostname }
}

/**
 * Returns true if a service of the stack has claimed the volume. Ignores the volume's labels, because they come from
 * its node, which is not trusted.
 */
function isClaimedBy(view: ReadView, { origin, claims }: Volume, stack: string): boolean {
  if (origin?.stack === stack) return true
  return claims.some(({ serviceName }) => {
    const [service] = view.byName('service', serviceName)
    if (service !== undefined) return ownerOf(service.spec?.annotations?.labels) === stack
    return !origin?.stack && serviceName.startsWith(`${stack}_`)
  })
}

const hasConstraints = (spec: TaskSpec | undefined): boolean => (spec?.placement?.constraints.length ?? 0) > 0

/**
 * Returns true if the node is a worker that the spec's constraints exclude. Any constraint excludes a removed node,
 * because its labels and role are no longer known.
 */
function excludesWorker(view: ReadView, spec: TaskSpec | undefined, { nodeId }: NodeName): boolean {
  const node = view.get('node', nodeId)
  return node === undefined ? hasConstraints(spec) : node.role !== NodeRole.MANAGER && !belongsOn(spec, node)
}

/**
 * Returns the volumes that the task would mount, and whose data comes from a worker that its constraints exclude.
 *
 * @param nodeId the node to which the task is bound; '' if the task may run on any node
 */
export function listUntrustedOn(view: ReadView, task: VolumeUser, nodeId: string): readonly UntrustedVolume[] {
  if (!hasConstraints(task.spec)) return []
  const bound = view.get('node', nodeId)
  const toName = (source: string): string =>
    bound ? findNameOn(view, task, source, bound) : expandFor(source, task, { nodeId, hostname: '' })
  const isReachable = (volume: Volume): boolean => {
    const node = view.get('node', destinationOf(volume))
    return node !== undefined && (nodeId === '' ? belongsOn(task.spec, node) : node.id === nodeId)
  }
  return trackedMounts(task.spec)
    .flatMap(({ source }) => view.byName('volume', toName(source)))
    .filter(isReachable)
    .flatMap((volume) => {
      const supplier = findSupplier(view, volume, stackOfTask(task))
      return supplier && excludesWorker(view, task.spec, supplier) ? { volume, supplier } : []
    })
}

export function formatUntrusted({ volume, supplier }: UntrustedVolume, serviceName: string): string {
  return (
    `volume ${volume.name} has data from node ${supplier.hostname}, which the constraints of ${serviceName} exclude, ` +
    'and which was never asked to store it for this stack'
  )
}

export function adviseOnUntrusted({ volume }: UntrustedVolume): string {
  return `an admin accepts the data with "essaim volume move ${volume.id} NODE", or deletes it with "essaim volume rm --force ${volume.id}"`
}

export function withAcceptance(volume: Volume, stack: string): Volume {
  return volume.acceptedBy.includes(stack) ? volume : { ...volume, acceptedBy: [...volume.acceptedBy, stack] }
}

/**
 * Marks the data as accepted for the stack of the claiming task, if every service of the stack that mounts the volume
 * may run on the supplier. The scheduler could have created the volume on that node anyway, so later moves need no
 * consent.
 */
export function withImpliedAcceptance(view: ReadView, volume: Volume, task: VolumeUser): Volume {
  const { suppliedBy } = volume
  const stack = stackOfTask(task)
  if (suppliedBy === undefined || volume.acceptedBy.includes(stack)) return volume
  const services = [...view.byName('service', serviceNameOf(task)), ...listStackMembers(view, stack)]
  const users = [task, ...services.map((service) => toUser(service, task.slot))]
  const isExcluded = users.some((user) => mountsVolume(user, volume) && excludesWorker(view, user.spec, suppliedBy))
  return isExcluded ? volume : withAcceptance(volume, stack)
}
