/** Decides when a slot may leave its data behind, and start with an empty volume. Pure. */
import { NodeState, TaskState, type Service, type Volume } from '../../../proto/gen/objects.ts'
import { volumeKeys, type WriteView, type ReadView } from '../store/index.ts'
import { movePolicyOf, slotsClaiming } from './mounts.ts'
import { MOVE_LABEL } from '../../shared/service-spec/labels.ts'
import { listPlaces, withPermissionToLeave } from './places.ts'

/** At most this many volumes get the permission, because the changes must fit into the service update's transaction. */
const MAX_PERMITTED = 90

const nameOf = (service: Service | undefined): string => service?.spec?.annotations?.name ?? ''

/**
 * Returns true if a slot may leave its data behind and start with empty volumes.
 *
 * @param volumes the volumes that the slot has claimed
 */
export function mayLeaveData(service: Service | undefined, volumes: readonly Volume[]): boolean {
  const policy = movePolicyOf(service)
  if (policy !== 'empty') return policy === 'cache'
  return volumes.some(({ claims }) => claims.some((claim) => claim.serviceName === nameOf(service) && claim.mayLeave))
}

/**
 * Allows slots to start with empty volumes when an update sets `essaim.volume.move=empty`, and returns a note for the
 * user.
 *
 * The permission covers only the volumes that the tasks are waiting for at that moment. It expires when the slot is
 * assigned to a node.
 *
 * @param service the service after the update; the view still contains the previous version
 */
export function permitEmptyStart(view: WriteView, service: Service): readonly string[] {
  const isNew = getsEmptyLabel(view, service)
  if (!isNew) return []
  const name = nameOf(service)
  const pending = [...view.tasks({ serviceId: service.id })].filter(
    ({ status, desiredState }) => status?.state === TaskState.PENDING && desiredState <= TaskState.COMPLETE,
  )
  const isAwaited = (volume: Volume): boolean =>
    volume.missing ||
    (view.get('node', volume.nodeId)?.status?.state ?? NodeState.DOWN) === NodeState.DOWN ||
    pending.some((task) => task.volumeNodeId === volume.nodeId && slotsClaiming(volume, name).includes(task.slot))
  const awaited = view.byName('volume', volumeKeys.service(name)).filter(isAwaited).slice(0, MAX_PERMITTED)
  for (const volume of awaited) {
    const claims = volume.claims.map((claim) => (claim.serviceName === name ? { ...claim, mayLeave: true } : claim))
    view.update('volume', { ...volume, claims })
  }
  const places = listPlaces(view, service)
  const sources =
    awaited.length > 0
      ? awaited.map((volume) => `${volume.name}@${volume.hostname}`)
      : [...new Set(places.map(({ source }) => source))]
  const effect =
    sources.length === 0
      ? 'has no effect, because no task waits for its data now'
      : `counts once, for ${sources.join(', ')}`
  return [
    `${name}: the label ${MOVE_LABEL}=empty ${effect}; a cache that may always start empty needs ${MOVE_LABEL}=cache`,
  ]
}

const getsEmptyLabel = (view: ReadView, service: Service): boolean =>
  movePolicyOf(service) === 'empty' && movePolicyOf(view.get('service', service.id)) !== 'empty'

/**
 * Grants the same permission as `permitEmptyStart` for the service's databases and host directories. The permission
 * expires when a node next reports the data locations of a running task.
 */
export function withEmptyStart(view: ReadView, service: Service): Service {
  return getsEmptyLabel(view, service) ? withPermissionToLeave(service, true) : service
}
