/**
 * The assignments of all nodes that have their session at this manager, updated with every commit.
 *
 * Each node has a `NodeFeed`, and each network in use has a `NetworkChannel`. A change of a task affects only the
 * task's node and the nodes on its networks. Objects are scanned only when a node or network is first used here. The
 * caller must pass every commit to `apply`, in order, and call `flush` before it sends frames.
 *
 * If the work for one object throws, the nodes are told nothing about it, and it joins the `omissions`.
 */
import type { NodePeer } from '../../../../proto/gen/dispatcher.ts'
import {
  TaskState,
  type Network,
  type Node,
  type Service,
  type Task,
  type Volume,
} from '../../../../proto/gen/objects.ts'
import type { FaultObject } from '../../../shared/base/faults.ts'
import type { Change, Commit, ReadView, Store } from '../../store/contract.ts'
import { concernedNodes, toFaultObject, volumeKeys } from '../../store/index.ts'
import { AddressChannel } from './address-channel.ts'
import { HttpChannel } from './http-channel.ts'
import {
  SUBNETS_KEY,
  overlaySubnetsOf,
  toSubnetsItem,
  concernsEndpoints,
  meshPorts,
  networksOfService,
  toPeer,
  samePeer,
  isAssigned,
  taskKey,
  upsert,
  volumeKey,
  type KeyedChange,
} from './items.ts'
import { NetworkChannel } from './network-channel.ts'
import { NodeFeed, type FeedContext } from './node-feed.ts'
import { Omissions } from './omissions.ts'

export interface BoardCallbacks {
  /** Called at least once when changes wait for `flush`. */
  readonly onDirty: () => void
  /** Called after each error that has caused an omission. */
  readonly onFault: () => void
  readonly issueTicket: FeedContext['issueTicket']
}

export class AssignmentBoard {
  readonly omissions: Omissions
  readonly #store: Store
  readonly #feeds = new Map<string, NodeFeed>()
  readonly #channels = new Map<string, NetworkChannel>()
  readonly #peers = new Map<string, NodePeer>()
  readonly #nodes = new Map<string, Node>()
  readonly #meshServices = new Set<string>()
  readonly #http: HttpChannel
  readonly #addresses = new AddressChannel()
  /**
   * All nodes know the managers, because the manager on which a service was created may be the only source of its
   * image.
   */
  readonly #managers = new Set<string>()
  readonly #dirty = new Set<NodeFeed>()
  readonly #dirtyChannels = new Set<NetworkChannel>()
  readonly #onDirty: () => void
  readonly #issueTicket: FeedContext['issueTicket']
  #ingressId: string | undefined
  #isIngressNeeded = false
  /** What is missing may need the ingress network. */
  #isPartlyLoaded = false
  #subnets: readonly string[] = []

  constructor(store: Store, { onDirty, onFault, issueTicket }: BoardCallbacks) {
    this.#store = store
    this.#onDirty = onDirty
    this.#issueTicket = issueTicket
    this.omissions = new Omissions(store.faults, onFault)
    this.#http = new HttpChannel(this.omissions.attempt)
    store.view((view) => this.#load(view))
  }

  #load(view: ReadView): void {
    for (const network of view.list('network')) if (network.spec?.ingress === true) this.#ingressId = network.id
    for (const kind of ['node', 'service'] as const)
      for (const object of view.list(kind)) this.#attemptChange({ kind, type: 'create', object })
    this.omissions.attemptSection('http', () => this.#http.load(view))
    this.omissions.attemptSection('nodeAddresses', () => this.#addresses.load(view))
    this.#refreshSubnets()
    this.#isPartlyLoaded = !this.omissions.isEmpty
    this.#isIngressNeeded = this.#needsIngress()
  }

  /** Repeats the work that has failed. Returns true if some of it succeeds now, or is no longer needed. */
  retryOmissions(): boolean {
    const { omissions } = this
    return this.#store.view((view) => {
      const loaders = { http: new HttpChannel(omissions.attempt), nodeAddresses: new AddressChannel() }
      const results = [
        ...[...omissions.sections].map((section) => omissions.succeeds(section, () => loaders[section].load(view))),
        ...[...omissions.objects.values()].map((object) =>
          omissions.succeeds(object, () => this.#reapply(view, object)),
        ),
      ]
      return results.includes(true)
    })
  }

  #reapply(view: ReadView, { type: kind, id }: FaultObject): void {
    const object = kind === 'route' || kind === 'stack' ? undefined : view.get(kind, id)
    if (object === undefined) return
    const change = { kind, type: 'create', object } as Change
    this.#attemptChange(change)
    if (kind === 'service') this.#followHttp([change])
  }

