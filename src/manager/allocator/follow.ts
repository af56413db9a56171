/** Updates the allocator's record from the store, and tracks which objects still need an allocation. */
import { isDeepStrictEqual } from 'node:util'
import { TaskState, type Network, type Node, type Service, type Task } from '../../../proto/gen/objects.ts'
import { listBoundPorts } from '../facts/published-ports.ts'
import { loginHostsOf } from '../http-routes/http-services.ts'
import { listKeptAddresses } from '../identity/index.ts'
import type { Change, ReadView } from '../store/contract.ts'
import { Allocations, holdingsOf, type AllocationOwner } from './allocations.ts'
import { Ordinals } from './nodes.ts'
import { isAllocated } from './networks.ts'
import type { PluginNetworks } from './plugin-networks.ts'
import { isEnded } from './tasks.ts'

export class Follower {
  readonly plugins: PluginNetworks
  readonly allocations: Allocations
  readonly ordinals = new Ordinals()
  /** Ids of the objects to check in the next round. */
  readonly networks = new Set<string>()
  readonly services = new Set<string>()
  readonly nodes = new Set<string>()
  readonly tasks = new Set<string>()
  /** Ids of the services whose slots to check in the next round. */
  readonly slots = new Set<string>()
  /** Why a service has no addresses, by service id. */
  readonly serviceErrors = new Map<string, string>()
  /** Tasks that wait for an address or for their service, by the id of that network or service. */
  readonly #blocked = new Map<string, Set<string>>()
  /** Task → the network or service that it waits for. */
  readonly #blockedOn = new Map<string, string>()
  /** Networks that could not be allocated. */
  readonly #failedNetworks = new Set<string>()
  readonly #nodeIds = new Set<string>()
  readonly #serviceIds = new Set<string>()
  readonly #servicesWithSlots = new Set<string>()
  /** Services that wait for a port that is taken. */
  readonly awaitingPorts = new Set<string>()
  /** Tasks marked as ORPHANED, by node. Their addresses become free when the node is removed. */
  readonly #orphans = new Map<string, Set<string>>()

  constructor(plugins: PluginNetworks) {
    this.plugins = plugins
    this.allocations = new Allocations(plugins)
  }

  /** Call this at the start, after `take` has got each network, node, service and task, in that order. */
  finishLoading(view: ReadView): void {
    const ended = [...view.list('task')].filter((task) => task.networks.length > 0 && this.#isOver(task))
    ended.sort((left, right) => (left.status?.timestampMs ?? 0) - (right.status?.timestampMs ?? 0))
    this.allocations.resume(ended.flatMap(({ networks }) => holdingsOf(networks)))
  }

  /** Records the addresses of the changed object. */
  take(change: Change): void {
    const removed = change.type === 'remove'
    switch (change.kind) {
      case 'network':
        if (removed) this.#removeNetwork(change.object as Network)
        else this.#setNetwork(change.object as Network)
        return
      case 'node':
        if (removed) this.#removeNode(change.object.id)
        else this.#setNode(change.object as Node)
        return
      case 'service':
        if (removed) this.#removeService(change.object as Service)
        else this.#setService(change.object as Service, change.previous as Service | undefined)
        return
      case 'task':
        if (removed) this.#removeTask(change.object as Task)
        else this.#setTask(change.object as Task)
        return
      default:
    }
  }

  /** Marks the other objects that the change may concern for the next round. Call this after `take`. */
  markDependents(change: Change): void {
    switch (change.kind) {
      case 'service':
        if (changesLogins(change as Change<'service'>)) this.#checkAllServices()
        return
      case 'task':
        this.#checkSlotsOf(change.object as Task)
        if (freesPorts(change as Change<'task'>)) this.#retryPorts()
        return
      case 'cluster':
        if (concernsAllServices(change as Change<'cluster'>)) this.#checkAllServices()
        return
      case 'volume':
        if (changesPlace(change as Change<'volume'>)) this.#checkAllSlots()
        return
      default:
    }
  }

  /** Marks all that `markDependents` could have marked. */
  markAll(): void {
    this.#checkAllServices()
    this.#checkAllSlots()
  }

  /** Makes a task wait until the network or service `key` changes. */
  block(taskId: string, key: string): void {
    const waiting = this.#blocked.get(key) ?? new Set()
    waiting.add(taskId)
    this.#blocked.set(key, waiting)
    this.#blockedOn.set(taskId, key)
  }

  /** Records why a service has no addresses. Its tasks then show the new reason. */
  failService(serviceId: string, reason: string): void {
    if (this.serviceErrors.get(serviceId) !== reason) this.#unblock(serviceId, Number.POSITIVE_INFINITY)
    this.serviceErrors.set(serviceId, reason)
  }

  /** Checks a task, service or node again in the next round. */
  retry(owner: AllocationOwner): void {
    const id = owner.slice(owner.indexOf(':') + 1)
    if (owner.startsWith('service:')) this.services.add(id)
    else if (owner.startsWith('node:')) this.nodes.add(id)
    else {
      this.#forgetBlocked(id)
      this.tasks.add(id)
    }
  }

  #checkAllServices(): void {
    for (const id of this.#serviceIds) this.services.add(id)
  }

  #checkSlotsOf({ serviceId }: Task): void {
    if (this.#servicesWithSlots.has(serviceId)) this.slots.add(serviceId)
  }

  #checkAllSlots(): void {
    for (const id of this.#servicesWithSlots) this.slots.add(id)
  }

  #forgetBlocked(taskId: string): void {
    const key = this.#blockedOn.get(taskId)
    if (key === undefined) return
    this.#blockedOn.delete(taskId)
    this.#blocked.get(key)?.delete(taskId)
  }

