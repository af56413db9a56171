/** Allocates and writes objects within a store transaction. */
import { StoredTaskCause, TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { findLoginServices } from '../http-services.ts'
import { keepsIdentity } from '../identity/index.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import type { Holding } from './allocations.ts'
import type { Follower } from './follow.ts'
import { allocateNetwork, isAllocated } from './networks.ts'
import { allocateNode } from './nodes.ts'
import { allocateService, withoutDroppedPorts } from './services.ts'
import { SlotAllocator } from './slots.ts'
import { allocateTask } from './tasks.ts'

/** Addresses that a transaction has taken. They are freed if the transaction fails. */
export type Taken = Holding[]

/** Returns true if subnets can be chosen, because a node has reported which ones it uses. */
export function knowsLocalSubnets(view: ReadView): boolean {
  for (const node of view.list('node')) if (node.description !== undefined) return true
  return false
}

export function writeNetworks(view: WriteView, ids: readonly string[], { allocations }: Follower): void {
  for (const id of ids) {
    const network = view.get('network', id)
    if (network === undefined || isAllocated(network)) continue
    const next = allocateNetwork(view, network, allocations.lingeringSubnets())
    if (isAllocated(next) || next.allocationError !== network.allocationError) view.update('network', next)
  }
}

export function writeNodes(
  view: WriteView,
  ids: readonly string[],
  { allocations, ordinals }: Follower,
  taken: Taken,
): void {
  for (const id of ids) {
    const node = view.get('node', id)
    if (node === undefined) continue
    const changed = allocateNode(node, view, allocations, ordinals)
    if (changed === undefined) continue
    for (const { networkId, addresses } of changed.attachments) {
      if (!node.attachments.some((known) => known.networkId === networkId))
        taken.push(...addresses.map((address) => ({ networkId, address })))
    }
    view.update('node', changed)
  }
}

export function writeServices(view: WriteView, ids: readonly string[], follower: Follower, taken: Taken): void {
  const logins = view.cluster()?.http?.enabled === true ? findLoginServices(view) : new Set<string>()
  for (const id of ids) {
    const service = view.get('service', id)
    if (service === undefined) continue
    if (hasSlots(service)) follower.slots.add(id)
    const outcome = allocateService(service, view, follower.allocations, logins.has(id))
    if (outcome.kind === 'failed') {
      follower.failService(id, outcome.reason)
      const endpoint = withoutDroppedPorts(service, view)
      if (endpoint !== undefined) view.update('service', { ...service, endpoint })
      continue
    }
    follower.serviceErrors.delete(id)
    if (outcome.kind === 'unchanged') {
      follower.plugins.cancel(`service:${id}`)
      continue
    }
    const known = service.endpoint?.virtualIps ?? []
    taken.push(
      ...outcome.endpoint.virtualIps.filter(
        ({ networkId }) => !known.some((virtual) => virtual.networkId === networkId),
      ),
    )
    view.update('service', { ...service, endpoint: outcome.endpoint })
  }
}

const hasSlots = (service: Service): boolean => service.identities !== undefined || keepsIdentity(service)

function openSlots(view: WriteView, serviceId: string, follower: Follower, taken: Taken): SlotAllocator | undefined {
  const service = view.get('service', serviceId)
  return service && hasSlots(service) ? new SlotAllocator(view, service, follower.allocations, taken) : undefined
}

/** Records the addresses of these services' replicas with data, and passes them on to the tasks that wait for them. */
export function writeSlots(view: WriteView, serviceIds: readonly string[], follower: Follower, taken: Taken): void {
  for (const id of serviceIds) {
    const slots = openSlots(view, id, follower, taken)
    slots?.settleAll()
    if (slots?.failure !== undefined) follower.failService(id, slots.failure)
  }
}

/** Allocates tasks. If that fails, the task's status says why, and the task waits for a change that may help. */
export function writeTasks(
  view: WriteView,
  ids: readonly string[],
  follower: Follower,
  nowMs: number,
  taken: Taken,
): void {
  for (const id of ids) {
    const task = view.get('task', id)
    if (
      task === undefined ||
      (task.status?.state ?? TaskState.NEW) !== TaskState.NEW ||
      task.desiredState > TaskState.COMPLETE
    )
      continue
    const slots = openSlots(view, task.serviceId, follower, taken)
    const outcome = allocateTask(task, view, follower.allocations, {
      serviceError: follower.serviceErrors.get(task.serviceId),
      slotAddresses: slots?.addressesFor(task) ?? [],
      nowMs,
    })
    if (outcome.kind === 'allocated') {
      taken.push(...outcome.holdings)
      view.update('task', outcome.task)
      slots?.settle(outcome.task)
      continue
    }
    follower.block(id, outcome.networkId ?? task.serviceId)
    if (task.status?.error !== outcome.reason) view.update('task', refused(task, outcome.reason, nowMs))
  }
}

function refused(task: Task, reason: string, nowMs: number): Task {
  const status = {
    state: TaskState.NEW,
    message: 'created',
    container: undefined,
    ports: [],
    appliedBy: '',
    appliedAtMs: nowMs,
    ...task.status,
  }
  return {
    ...task,
    status: { ...status, timestampMs: nowMs, error: reason, cause: StoredTaskCause.create({ code: 'no-address' }) },
  }
}
