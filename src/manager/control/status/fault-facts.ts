/** Looks up the objects that faults name, and decides how far the report of each node is believed. */
import { NodeRole, type Service } from '../../../../proto/gen/objects.ts'
import type { FaultReport, Problem_Subject as Subject } from '../../../../proto/gen/status.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import {
  toNodeSubject,
  toServiceSubject,
  toUnnamedFault,
  toVolumeSubject,
  type CheckedFault,
} from '../../../shared/problems/index.ts'
import type { ReadView, TaskQuery } from '../../store/contract.ts'

interface FoundObject extends Pick<CheckedFault, 'owner' | 'serviceIds'> {
  /** The node has the object, or a task that uses it. */
  readonly isOnNode: boolean
}

/** Never throws. The object may be the corrupt one that has caused the fault, and is then shown with its id. */
export function toCheckedFault(view: ReadView, report: FaultReport, nodeId: string): CheckedFault {
  // eslint-disable-next-line essaim/no-discarded-errors -- the fault itself is still reported
  try {
    const isFromManagerNode = view.get('node', nodeId)?.role === NodeRole.MANAGER
    // A worker has no manager process, whatever it claims.
    const inManager = report.inManager && isFromManagerNode
    const fault = { ...toUnnamedFault(report, nodeId), isFromManagerNode, inManager }
    const found = findObject(view, report, nodeId)
    if (found === undefined) return fault
    return { ...fault, owner: found.owner, serviceIds: found.serviceIds, mayName: isFromManagerNode || found.isOnNode }
  } catch {
    return toUnnamedFault({ ...report, inManager: false }, nodeId)
  }
}

function findObject(view: ReadView, { objectType, objectId }: FaultReport, nodeId: string): FoundObject | undefined {
  const hasTask = (query: TaskQuery): boolean => [...view.tasks({ ...query, nodeId })].length > 0
  const toFoundService = (service: Service | undefined): FoundObject | undefined =>
    service && {
      owner: toServiceSubject(service),
      serviceIds: [service.id],
      isOnNode: hasTask({ serviceId: service.id }),
    }
  switch (objectType) {
    case 'service':
      return toFoundService(view.get('service', objectId))
    case 'task': {
      const task = view.get('task', objectId)
      const found = toFoundService(view.get('service', task?.serviceId ?? ''))
      return found && { ...found, isOnNode: task?.nodeId === nodeId }
    }
    case 'route': {
      // The id of a route starts with the name of its service. A broken route keeps no task from running.
      const [source = ''] = objectId.split('/')
      const found = toFoundService(view.get('service', source) ?? view.byName('service', source)[0])
      return found && { ...found, serviceIds: [] }
    }
    case 'network':
      return findNetwork(view, objectId, hasTask({ networkId: objectId }))
    case 'volume':
      return findVolume(view, objectId, nodeId)
    case 'node': {
      const node = view.get('node', objectId)
      return node && { owner: toNodeSubject(node), serviceIds: [], isOnNode: objectId === nodeId }
    }
    case 'stack':
      return { owner: { type: 'stack', id: '', name: objectId, stack: objectId }, serviceIds: [], isOnNode: false }
    default:
      return undefined
  }
}

function findNetwork(view: ReadView, id: string, isOnNode: boolean): FoundObject | undefined {
  const network = view.get('network', id)
  if (network === undefined) return undefined
  const { name = id, labels } = network.spec?.annotations ?? {}
  const owner: Subject = { type: 'network', id, name, stack: ownerOf(labels) }
  return { owner, serviceIds: [...view.servicesUsing('network', id)].map((service) => service.id), isOnNode }
}

function findVolume(view: ReadView, id: string, nodeId: string): FoundObject | undefined {
  const volume = view.get('volume', id)
  if (volume === undefined) return undefined
  const services = volume.claims.flatMap(({ serviceName }) => view.byName('service', serviceName))
  return {
    owner: toVolumeSubject(volume),
    serviceIds: services.map((service) => service.id),
    isOnNode: volume.nodeId === nodeId,
  }
}
