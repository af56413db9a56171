/** Allocates and writes one object within a store transaction. */
import { StoredTaskCause, TaskState, type Service, type Task } from '../../../proto/gen/objects.ts'
import { keepsIdentity } from '../identity/index.ts'
import { listAwaitedPorts } from '../facts/published-ports.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import type { Follower } from './follow.ts'
import { allocateNetwork, isAllocated } from './networks.ts'
import { allocateNode } from './nodes.ts'
import { allocateService, withoutDroppedPorts } from './services.ts'
import { SlotAllocator } from './slots.ts'
import { allocateTask } from './tasks.ts'

/** Returns true if subnets can be chosen, because a node has reported which ones it uses. */
export function knowsLocalSubnets(view: ReadView): boolean {
  for (const node of view.list('node')) if (node.description !== undefined) return true
  return false
}

export function writeNetwork(view: WriteView, id: string, { allocations }: Follower): void {
  const network = view.get('network', id)
  if (network === undefined || isAllocated(network)) return
  const next = allocateNetwork(view, network, allocations.lingeringSubnets())
  if (isAllocated(next) || next.allocationError !== network.allocationError) view.update('network', next)
}

export function writeNode(view: WriteView, id: string, { allocations, ordinals }: Follower): void {
  const node = view.get('node', id)
  const changed = node && allocateNode(node, view, allocations, ordinals)
  if (changed !== undefined) view.update('node', changed)
}

/** @param isLogin whether the proxies ask this service about logins */
export function writeService(view: WriteView, id: string, follower: Follower, isLogin: boolean): void {
  const service = view.get('service', id)
  if (service === undefined) return
  if (hasSlots(service)) follower.slots.add(id)
  if (listAwaitedPorts(service).length > 0) follower.awaitingPorts.add(id)
  else follower.awaitingPorts.delete(id)
  const outcome = allocateService(service, view, follower.allocations, isLogin)
  if (outcome.kind === 'failed') {
    follower.failService(id, outcome.reason)
    const endpoint = withoutDroppedPorts(service, view)
    if (endpoint !== undefined) view.update('service', { ...service, endpoint })
    return
  }
  follower.serviceErrors.delete(id)
  if (outcome.kind === 'unchanged') follower.plugins.cancel(`service:${id}`)
  else view.update('service', { ...service, endpoint: outcome.endpoint })
}

const hasSlots = (service: Service): boolean => service.identities !== undefined || keepsIdentity(service)

function openSlots(view: WriteView, serviceId: string, follower: Follower): SlotAllocator | undefined {
  const service = view.get('service', serviceId)
  return service && hasSlots(service) ? new SlotAllocator(view, service, follower.allocations) : undefined
}

/** Records the addresses of the service's replicas with data, and passes them on to the tasks that wait for them. */
export function writeSlots(view: WriteView, serviceId: string, follower: Follower): void {
  const slots = openSlots(view, serviceId, follower)
  slots?.settleAll()
  if (slots?.failure !== undefined) follower.failService(serviceId, slots.failure)
}

/** Allocates a task. If that fails, the task's status says why, and the task waits for a change that may help. */
export function writeTask(view: WriteView, id: string, follower: Follower, nowMs: number): void {
  const task = view.get('task', id)
  if (task === undefined || task.desiredState > TaskState.COMPLETE) return
  if ((task.status?.state ?? TaskState.NEW) !== TaskState.NEW) return
  const slots = openSlots(view, task.serviceId, follower)
  const outcome = allocateTask(task, view, follower.allocations, {
    serviceError: follower.serviceErrors.get(task.serviceId),
    slotAddresses: slots?.addressesFor(task) ?? [],
    nowMs,
  })
  if (outcome.kind === 'allocated') {
    view.update('task', outcome.task)
    slots?.settle(outcome.task)
    return
  }
  follower.block(id, outcome.networkId ?? task.serviceId)
  if (task.status?.error !== outcome.reason) view.update('task', refused(task, outcome.reason, nowMs))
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
