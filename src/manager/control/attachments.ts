/** Allocates addresses for standalone containers on attachable networks. */
import { NetworkAttachmentsService, AttachNetworkRequest } from '../../../proto/gen/control.ts'
import { Task, TaskState, type Network } from '../../../proto/gen/objects.ts'
import {
  deadlineExceeded,
  failedPrecondition,
  invalidArgument,
  permissionDenied,
  resourceExhausted,
} from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { isIpv6Text, pairedAddress, pairedAddress4, pairOf } from '../../shared/ipam/index.ts'
import { mount, type CallContext, type Handlers, type MountedService } from '../rpc/contract.ts'
import type { ReadView, Store } from '../store/contract.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { HOSTNAME_LABEL } from '../facts/hostnames.ts'

type AttachmentParts = Pick<ControlParts, 'store' | 'clock' | 'random'>

/** How long a container waits for its address. */
const ATTACH_TIMEOUT_MS = 20_000
/** Every node on the network receives the name and the aliases. Enough for some hundred aliases. */
const MAX_REQUEST_BYTES = 16 * 1024

/** Creates the service that the agents of all nodes call. It runs on the leader. */
export function attachmentsService(parts: AttachmentParts): MountedService {
  return mount(NetworkAttachmentsService, createAttachmentHandlers(parts))
}

export function createAttachmentHandlers({
  store,
  clock,
  random,
}: AttachmentParts): Handlers<typeof NetworkAttachmentsService> {
  return {
    /** Resolves with the task when it has its address. If it gets none in time, the task is removed. */
    async attach(request, call) {
      const nodeId = nodeOf(call)
      if (AttachNetworkRequest.encode(request).pos > MAX_REQUEST_BYTES)
        throw invalidArgument(
          'attachment-too-large',
          `the container's name and aliases have more than ${MAX_REQUEST_BYTES} bytes`,
        )
      const id = newClusterObjectId(random)
      await store.update((view) => {
        const network = find(view, 'network', request.network)
        const name = network.spec?.annotations?.name ?? network.id
        if (network.spec?.attachable !== true) {
          throw permissionDenied('network-not-attachable', `network ${name} not manually attachable`)
        }
        find(view, 'node', nodeId)
        const addresses = addressesAsked(network, request.addresses)
        view.create('task', attachment(id, nodeId, { ...request, network: network.id, addresses }, clock.wallMs()))
      })
      const timeout = new AbortController()
      const timer = clock.after(ATTACH_TIMEOUT_MS, () =>
        timeout.abort(deadlineExceeded('attach-timeout', 'timed out waiting for an address on the network')),
      )
      try {
        return await untilAddressed(store, id, AbortSignal.any([call.signal, timeout.signal]))
      } catch (error) {
        await store.update((view) => {
          if (view.get('task', id) !== undefined) view.remove('task', id)
        })
        throw error
      } finally {
        timer.clear()
      }
    },

    /** Succeeds even if the attachment no longer exists. */
    async detach({ reference }, call) {
      const nodeId = nodeOf(call)
      await store.update((view) => {
        if (findAttachment(view, reference, nodeId)) view.remove('task', reference)
      })
      return {}
    },

    /** Succeeds even if the attachment no longer exists. */
    async rename({ taskId, containerName: name }, call) {
      const nodeId = nodeOf(call)
      if (Buffer.byteLength(name) > MAX_REQUEST_BYTES)
        throw invalidArgument('attachment-too-large', `the container's name has more than ${MAX_REQUEST_BYTES} bytes`)
      await store.update((view) => {
        const task = findAttachment(view, taskId, nodeId)
        if (task?.annotations) view.update('task', { ...task, annotations: { ...task.annotations, name } })
      })
      return {}
    },
  }
}

/** @throws permission-denied `task-of-another-node`; failed-precondition `not-an-attachment` */
function findAttachment(view: ReadView, taskId: string, nodeId: string): Task | undefined {
  const task = view.get('task', taskId)
  if (task === undefined) return undefined
  if (task.nodeId !== nodeId)
    throw permissionDenied('task-of-another-node', `task ${task.id} does not belong to node ${nodeId}`)
  if (task.spec?.runtime?.$case !== 'attachment')
    throw failedPrecondition('not-an-attachment', `task ${task.id} is not a network attachment`)
  return task
}

/**
 * Replaces a requested IPv6 address by the IPv4 address that it is derived from.
 *
 * @throws invalid-argument `address-outside`, `addresses-unpaired`
 */
function addressesAsked(network: Network, asked: readonly string[]): readonly string[] {
  const address6 = asked.find(isIpv6Text)
  const address = asked.find((each) => !isIpv6Text(each))
  if (address6 === undefined || network.nodeLocal) return asked
  const pair = network.spec?.ipv6 === true ? pairOf(network.ipam?.configs ?? []) : undefined
  const partner = pair === undefined ? undefined : pairedAddress4(pair.subnet, pair.subnet6, address6)
  if (pair === undefined || partner === undefined)
    throw invalidArgument(
      'address-outside',
      `address ${address6} is not available on network ${network.spec?.annotations?.name ?? network.id}`,
    )
  if (address !== undefined && address !== partner) {
    const message = `on an overlay the IPv6 address ${address6} is paired with ${partner}, not with ${address}`
    throw invalidArgument('addresses-unpaired', message, {
      hint: `Request only one address, or ${address} and ${pairedAddress(pair.subnet, pair.subnet6, address) ?? 'no other'}.`,
    })
  }
  return [partner]
}

/** Returns the calling node's id. A node can attach only its own containers. */
function nodeOf({ caller }: CallContext): string {
  if (caller.kind !== 'node')
    throw permissionDenied('not-a-node', 'a node certificate is required to attach containers to networks')
  return caller.nodeId
}

function attachment(id: string, nodeId: string, request: AttachNetworkRequest, nowMs: number): Task {
  return Task.fromPartial({
    id,
    nodeId,
    annotations: {
      name: request.containerName,
      labels: { [HOSTNAME_LABEL]: request.hostname ?? '', [STACK_LABEL]: request.stack ?? '' },
    },
    desiredState: TaskState.RUNNING,
    status: { state: TaskState.NEW, message: 'created', timestampMs: nowMs },
    spec: {
      runtime: { $case: 'attachment', value: { containerId: request.containerId } },
      networks: [{ target: request.network, aliases: request.aliases, addresses: request.addresses }],
    },
  })
}

function untilAddressed(store: Store, id: string, signal: AbortSignal): Promise<Task> {
  return new Promise((resolve, reject) => {
    const check = (): void => {
      const task = store.view((view) => view.get('task', id))
      const state = task?.status?.state ?? TaskState.NEW
      if (task !== undefined && state === TaskState.NEW && (task.status?.error ?? '') === '') return
      if (task !== undefined && state === TaskState.PENDING) return
      end()
      if (task === undefined || state === TaskState.NEW)
        reject(resourceExhausted('no-address', task?.status?.error ?? 'the attachment was removed'))
      else resolve(task)
    }
    const aborted = (): void => {
      end()
      reject(signal.reason as Error)
    }
    const unsubscribe = store.onCommit(check)
    const end = (): void => {
      unsubscribe()
      signal.removeEventListener('abort', aborted)
    }
    if (signal.aborted) {
      aborted()
      return
    }
    signal.addEventListener('abort', aborted, { once: true })
    check()
  })
}
