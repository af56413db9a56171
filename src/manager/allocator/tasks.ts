/** Allocates addresses of tasks: NEW → PENDING. */
import {
  PublishMode,
  TaskState,
  type NetworkAttachment,
  type NetworkAttachmentConfig,
  type Service,
  type Task,
} from '../../../proto/gen/objects.ts'
import { isHeldByProxy, listAwaitedPorts } from '../facts/published-ports.ts'
import type { ReadView } from '../store/contract.ts'
import type { Allocations, Holding } from './allocations.ts'
import { awaitsPlugin, isAllocated } from './networks.ts'
import { isServiceAllocated, networksOf, whyNotReady } from './services.ts'

export type TaskOutcome =
  | { readonly kind: 'allocated'; readonly task: Task }
  /** If `networkId` is set, the task waits for a free address there. Otherwise its service must change first. */
  | { readonly kind: 'failed'; readonly reason: string; readonly networkId?: string }

/** Returns true if the task's node has reported that the task has ended. */
export function isEnded(task: Task): boolean {
  const state = task.status?.state ?? TaskState.NEW
  return state > TaskState.RUNNING && state !== TaskState.ORPHANED
}

interface TaskCircumstances {
  /** Why the task's service has no addresses. */
  readonly serviceError: string | undefined
  /** The addresses that the task takes over from its slot. They are withheld from it at first. */
  readonly slotAddresses: readonly Holding[]
  readonly nowMs: number
}

export function allocateTask(
  task: Task,
  view: ReadView,
  allocations: Allocations,
  { serviceError, slotAddresses, nowMs }: TaskCircumstances,
): TaskOutcome {
  const service = task.serviceId === '' ? undefined : view.get('service', task.serviceId)
  if (service !== undefined && !isServiceAllocated(service, view)) {
    return { kind: 'failed', reason: serviceError ?? 'the addresses of the service are not allocated yet' }
  }
  // The mesh can add a port to running tasks later, but a container gets its host-mode ports when it is created.
  const awaited = service && listAwaitedPorts(service).find(({ mode }) => mode === PublishMode.HOST)
  if (awaited !== undefined) {
    const holder = isHeldByProxy(view, awaited) ? 'the HTTP ingress' : 'another service'
    return { kind: 'failed', reason: `port ${awaited.publishedPort} is in use by ${holder}` }
  }
  const attachments: NetworkAttachment[] = []
  const holdings: Holding[] = []
  for (const config of networkConfigs(task, service, view)) {
    const kept = slotAddresses.find(({ networkId }) => networkId === config.target)
    if (kept !== undefined) {
      attachments.push(toAttachment(config, [kept.address]))
      continue
    }
    const outcome = attach(task, config, view, allocations)
    if ('reason' in outcome) {
      for (const holding of holdings) allocations.release(holding)
      return { kind: 'failed', ...outcome }
    }
    attachments.push(outcome)
    holdings.push(...outcome.addresses.map((address) => ({ networkId: config.target, address })))
  }
  const next = allocated(task, service, attachments, nowMs)
  return { kind: 'allocated', task: slotAddresses.length > 0 ? { ...next, addressesWithheld: true } : next }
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
  if (network?.nodeLocal === true) return toAttachment(config, [])
  if (network === undefined || !isAllocated(network) || awaitsPlugin(network))
    return { reason: whyNotReady(network, config.target), networkId: config.target }
  const assigned = allocations.assign(network, `task:${task.id}`, config.addresses[0])
  return 'reason' in assigned ? { ...assigned, networkId: network.id } : toAttachment(config, [assigned.address])
}

function toAttachment(config: NetworkAttachmentConfig, addresses: readonly string[]): NetworkAttachment {
  return { networkId: config.target, aliases: config.aliases, driverOptions: config.driverOptions, addresses }
}