  /** Returns whether all nodes must be on the ingress network, to serve published ports or HTTP routes. */
  #needsIngress(): boolean {
    return (
      this.#ingressId !== undefined && (this.#meshServices.size > 0 || this.#http.isEnabled || this.#isPartlyLoaded)
    )
  }

  /**
   * Opens the feed of a node. Its `pending` then contains the complete assignments. An earlier feed of the node is
   * closed.
   */
  open(nodeId: string): NodeFeed {
    this.#feeds.get(nodeId)?.close()
    const feed = new NodeFeed(nodeId, this.#context())
    this.#feeds.set(nodeId, feed)
    for (const managerId of this.#managers) feed.acquirePeer(managerId)
    this.#store.view((view) => {
      for (const volume of view.byName('volume', volumeKeys.node(nodeId)))
        this.#attemptVolume(volume, () => feed.setVolume(volume.id, volume))
      for (const task of view.tasks({ nodeId })) this.#attemptTask(task, () => this.#assign(feed, task))
    })
    if (this.#isIngressNeeded && this.#ingressId !== undefined) feed.setIngress(this.#ingressId, true)
    this.#sendHttp(feed, this.#http.items())
    for (const [key, change] of this.#addresses.items()) feed.put(key, change)
    if (this.#subnets.length > 0) feed.put(SUBNETS_KEY, toSubnetsItem(this.#subnets))
    return feed
  }

  close(feed: NodeFeed): void {
    feed.close()
    this.#dirty.delete(feed)
    if (this.#feeds.get(feed.nodeId) === feed) this.#feeds.delete(feed.nodeId)
  }

  #context(): FeedContext {
    return {
      view: (read) => this.#store.view(read),
      openChannel: (networkId) => this.#openChannel(networkId),
      closeChannel: (channel) => {
        if (channel.subscribers.size === 0) this.#channels.delete(channel.id)
      },
      peer: (nodeId) => this.#peers.get(nodeId),
      peerIds: () => this.#peers.keys(),
      issueTicket: this.#issueTicket,
      markDirty: (feed) => {
        this.#dirty.add(feed)
        this.#onDirty()
      },
    }
  }

  #openChannel(networkId: string): NetworkChannel | undefined {
    if (!this.#channels.has(networkId)) {
      const create = (): void => this.#store.view((view) => this.#createChannel(view, networkId))
      this.omissions.attempt({ type: 'network', id: networkId }, create)
    }
    return this.#channels.get(networkId)
  }

  #createChannel(view: ReadView, networkId: string): void {
    const network = view.get('network', networkId)
    if (network === undefined) return
    const channel = new NetworkChannel(network, (changed) => {
      this.#dirtyChannels.add(changed)
      this.#onDirty()
    })
    for (const task of view.tasks({ networkId }))
      this.#attemptTask(task, () => channel.setTask(task.id, task, this.#nodes.get(task.nodeId)))
    const attachedIds = [...view.servicesUsing('network', networkId)].map(({ id }) => id)
    for (const id of [...attachedIds, ...(channel.ingress ? this.#meshServices : [])])
      this.omissions.attempt({ type: 'service', id }, () => channel.setService(id, view.get('service', id)))
    // The first subscriber receives everything as items.
    channel.pending.clear()
    this.#channels.set(networkId, channel)
  }

  apply({ changes }: Commit): void {
    for (const change of changes) this.#attemptChange(change)
    this.#followHttp(changes)
    if (changes.some(({ kind }) => kind === 'network')) this.#refreshSubnets()
    this.omissions.attemptSection('nodeAddresses', () => {
      for (const [key, change] of this.#store.view((view) => this.#addresses.apply(view, changes)))
        for (const feed of this.#feeds.values()) feed.put(key, change)
    })
    const isNeeded = this.#needsIngress()
    if (isNeeded !== this.#isIngressNeeded && this.#ingressId !== undefined) {
      this.#isIngressNeeded = isNeeded
      for (const feed of this.#feeds.values()) feed.setIngress(this.#ingressId, isNeeded)
    }
  }

  #followHttp(changes: readonly Change[]): void {
    this.omissions.attemptSection('http', () => {
      if (!this.#http.follow(changes)) return
      const items = this.#store.view((view) => this.#http.refresh(view))
      for (const feed of this.#feeds.values()) this.#sendHttp(feed, items)
    })
  }

  #attemptChange(change: Change): void {
    const object = toFaultObject(change.kind, change.object.id)
    const apply = (): void => this.#applyChange(change)
    if (object?.type === 'task') this.#attemptTask(change.object as Task, apply)
    else if (object?.type === 'volume' && change.type !== 'remove') this.#attemptVolume(change.object as Volume, apply)
    else if (object !== undefined) this.omissions.attempt(object, apply)
  }

  /**
   * A task that must stop or has ended is withdrawn even if its work throws. Otherwise nobody could remove it, and its
   * endpoint would lead to the next owner of its address.
   */
  #attemptTask(task: Task, work: () => void): void {
    if (this.omissions.attempt({ type: 'task', id: task.id }, work)) return
    if (task.desiredState <= TaskState.COMPLETE && (task.status?.state ?? TaskState.NEW) <= TaskState.RUNNING) return
    this.omissions.keptIds.delete(task.id)
    for (const { networkId } of task.networks) this.#channels.get(networkId)?.removeTask(task.id)
    if (isAssigned(task)) this.#feeds.get(task.nodeId)?.put(taskKey(task.id), upsert({ $case: 'task', value: task }))
  }

  /** A volume that a user has removed is sent even if its work throws, because its node must confirm the removal. */
  #attemptVolume(volume: Volume, work: () => void): void {
    if (this.omissions.attempt({ type: 'volume', id: volume.id }, work) || !volume.removing) return
    this.omissions.keptIds.delete(volume.id)
    for (const nodeId of concernedNodes(volume))
      this.#feeds.get(nodeId)?.put(volumeKey(volume.id), upsert({ $case: 'volume', value: volume }))
  }

  /** Without the addresses of all nodes, a contained task could reach their ports. So it does not start. */
  #assign(feed: NodeFeed, task: Task): void {
    const isNew = task.status?.state === TaskState.ASSIGNED && task.desiredState <= TaskState.COMPLETE
    const mustWait = isNew && task.containment !== undefined && this.omissions.sections.has('nodeAddresses')
    if (mustWait) this.omissions.keptIds.add(task.id)
    else feed.setTask(task.id, task)
  }

  #refreshSubnets(): void {
    const subnets: string[] = []
    this.#store.view((view) => {
      for (const network of view.list('network'))
        this.omissions.attempt({ type: 'network', id: network.id }, () => subnets.push(...overlaySubnetsOf(network)))
    })
    subnets.sort()
    if (subnets.join() === this.#subnets.join()) return
    this.#subnets = subnets
    for (const feed of this.#feeds.values()) feed.put(SUBNETS_KEY, toSubnetsItem(subnets))
  }

  #applyChange(change: Change): void {
    const gone = change.type === 'remove'
    switch (change.kind) {
      case 'task':
        this.#setTask(change.object as Task, change.previous as Task | undefined, gone)
        break
      case 'service':
        this.#setService(change.object as Service, change.previous as Service | undefined, gone)
        break
      case 'network':
        this.#setNetwork(change.object as Network, gone)
        break
      case 'node':
        this.#setNode(change.object.id, gone ? undefined : (change.object as Node))
        break
      case 'volume':
        this.#setVolume(change.object as Volume, change.previous as Volume | undefined, gone)
        break
      default:
      // Secrets and configs are immutable. A node receives them when its first task uses them.
    }
  }

  #setTask(task: Task, previous: Task | undefined, gone: boolean): void {
    const current = gone ? undefined : task
    const feed = this.#feeds.get(task.nodeId)
    if (gone) feed?.setTask(task.id, undefined)
    else if (feed !== undefined) this.#assign(feed, task)
    if (previous !== undefined && previous.nodeId !== task.nodeId)
      this.#feeds.get(previous.nodeId)?.setTask(task.id, undefined)
    const node = this.#nodes.get(task.nodeId)
    for (const attachment of task.networks) this.#channels.get(attachment.networkId)?.setTask(task.id, current, node)
    for (const attachment of previous?.networks ?? [])
      this.#channels.get(attachment.networkId)?.setTask(task.id, current, node)
  }

  #setVolume(volume: Volume, previous: Volume | undefined, gone: boolean): void {
    const nodeIds = gone ? [] : concernedNodes(volume)
    for (const nodeId of concernedNodes(previous ?? volume))
      if (!nodeIds.includes(nodeId)) this.#feeds.get(nodeId)?.setVolume(volume.id, undefined)
    for (const nodeId of nodeIds) this.#feeds.get(nodeId)?.setVolume(volume.id, volume)
  }

  #setService(service: Service, previous: Service | undefined, gone: boolean): void {
    const current = gone ? undefined : service
    if (current !== undefined && meshPorts(current).length > 0) this.#meshServices.add(service.id)
    else this.#meshServices.delete(service.id)
    const networks = new Set(networksOfService(service))
    if (previous !== undefined) for (const id of networksOfService(previous)) networks.add(id)
    if (this.#ingressId !== undefined) networks.add(this.#ingressId)
    for (const id of networks) this.#channels.get(id)?.setService(service.id, current)
  }

  #setNetwork(network: Network, gone: boolean): void {
    if (network.spec?.ingress === true) {
      if (gone && this.#ingressId === network.id) {
        if (this.#isIngressNeeded) for (const feed of this.#feeds.values()) feed.setIngress(network.id, false)
        this.#isIngressNeeded = false
        this.#ingressId = undefined
      } else if (!gone && this.#ingressId !== network.id) {
        this.#ingressId = network.id
        this.#refreshPeers()
      }
    }
    if (!gone) this.#channels.get(network.id)?.setNetwork(network)
  }

  /** Updates all peers, because their gateway addresses depend on the new ingress network. */
  #refreshPeers(): void {
    this.#store.view((view) => {
      for (const object of view.list('node')) this.#attemptChange({ kind: 'node', type: 'create', object })
    })
  }

  #setNode(nodeId: string, node: Node | undefined): void {
    if (node === undefined) {
      this.#peers.delete(nodeId)
      for (const feed of this.#feeds.values()) feed.peerChanged(nodeId, undefined)
    } else {
      const peer = toPeer(node, this.#ingressId)
      if (!samePeer(this.#peers.get(nodeId), peer)) {
        this.#peers.set(nodeId, peer)
        for (const feed of this.#feeds.values()) feed.peerChanged(nodeId, peer)
      }
    }
    this.#setManager(nodeId, node?.manager !== undefined)
    const before = this.#nodes.get(nodeId)
    if (node === undefined) this.#nodes.delete(nodeId)
    else this.#nodes.set(nodeId, node)
    if (concernsEndpoints(before, node)) this.#refreshEndpoints(nodeId, node)
  }

  #setManager(nodeId: string, manager: boolean): void {
    if (this.#managers.has(nodeId) === manager) return
    if (manager) this.#managers.add(nodeId)
    else this.#managers.delete(nodeId)
    for (const feed of this.#feeds.values()) {
      if (manager) feed.acquirePeer(nodeId)
      else feed.releasePeer(nodeId)
    }
    const own = this.#feeds.get(nodeId)
    if (own !== undefined) this.#sendHttp(own, this.#http.items())
  }

  #sendHttp(feed: NodeFeed, changes: readonly KeyedChange[]): void {
    const allowed = this.#managers.has(feed.nodeId) ? changes : this.#http.forWorkers(changes)
    for (const [key, change] of allowed) feed.put(key, change)
  }

  #refreshEndpoints(nodeId: string, node: Node | undefined): void {
    this.#store.view((view) => {
      for (const task of view.tasks({ nodeId })) {
        this.#attemptTask(task, () => {
          for (const { networkId } of task.networks) this.#channels.get(networkId)?.setTask(task.id, task, node)
        })
      }
    })
  }

  /** Passes the pending changes of the networks to their nodes. Returns the feeds that have something to send. */
  flush(): readonly NodeFeed[] {
    for (const channel of this.#dirtyChannels) channel.flush()
    this.#dirtyChannels.clear()
    const dirty = [...this.#dirty]
    this.#dirty.clear()
    return dirty
  }
}