  #setNetwork(network: Network): void {
    const hasPlugin = this.plugins.follow(network)
    if (!isAllocated(network)) {
      // A network with an IPAM plugin is allocated by its own loop, which may have stored a new error.
      if (hasPlugin) this.#retryServices()
      else if (network.allocationError === '') this.networks.add(network.id)
      else this.#failedNetworks.add(network.id)
      this.#unblock(network.id, Number.POSITIVE_INFINITY)
      return
    }
    this.#failedNetworks.delete(network.id)
    // Its plugin may have responded.
    if (network.spec?.globalPlugin === true) this.#unblock(network.id, Number.POSITIVE_INFINITY)
    if (this.allocations.hasNetwork(network.id)) return
    this.allocations.openNetwork(network)
    this.#unblock(network.id, Number.POSITIVE_INFINITY)
    this.#retryServices()
    if (network.spec?.ingress === true) for (const nodeId of this.#nodeIds) this.nodes.add(nodeId)
  }

  /** Removes a network. Another network may be waiting for its subnet. */
  #removeNetwork({ id, spec }: Network): void {
    this.allocations.closeNetwork(id)
    this.plugins.remove(id)
    this.networks.delete(id)
    this.#failedNetworks.delete(id)
    this.#retryNetworks()
    if (spec?.ingress === true) for (const nodeId of this.#nodeIds) this.nodes.add(nodeId)
  }

