/**
 * Replicates the slot volumes of a slot that also uses a replicated volume, because a local one would prevent the
 * failover. A new volume gets the driver when it is created. Converting an existing one stops its task, so that waits
 * until the slot needs a new task anyway. Pure.
 */
import { NodeState, type Driver, type Mount, type Node, type Volume } from '../../../proto/gen/objects.ts'
import { awaitsConversion } from '../../shared/service-spec/process.ts'
import { isSlotVolume } from '../../shared/service-spec/slot-volumes.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import type { ReadView } from '../store/index.ts'
import { driverOfMount, findNameOn, GLOBAL_SLOT, isVolumeOf, servicesUsing, slotsClaiming } from './mounts.ts'
import { toUser, trackedMounts, type VolumeUser } from './mounts.ts'
import { groupOf, isAlive, isSettled, needsMove } from './moves.ts'

export const isSlotMount = (user: VolumeUser, mount: Mount): boolean =>
  isSlotVolume({ annotations: user.serviceAnnotations }, mount)

/** The space that one volume reserves says nothing about another. */
export function toSlotDriver({ name, options: { size: _size, ...options } }: Driver): Driver {
  return { name, options }
}

/** Returns the driver for the slot volumes of a task on this node, or undefined if they stay local. */
export function chooseSlotDriver(view: ReadView, user: VolumeUser, node: Node): Driver | undefined {
  if (user.slot === GLOBAL_SLOT) return undefined
  const drivers = trackedMounts(user.spec).map((mount) => {
    // A mount need not name the driver of a volume that was converted later.
    const named = view.byName('volume', findNameOn(view, user, mount.source, node))
    return named.find(({ nodeId }) => nodeId === node.id)?.driver ?? driverOfMount(mount)
  })
  const replicated = drivers.find(({ name }) => name === REPLICATED)
  return replicated && toSlotDriver(replicated)
}

/** Returns the slot whose slot volume this is, or undefined for any other volume. */
function findSlot(view: ReadView, volume: Volume): VolumeUser | undefined {
  return servicesUsing(view, volume)
    .flatMap((service) =>
      slotsClaiming(volume, service.spec?.annotations?.name ?? '').map((slot) => toUser(service, slot)),
    )
    .find((user) =>
      trackedMounts(user.spec).some((mount) => isSlotMount(user, mount) && isVolumeOf(mount.source, user, volume)),
    )
}

/** Returns the driver that a local slot volume must get before its slot's next task starts, or undefined. */
export function findDueDriver(view: ReadView, volume: Volume): Driver | undefined {
  const { name, nodeId, driver, operation, failures } = volume
  if (driver?.name === REPLICATED || volume.missing || volume.removing || volume.hasContainers) return undefined
  if (operation !== undefined && operation.kind?.$case !== 'convert') return undefined
  // After a failed conversion, the task starts on the local volume, and `status` says that it cannot fail over.
  if (failures.some((failure) => failure.nodeId === nodeId)) return undefined
  const node = view.get('node', nodeId)
  const slot = findSlot(view, volume)
  if (slot === undefined || node?.status?.state !== NodeState.READY) return undefined
  if (view.byName('volume', name).length > 1 || needsMove(view, volume)) return undefined
  return chooseSlotDriver(view, slot, node)
}

/** Returns the driver to convert the volume to now, because a new task waits for that; otherwise undefined. */
export function findAwaitedDriver(view: ReadView, volume: Volume): Driver | undefined {
  const user = isSettled(volume) ? findSlot(view, volume) : undefined
  if (user === undefined) return undefined
  // Tasks rarely wait, and choosing the driver reads all volumes of the node.
  const tasks = [...view.tasks({ serviceId: user.serviceId, slot: user.slot })]
  return tasks.some((task) => isAlive(task) && awaitsConversion(task)) ? findDueDriver(view, volume) : undefined
}

/** Returns the slot volumes that get the same driver and options when a user changes those of `volume`. */
export function listFollowers(view: ReadView, volume: Volume, driver: Driver): readonly Volume[] {
  const others = groupOf(view, volume).volumes.filter(({ id }) => id !== volume.id)
  const { slot = [], named = [] } = Object.groupBy(others, (other) => (findSlot(view, other) ? 'slot' : 'named'))
  const staysReplicated = driver.name !== REPLICATED && named.some((other) => other.driver?.name === REPLICATED)
  return staysReplicated ? [] : slot.filter(isSettled)
}
