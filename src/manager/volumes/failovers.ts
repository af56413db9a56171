/** Tells from the store whether a replicated volume fails over by itself. The leader's `Arbiter` decides it. Pure. */
import type { Service, Volume } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { wouldTakeOver } from '../../shared/replication/index.ts'
import { findStopOrder, staysStopped } from '../../shared/service-spec/stops.ts'
import { belongsOn, takesTasks } from '../placement/index.ts'
import type { ReadView } from '../store/index.ts'
import { servicesUsing, slotsClaiming } from './mounts.ts'
import { groupOf } from './moves.ts'

/**
 * Returns true if a user has stopped the volume's services, and no task needs its data. A failover could then only
 * lose the last writes, which the owner brings back if it returns.
 */
export function awaitsStart(view: ReadView, volume: Volume): boolean {
  const hasStoppedSlot = (service: Service): boolean =>
    slotsClaiming(volume, nameOf(service)).some((slot) => keepsSlotStopped(view, service, slot))
  if (view.get('node', volume.nodeId) === undefined || !servicesUsing(view, volume).some(hasStoppedSlot)) return false
  return groupOf(view, volume).tasks.every(({ serviceId, slot }) => {
    const service = view.get('service', serviceId)
    return service !== undefined && keepsSlotStopped(view, service, slot)
  })
}

function keepsSlotStopped(view: ReadView, service: Service, slot: number): boolean {
  return (
    staysStopped(service) && findStopOrder(service, String(slot)) !== undefined && !isStartedByRelease(view, service)
  )
}

/** A release may need the data before it ends the stop, for a restore point or a migration. */
function isStartedByRelease(view: ReadView, service: Service): boolean {
  return view
    .byName('release', stackOf(service.spec?.annotations?.labels))
    .filter(({ endedAtMs }) => endedAtMs === 0)
    .flatMap(({ id }) => view.get('releaseContent', id)?.services ?? [])
    .some(({ name, endsStop }) => name === nameOf(service) && endsStop === true)
}

/** Returns the volumes that have a standby, but do not fail over because their services are stopped. */
export function listWaitingFailovers(view: ReadView): readonly Volume[] {
  return [...view.list('volume')].filter(
    (volume) => volume.replication?.copies.some(wouldTakeOver) === true && awaitsStart(view, volume),
  )
}

/**
 * Returns the id of a node that may take the volume's group over; undefined if none may. Among several, the cluster
 * chooses the one with the newest data, which the store does not know.
 */
export function findFailoverNode(view: ReadView, volume: Volume): string | undefined {
  const { volumes: members, services } = groupOf(view, volume)
  const volumes = members.filter(({ removing }) => !removing)
  const mayTakeOver = (nodeId: string): boolean => {
    const node = view.get('node', nodeId)
    return (
      node !== undefined &&
      takesTasks(node) &&
      services.every(({ spec }) => belongsOn(spec?.task, node)) &&
      volumes.every(({ replication }) =>
        replication?.copies.some((replica) => replica.nodeId === nodeId && wouldTakeOver(replica)),
      )
    )
  }
  return volume.replication?.copies.map(({ nodeId }) => nodeId).find(mayTakeOver)
}

/** For a volume whose node is down: returns true if another node is taking it over, or is about to. */
export function expectsFailover(view: ReadView, volumeId: string): boolean {
  const volume = view.get('volume', volumeId)
  if (volume?.replication === undefined) return false
  if (volume.operation?.kind?.$case === 'takeover') return true
  return !awaitsStart(view, volume) && findFailoverNode(view, volume) !== undefined
}