  #setNode(node: Node): void {
    this.#nodeIds.add(node.id)
    this.ordinals.hold(node.id, node.ordinal)
    this.#freed(this.allocations.hold(`node:${node.id}`, holdingsOf(node.attachments)))
    if (node.ordinal === 0 || node.attachments.length === 0) this.nodes.add(node.id)
  }

  #removeNode(nodeId: string): void {
    this.#nodeIds.delete(nodeId)
    this.nodes.delete(nodeId)
    this.ordinals.release(nodeId)
    this.plugins.cancel(`node:${nodeId}`)
    this.#freed(this.allocations.hold(`node:${nodeId}`, []))
    for (const taskId of this.#orphans.get(nodeId) ?? []) this.#freed(this.allocations.hold(`task:${taskId}`, []))
    this.#orphans.delete(nodeId)
    this.#checkAllSlots()
  }

  /** Returns true if the task no longer runs: its node reported that, or the node was removed. */
  #isOver(task: Task): boolean {
    if (task.isRevivable === true) return false
    return isEnded(task) || (isOrphaned(task) && !this.#nodeIds.has(task.nodeId))
  }

  #setService(service: Service, previous?: Service): void {
    if (previous && !isDeepStrictEqual(previous.endpoint?.ports, service.endpoint?.ports)) this.#retryPorts()
    const addresses = [...(service.endpoint?.virtualIps ?? []), ...listKeptAddresses(service)]
    this.#freed(this.allocations.hold(`service:${service.id}`, addresses))
    if (service.identities !== undefined) this.#servicesWithSlots.add(service.id)
    this.services.add(service.id)
    this.#serviceIds.add(service.id)
    this.#unblock(service.id, Number.POSITIVE_INFINITY)
  }

  #removeService(service: Service): void {
    this.services.delete(service.id)
    this.#serviceIds.delete(service.id)
    this.#servicesWithSlots.delete(service.id)
    this.serviceErrors.delete(service.id)
    this.plugins.cancel(`service:${service.id}`)
    this.awaitingPorts.delete(service.id)
    this.#retryPorts()
    this.#freed(this.allocations.hold(`service:${service.id}`, []))
    this.#unblock(service.id, Number.POSITIVE_INFINITY)
  }

  #setTask(task: Task): void {
    const waits = (task.status?.state ?? TaskState.NEW) === TaskState.NEW && task.desiredState <= TaskState.COMPLETE
    if (waits) {
      if (!this.#blockedOn.has(task.id)) this.tasks.add(task.id)
      return
    }
    this.tasks.delete(task.id)
    this.#forgetBlocked(task.id)
    const owner = `task:${task.id}` as const
    if (task.networks.length > 0)
      this.#freed(this.allocations.hold(owner, this.#isOver(task) ? [] : holdingsOf(task.networks)))
    this.plugins.cancel(owner)
    if (task.networks.length === 0 || !isOrphaned(task) || !this.#nodeIds.has(task.nodeId)) return
    const orphans = this.#orphans.get(task.nodeId) ?? new Set()
    this.#orphans.set(task.nodeId, orphans.add(task.id))
  }

  #removeTask(task: Task): void {
    this.tasks.delete(task.id)
    this.#forgetBlocked(task.id)
    this.plugins.cancel(`task:${task.id}`)
    if (task.networks.length === 0) return
    this.#orphans.get(task.nodeId)?.delete(task.id)
    this.#freed(this.allocations.hold(`task:${task.id}`, []))
  }

  #freed(networkIds: readonly string[]): void {
    for (const networkId of networkIds) this.#unblock(networkId, 1)
    if (networkIds.length > 0) this.#retryServices()
    // The subnet of a removed network becomes free when the last task on it has stopped.
    if (networkIds.some((networkId) => !this.allocations.hasNetwork(networkId))) this.#retryNetworks()
  }

  #retryNetworks(): void {
    for (const failed of this.#failedNetworks) this.networks.add(failed)
  }

  #retryServices(): void {
    for (const serviceId of this.serviceErrors.keys()) this.services.add(serviceId)
  }

  /** Retries the services that wait for a particular port, and those that have found none to choose. */
  #retryPorts(): void {
    for (const serviceId of this.awaitingPorts) this.services.add(serviceId)
    this.#retryServices()
  }

  /** Retries only as many waiting tasks as can now succeed. */
  #unblock(key: string, count: number): void {
    const waiting = this.#blocked.get(key)
    if (waiting === undefined) return
    let left = count
    for (const taskId of waiting) {
      if (left <= 0) return
      waiting.delete(taskId)
      this.#blockedOn.delete(taskId)
      this.tasks.add(taskId)
      left -= 1
    }
    if (waiting.size === 0) this.#blocked.delete(key)
  }
}

function isOrphaned(task: Task): boolean {
  return task.status?.state === TaskState.ORPHANED
}

function freesPorts({ type, object, previous }: Change<'task'>): boolean {
  if (type === 'remove') return listBoundPorts(object).length > 0
  return previous !== undefined && listBoundPorts(previous).length > listBoundPorts(object).length
}

/** Services with routes join or leave the ingress network, and the proxies may give up a port. */
function concernsAllServices({ object, previous }: Change<'cluster'>): boolean {
  return !isDeepStrictEqual(object.http, previous?.http)
}

function changesPlace({ object, previous }: Change<'volume'>): boolean {
  return object.nodeId !== previous?.nodeId || object.operation?.nodeId !== previous.operation?.nodeId
}

/** Returns whether another service may have become a login service of the HTTP ingress, or ceased to be one. */
function changesLogins({ object, previous }: Change<'service'>): boolean {
  return loginHostsOf(object).join() !== (previous === undefined ? [] : loginHostsOf(previous)).join()
}
