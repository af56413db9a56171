/**
 * The assignments of all nodes that have their session at this manager, updated with every commit.
 *
 * Each node has a `NodeFeed`, and each network in use has a `NetworkChannel`. A change of a task affects only the
 * task's node and the nodes on its networks. Objects are scanned only when a node or network is first used here. The
 * caller must pass every commit to `apply`, in order, and call `flush` before it sends frames.
 */
import type { NodePeer } from '../../../../proto/gen/dispatcher.ts'
import type { Network, Node, Service, Task, Volume } from '../../../../proto/gen/objects.ts'
import type { Change, Commit, ReadView } from '../../store/contract.ts'
import { concernedNodes, volumeKeys } from '../../store/index.ts'
import { AddressChannel } from './address-channel.ts'
import { HttpChannel, type KeyedChange } from './http-channel.ts'
import {
  SUBNETS_KEY,
  overlaySubnetsOf,
  toSubnetsItem,
  concernsEndpoints,
  meshPorts,
  networksOfService,
  toPeer,
  samePeer,
} from './items.ts'
import { NetworkChannel } from './network-channel.ts'
import { NodeFeed, type FeedContext } from './node-feed.ts'

export interface BoardStore {
  view<T>(read: (view: ReadView) => T): T
}

export class AssignmentBoard {
  readonly #store: BoardStore
  readonly #feeds = new Map<string, NodeFeed>()
  readonly #channels = new Map<string, NetworkChannel>()
  readonly #peers = new Map<string, NodePeer>()
  readonly #nodes = new Map<string, Node>()
  readonly #meshServices = new Set<string>()
  readonly #http = new HttpChannel()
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
  #subnets: readonly string[] = []

  /** `onDirty` is called at least once when changes wait for `flush`. */
  constructor(store: BoardStore, onDirty: () => void, issueTicket: FeedContext['issueTicket']) {
    this.#store = store
    this.#onDirty = onDirty
    this.#issueTicket = issueTicket
    this.#load()
  }

  #load(): void {
    this.#store.view((view) => {
      for (const network of view.list('network')) if (network.spec?.ingress === true) this.#ingressId = network.id
      for (const node of view.list('node')) this.#setNode(node.id, node)
      for (const service of view.list('service')) if (meshPorts(service).length > 0) this.#meshServices.add(service.id)
      this.#http.load(view)
      this.#addresses.load(view)
    })
    this.#refreshSubnets()
    this.#isIngressNeeded = this.#needsIngress()
  }

  /** Returns whether all nodes must be on the ingress network, to serve published ports or HTTP routes. */
  #needsIngress(): boolean {
    return this.#ingressId !== undefined && (this.#meshServices.size > 0 || this.#http.isEnabled)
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
      for (const volume of view.byName('volume', volumeKeys.node(nodeId))) feed.setVolume(volume.id, volume)
      for (const task of view.tasks({ nodeId })) feed.setTask(task.id, task)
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
    const known = this.#channels.get(networkId)
    if (known !== undefined) return known
    return this.#store.view((view) => {
      const network = view.get('network', networkId)
      if (network === undefined) return undefined
      const channel = new NetworkChannel(network, (changed) => {
        this.#dirtyChannels.add(changed)
        this.#onDirty()
      })
      for (const task of view.tasks({ networkId })) channel.setTask(task.id, task, this.#nodes.get(task.nodeId))
      for (const service of view.servicesUsing('network', networkId)) channel.setService(service.id, service)
      if (channel.ingress) {
        for (const id of this.#meshServices) channel.setService(id, view.get('service', id))
      }
      // The first subscriber receives everything as items.
      channel.pending.clear()
      this.#channels.set(networkId, channel)
      return channel
    })
  }

  apply(commit: Commit): void {
    for (const change of commit.changes) this.#applyChange(change)
    if (this.#http.follow(commit.changes)) {
      const changes = this.#store.view((view) => this.#http.refresh(view))
      for (const feed of this.#feeds.values()) this.#sendHttp(feed, changes)
    }
    if (commit.changes.some(({ kind }) => kind === 'network')) this.#refreshSubnets()
    for (const [key, change] of this.#store.view((view) => this.#addresses.apply(view, commit.changes)))
      for (const feed of this.#feeds.values()) feed.put(key, change)
    const isNeeded = this.#needsIngress()
    if (isNeeded !== this.#isIngressNeeded && this.#ingressId !== undefined) {
      this.#isIngressNeeded = isNeeded
      for (const feed of this.#feeds.values()) feed.setIngress(this.#ingressId, isNeeded)
    }
  }

  #refreshSubnets(): void {
    const subnets = this.#store.view((view) => overlaySubnetsOf(view.list('network')))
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
      case 'acmeAccount':
      case 'acmeCertificate':
      case 'backupRepository':
      case 'serviceVersions':
      case 'estimate':
      case 'release':
      case 'releaseContent':
      case 'releaseImages':
      case 'user':
      case 'stackSettings':
      case 'stackTags':
      case 'stackVariables':
      case 'gitSource':
      case 'cluster':
      case 'secret':
      case 'config':
        // Secrets and configs are immutable. A node receives them when its first task uses them.
        break
    }
  }

  #setTask(task: Task, previous: Task | undefined, gone: boolean): void {
    const current = gone ? undefined : task
    this.#feeds.get(task.nodeId)?.setTask(task.id, current)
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
      for (const node of view.list('node')) this.#setNode(node.id, node)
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
        for (const attachment of task.networks) this.#channels.get(attachment.networkId)?.setTask(task.id, task, node)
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
