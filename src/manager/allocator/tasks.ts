/** Allocates addresses of tasks: NEW → PENDING. */
import {
  TaskState,
  type NetworkAttachment,
  type NetworkAttachmentConfig,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import type { ReadView } from '../store/contract.ts'
import type { Allocations, Holding } from './allocations.ts'
import { awaitsPlugin, isAllocated } from './networks.ts'
import { isServiceAllocated, networksOf, whyNotReady } from './services.ts'

export type TaskOutcome =
  | { readonly kind: 'allocated'; readonly task: Task; readonly holdings: readonly Holding[] }
  /** If `networkId` is set, the task waits for a free address there. Otherwise its service must change first. */
  | { readonly kind: 'failed'; readonly reason: string; readonly networkId?: string }

/** Returns true if the task's node has reported that the task has ended. */
export function isEnded(task: Task): boolean {
  const state = task.status?.state ?? TaskState.NEW
  return state > TaskState.RUNNING && state !== TaskState.ORPHANED
}

export function allocateTask(
  task: Task,
  view: ReadView,
  allocations: Allocations,
  serviceError: string | undefined,
  nowMs: number,
): TaskOutcome {
  const service = task.serviceId === '' ? undefined : view.get('service', task.serviceId)
  if (service !== undefined && !isServiceAllocated(service, view)) {
    return { kind: 'failed', reason: serviceError ?? 'the addresses of the service are not allocated yet' }
  }
  const attachments: NetworkAttachment[] = []
  const holdings: Holding[] = []
  for (const config of networkConfigs(task, service, view)) {
    const outcome = attach(task, config, view, allocations)
    if ('reason' in outcome) {
      for (const holding of holdings) allocations.release(holding)
      return { kind: 'failed', ...outcome }
    }
    attachments.push(outcome)
    holdings.push(...outcome.addresses.map((address) => ({ networkId: config.target, address })))
  }
  return { kind: 'allocated', holdings, task: allocated(task, service, attachments, nowMs) }
}

function allocated(
  task: Task,
  service: Service | undefined,
  networks: readonly NetworkAttachment[],
  nowMs: number,
): Task {
  return {
    ...task,
    networks,
    endpoint: service?.endpoint ?? task.endpoint,
    status: {
      timestampMs: nowMs,
      state: TaskState.PENDING,
      message: 'pending task scheduling',
      error: '',
      container: task.status?.container,
      ports: task.status?.ports ?? [],
      appliedBy: '',
      appliedAtMs: nowMs,
    },
  }
}

/**
 * Returns the networks of the task's own spec, which may be older than the service's. The ingress network is added if
 * the service publishes ports.
 */
function networkConfigs(task: Task, service: Service | undefined, view: ReadView): readonly NetworkAttachmentConfig[] {
  const named = task.spec?.networks ?? []
  const ingress =
    service === undefined
      ? []
      : networksOf(service, view).filter((id) => view.get('network', id)?.spec?.ingress === true)
  return [...ingress.map((target) => ({ target, aliases: [], driverOptions: {}, addresses: [] })), ...named]
}

function attach(
  task: Task,
  config: NetworkAttachmentConfig,
  view: ReadView,
  allocations: Allocations,
): NetworkAttachment | { readonly reason: string; readonly networkId?: string } {
  const network = view.get('network', config.target)
  const base = { networkId: config.target, aliases: config.aliases, driverOptions: config.driverOptions }
  if (network?.nodeLocal === true) return { ...base, addresses: [] }
  if (network === undefined || !isAllocated(network) || awaitsPlugin(network))
    return { reason: whyNotReady(network, config.target), networkId: config.target }
  const assigned = allocations.assign(network, `task:${task.id}`, config.addresses[0])
  return 'reason' in assigned ? { ...assigned, networkId: network.id } : { ...base, addresses: [assigned.address] }
}
