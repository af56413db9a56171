/**
 * Chooses the hostnames of replicas with data.
 *
 * A hostname is derived from the service's name and the slot, which is also how a slot finds its data. So it needs no
 * record that `stack rm` or a restore could lose. Only data that was written under another hostname needs one.
 */
import { hash } from 'node:crypto'
import { Task, type InheritedHostname, type Service, type TaskSpec, type Volume } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { HOSTNAMES_LABEL } from '../../shared/api-types/migration-labels.ts'
import { isShortId, shortId } from '../../shared/base/ids.ts'
import { CONFINED_LABEL } from '../../shared/base/stack-labels.ts'
import type { ReadView, WriteView } from '../store/index.ts'
import { findLastRun, findSlot, hasIdentity, keepsIdentity, listSlotTasks, toSlotKey } from './slots.ts'

/** The cluster forgets the oldest inherited hostnames beyond this number. Together they take about 200 KB. */
const MAX_INHERITED = 4_096

/**
 * Returns the value of `Task.hostname`; undefined if the task has no identity, or gets its hostname in another way.
 *
 * @param task with its node and its volumes
 */
export function chooseHostname(view: ReadView, task: Task): string | undefined {
  const service = view.get('service', task.serviceId)
  if (service === undefined || !hasIdentity(service, task)) return undefined
  return findSlotHostname(view, service, task)
}

/**
 * Returns the service's task spec with the hostname of one replica, for a container that reads a copy of its data.
 *
 * @param volume one of the replica's volumes. Without it, the replica is the first one
 */
export function withReplicaHostname(view: ReadView, service: Service, volume?: Volume): TaskSpec | undefined {
  const spec = service.spec?.task
  if (!keepsIdentity(service)) return spec
  const [slot = 1] = volume?.claims.find(({ serviceName }) => serviceName === nameOf(service))?.slots ?? []
  const place = volume && { nodeId: volume.nodeId, volumeIds: [volume.id] }
  const task = { ...Task.create(), ...place, serviceId: service.id, slot, spec }
  return withHostname(spec, findSlotHostname(view, service, task))
}

export function withHostname(spec: TaskSpec | undefined, hostname: string | undefined): TaskSpec | undefined {
  if (hostname === undefined || spec?.runtime?.$case !== 'container') return spec
  return { ...spec, runtime: { $case: 'container', value: { ...spec.runtime.value, hostname } } }
}

function findSlotHostname(view: ReadView, service: Service, task: Task): string | undefined {
  if (hasOwnHostname(view, task)) return undefined
  // The allocator may not have seen the slot yet.
  const unrecorded = findSlot(service, task) ? undefined : findEarlierHostname(view, service, task)
  return unrecorded ?? findReplicaHostname(view, toReplicaName(view, service, task))
}

function findReplicaHostname(view: ReadView, replica: string): string {
  return listInherited(view).find((entry) => entry.replica === replica)?.hostname ?? deriveHostname(replica)
}

/** Users' data depends on this function, so its results must never change. They look like Docker's default. */
const deriveHostname = (replica: string): string => shortId(hash('sha256', replica))

/** Records the hostname under which the slot's data was written before the slot had an identity, if there is one. */
export function inheritHostname(view: WriteView, service: Service, task: Task): void {
  const cluster = view.cluster()
  const hostname = findEarlierHostname(view, service, task)
  if (cluster === undefined || hostname === undefined) return
  const replica = toReplicaName(view, service, task)
  if (findReplicaHostname(view, replica) === hostname) return
  const others = listInherited(view).filter((entry) => entry.replica !== replica)
  const hostnames = [...others, { replica, hostname }].slice(-MAX_INHERITED)
  view.update('cluster', { ...cluster, inherited: { hostnames } })
}

const listInherited = (view: ReadView): readonly InheritedHostname[] => view.cluster()?.inherited?.hostnames ?? []

function findEarlierHostname(view: ReadView, service: Service, task: Task): string | undefined {
  const lastRun = findLastRun(listSlotTasks(view, task))
  if (lastRun === undefined) return findMigratedHostname(service, task)
  if (hasOwnHostname(view, lastRun)) return undefined
  const hostname = lastRun.hostname ?? shortId(lastRun.status?.container?.containerId ?? '')
  return isShortId(hostname) ? hostname : undefined
}

/** A deployer must not choose the hostname, because the Engine API finds containers by it. */
function findMigratedHostname({ spec }: Service, { slot }: Task): string | undefined {
  const labels = spec?.annotations?.labels ?? {}
  const hostname = labels[HOSTNAMES_LABEL]?.split(',')[slot - 1] ?? ''
  return isShortId(hostname) && !(CONFINED_LABEL in labels) ? hostname : undefined
}

/** Returns true if the task's spec sets a hostname, or the task has its node's. */
function hasOwnHostname(view: ReadView, { spec }: Task): boolean {
  if (spec?.runtime?.$case !== 'container' || spec.runtime.value.hostname !== '') return true
  return spec.networks.some(({ target }) => view.get('network', target)?.spec?.driver?.name === 'host')
}

/**
 * Returns the value of `InheritedHostname.replica`. A global service's data outlasts the id of its node, when the
 * machine joins again or a backup is restored on another one.
 */
function toReplicaName(view: ReadView, service: Service, task: Task): string {
  const firstOwners = task.volumeIds.flatMap((id) => view.get('volume', id)?.origin?.nodeIds[0] ?? [])
  const nodeId = firstOwners.find((id) => id !== task.nodeId) ?? task.nodeId
  return `${nameOf(service)}.${toSlotKey({ ...task, nodeId })}`
}
