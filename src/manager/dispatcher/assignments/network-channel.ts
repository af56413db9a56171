/**
 * One network as all its nodes see it. It is stored once and sent to every node that has a task on the network.
 *
 * A channel exists while at least one node with a session here is on the network. It is created from the store and then
 * updated by commits. Changes wait in `pending` until the board passes them to the subscribers.
 */
import type { AssignmentChange, ServiceEndpoint, TaskEndpoint } from '../../../../proto/gen/dispatcher.ts'
import type { Network, Node, Service, Task } from '../../../../proto/gen/objects.ts'
import {
  endpointKey,
  isDown,
  toEndpoint,
  networkKey,
  removedEndpoint,
  removedService,
  sameEndpoint,
  sameService,
  toServiceEndpoint,
  serviceKey,
  upsert,
} from './items.ts'

/** A node that receives the changes of the network. */
interface Subscriber {
  readonly nodeId: string
  put(key: string, change: AssignmentChange): void
  acquirePeer(nodeId: string): void
  releasePeer(nodeId: string): void
}

export class NetworkChannel {
  readonly id: string
  readonly subscribers = new Set<Subscriber>()
  readonly services = new Map<string, ServiceEndpoint>()
  readonly endpoints = new Map<string, TaskEndpoint>()
  /**
   * Endpoints on nodes that are down. The node itself still receives them, so that it can serve them as soon as it
   * returns.
   */
  readonly #ofDownNodes = new Map<string, TaskEndpoint>()
  /** Number of endpoints per node. */
  readonly nodes = new Map<string, number>()
  readonly pending = new Map<string, AssignmentChange>()
  network: Network
  readonly #onPending: (channel: NetworkChannel) => void

  /** `onPending` is called when changes wait for `flush`. */
  constructor(network: Network, onPending: (channel: NetworkChannel) => void) {
    this.id = network.id
    this.network = network
    this.#onPending = onPending
  }

  #put(key: string, change: AssignmentChange): void {
    this.pending.set(key, change)
    this.#onPending(this)
  }

  get ingress(): boolean {
    return this.network.spec?.ingress ?? false
  }

  setNetwork(network: Network): void {
    this.network = network
    this.#put(networkKey(this.id), upsert({ $case: 'network', value: network }))
  }

  /** Sets or removes (undefined) a service. */
  setService(serviceId: string, service: Service | undefined): void {
    const before = this.services.get(serviceId)
    const after = service && toServiceEndpoint(service, this.id, this.ingress)
    if (sameService(before, after)) return
    const key = serviceKey(serviceId, this.id)
    if (after === undefined) {
      this.services.delete(serviceId)
      this.#put(key, removedService(serviceId, this.id))
    } else {
      this.services.set(serviceId, after)
      this.#put(key, upsert({ $case: 'service', value: after }))
    }
  }

  /**
   * Sets or removes (undefined) a task. Endpoints on a node that is down are removed until the node returns, so that
   * connections to them fail immediately.
   */
  setTask(taskId: string, task: Task | undefined, node: Node | undefined): void {
    this.#setEndpoint(taskId, task && toEndpoint(task, this.id, node, this.ingress), isDown(node))
  }

  removeTask(taskId: string): void {
    this.#setEndpoint(taskId, undefined, false)
  }

  #setEndpoint(taskId: string, endpoint: TaskEndpoint | undefined, isNodeDown: boolean): void {
    const before = this.endpoints.get(taskId)
    const after = isNodeDown ? undefined : endpoint
    const known = this.#setOfDownNode(taskId, isNodeDown ? endpoint : undefined)
    const key = endpointKey(taskId, this.id)
    if (sameEndpoint(before, after)) {
      if (!known) this.#put(key, removedEndpoint(taskId, this.id))
      return
    }
    if (after === undefined) {
      this.endpoints.delete(taskId)
      this.#put(key, removedEndpoint(taskId, this.id))
    } else {
      this.endpoints.set(taskId, after)
      this.#put(key, upsert({ $case: 'endpoint', value: after }))
    }
    if (before?.nodeId === after?.nodeId) return
    if (after !== undefined) this.#countNode(after.nodeId, 1)
    if (before !== undefined) this.#countNode(before.nodeId, -1)
  }

  /** Sets or removes an entry of `#ofDownNodes`. Returns true if nothing has changed. */
  #setOfDownNode(taskId: string, endpoint: TaskEndpoint | undefined): boolean {
    if (sameEndpoint(this.#ofDownNodes.get(taskId), endpoint)) return true
    if (endpoint === undefined) this.#ofDownNodes.delete(taskId)
    else this.#ofDownNodes.set(taskId, endpoint)
    return false
  }

  #countNode(nodeId: string, step: 1 | -1): void {
    const before = this.nodes.get(nodeId) ?? 0
    const after = before + step
    if (after === 0) this.nodes.delete(nodeId)
    else this.nodes.set(nodeId, after)
    // Subscribers of the ingress network already know all nodes.
    if (this.ingress) return
    if (before === 0) for (const feed of this.subscribers) feed.acquirePeer(nodeId)
    else if (after === 0) for (const feed of this.subscribers) feed.releasePeer(nodeId)
  }

  /** Yields the complete state of the network for a node that joins it. */
  *items(nodeId: string): Iterable<readonly [string, AssignmentChange]> {
    yield [networkKey(this.id), upsert({ $case: 'network', value: this.network })]
    for (const value of this.services.values())
      yield [serviceKey(value.serviceId, this.id), upsert({ $case: 'service', value })]
    for (const value of this.endpoints.values())
      yield [endpointKey(value.taskId, this.id), upsert({ $case: 'endpoint', value })]
    for (const value of this.#ofDownNodes.values()) {
      if (value.nodeId === nodeId) yield [endpointKey(value.taskId, this.id), upsert({ $case: 'endpoint', value })]
    }
  }

  /** For the removal of an endpoint whose node is down, returns that endpoint. Only the other nodes get the removal. */
  #ownOf({ removed, item }: AssignmentChange): TaskEndpoint | undefined {
    return removed && item?.$case === 'endpoint' ? this.#ofDownNodes.get(item.value.taskId) : undefined
  }

  /** Passes the changes to the subscribers. */
  flush(): void {
    if (this.pending.size === 0) return
    for (const [key, change] of this.pending) {
      const own = this.#ownOf(change)
      for (const feed of this.subscribers)
        feed.put(
          key,
          own !== undefined && own.nodeId === feed.nodeId ? upsert({ $case: 'endpoint', value: own }) : change,
        )
    }
    this.pending.clear()
  }
}
