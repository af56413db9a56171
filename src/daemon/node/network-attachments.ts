/**
 * Connects this node's containers to the cluster's attachable networks. Asks a manager for an address, and releases it
 * later.
 *
 * A release may be missed, because no manager responded or the machine lost power. A periodic comparison finds such
 * addresses: the agent knows the attachments that the cluster has for this node, and the engine knows which of them its
 * containers use.
 */
import { NetworkAttachmentsService } from '../../../proto/gen/control.ts'
import type { Task } from '../../../proto/gen/objects.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import {
  deadlineExceeded,
  EssaimError,
  hasCode,
  messageOf,
  notFound,
  permissionDenied,
  unavailable,
} from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Attachment, AttachmentRequest, ClusterNetworks } from '../../engine/index.ts'
import type { NodeWorker } from '../../worker/index.ts'
import { callManager } from './call-manager.ts'
import type { SwarmIdentity } from './contract.ts'

/** Longer than an election, and longer than a busy machine needs to assign and program an address. */
const ATTACH_TIMEOUT_MS = 30_000
const COMPARE_PERIOD_MS = 15_000

export interface NetworkAttachmentsComponents {
  readonly clock: Clock
  readonly logger: Logger
  identity(): SwarmIdentity | undefined
  worker(): NodeWorker | undefined
  /** Returns the name of the container, if it uses the attachment of this task. */
  findAttachedName(containerId: string, taskId: string): string | undefined
}

export class NetworkAttachments implements ClusterNetworks {
  readonly #components: NetworkAttachmentsComponents
  readonly #stopped = new AbortController()
  /** Containers that restart with the daemon ask for an address before the node has read its identity. */
  readonly #identityKnown: Promise<void>
  #identityIsKnown: () => void = () => undefined
  #timer: Timer | undefined
  #comparing = false

  constructor(components: NetworkAttachmentsComponents) {
    this.#components = components
    this.#identityKnown = new Promise((resolve) => {
      this.#identityIsKnown = resolve
    })
  }

  /** Call this when the node knows whether it is in a cluster. */
  start(): void {
    this.#identityIsKnown()
    this.#timer ??= this.#components.clock.every(COMPARE_PERIOD_MS, () => void this.#compare())
  }

  stop(): void {
    this.#timer?.clear()
    this.#stopped.abort(unavailable('stopping', 'the daemon is stopping'))
    this.#identityIsKnown()
  }

  /** @throws not-found if this node is in no cluster; unavailable `no-address` if no address was allocated */
  async attach(request: AttachmentRequest): Promise<Attachment> {
    await this.#identityKnown
    const timeout = new AbortController()
    const timer = this.#components.clock.after(ATTACH_TIMEOUT_MS, () =>
      timeout.abort(
        deadlineExceeded(
          'attach-timeout',
          `attaching to network ${request.network} took too long: no manager responds, or the network is not ready`,
        ),
      ),
    )
    try {
      return await this.#attach(request, AbortSignal.any([timeout.signal, this.#stopped.signal]))
    } catch (error) {
      throw inDockersWords(error, request.network)
    } finally {
      timer.clear()
    }
  }

  async #attach(request: AttachmentRequest, signal: AbortSignal): Promise<Attachment> {
    if (this.#components.identity() === undefined) throw networkNotFound(request.network)
    const { address, address6, ...rest } = request
    const task = (await callManager(
      this.#components,
      NetworkAttachmentsService.attach,
      { ...rest, addresses: [address, address6].filter((each) => each !== undefined) },
      signal,
    )) as Task
    const attachment = toAttachment(task)
    try {
      await this.#components.worker()?.attachmentReady(task.id, signal)
      return attachment
    } catch (error) {
      await this.detach(attachment)
      throw error
    }
  }

  async detach({ taskId }: Attachment): Promise<void> {
    try {
      await callManager(this.#components, NetworkAttachmentsService.detach, { reference: taskId }, this.#stopped.signal)
    } catch (error) {
      this.#components.logger.debug(
        { taskId, reason: messageOf(error) },
        'cannot release an overlay address; retrying later',
      )
    }
  }

  async rename(taskId: string, containerName: string): Promise<void> {
    try {
      await callManager(
        this.#components,
        NetworkAttachmentsService.rename,
        { taskId, containerName },
        this.#stopped.signal,
      )
    } catch (error) {
      this.#components.logger.debug(
        { taskId, reason: messageOf(error) },
        'cannot rename an overlay address; retrying later',
      )
    }
  }

  /**
   * Releases unused addresses, and corrects names. Only one comparison runs at a time. The next one retries failures.
   */
  async #compare(): Promise<void> {
    if (this.#comparing) return
    this.#comparing = true
    try {
      for (const { taskId, containerId, name } of this.#components.worker()?.attachments() ?? []) {
        if (this.#stopped.signal.aborted) return
        const current = this.#components.findAttachedName(containerId, taskId)
        if (current === undefined) await this.detach({ taskId, networkId: '', address: '' })
        else if (current !== name) await this.rename(taskId, current)
      }
    } finally {
      this.#comparing = false
    }
  }
}

/** Reads the address from the attachment's task. @throws unavailable `no-address` */
function toAttachment(task: Task): Attachment {
  const [network] = task.networks
  if (network === undefined) throw unavailable('no-address', 'no address was allocated on the network')
  // The address is '' unless the network is an overlay: the managers assign no addresses on other networks.
  return { taskId: task.id, networkId: network.networkId, address: network.addresses[0] ?? '' }
}

const networkNotFound = (network: string): EssaimError =>
  notFound('network-not-found', `network ${network} not found`, { facts: { network } })

function inDockersWords(error: unknown, network: string): unknown {
  if (hasCode(error, 'network-not-found')) return networkNotFound(network)
  if (hasCode(error, 'network-not-attachable')) {
    return permissionDenied(
      error.code,
      `Could not attach to network ${network}: rpc error: code = PermissionDenied desc = ${error.message}`,
      { cause: error },
    )
  }
  return error
}
