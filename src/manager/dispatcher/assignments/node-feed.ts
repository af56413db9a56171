/**
 * The assignments of one node, and the changes that still have to be sent.
 *
 * Only the newest change of each item is kept. So an agent that reads slowly needs at most the memory of its complete
 * assignments.
 */
import type { AssignmentChange, NodePeer } from '../../../../proto/gen/dispatcher.ts'
import type { Task, Volume } from '../../../../proto/gen/objects.ts'
import type { ReadView } from '../../store/contract.ts'
import {
  concernsAgent,
  configKey,
  imageKey,
  isAssigned,
  networkKey,
  networkRemovalKey,
  peerKey,
  removedConfig,
  removedImage,
  removedNetwork,
  removedPeer,
  removedSecret,
  removedTask,
  secretKey,
  taskKey,
  upsert,
  usesOf,
  removedVolume,
  volumeKey,
  withDerivedFacts,
  type TaskUses,
} from './items.ts'
import type { NetworkChannel } from './network-channel.ts'

/** The functions of the board that a feed uses. */
export interface FeedContext {
  view<T>(read: (view: ReadView) => T): T
  /** Returns undefined if the network is not in the store. */
  openChannel(networkId: string): NetworkChannel | undefined
  closeChannel(channel: NetworkChannel): void
  peer(nodeId: string): NodePeer | undefined
  peerIds(): Iterable<string>
  /** Returns a ticket that allows the node to fetch an image from other nodes. */
  issueTicket(nodeId: string, digest: string): string
  markDirty(feed: NodeFeed): void
}

export class NodeFeed {
  readonly nodeId: string
  readonly pending = new Map<string, AssignmentChange>()
  readonly #context: FeedContext
  readonly #tasks = new Map<string, { readonly task: Task; readonly uses: TaskUses }>()
  readonly #counts = new Map<string, number>()
  readonly #channels = new Map<string, NetworkChannel>()
  readonly #peers = new Map<string, number>()
  /** By volume id, the nodes that have the volume or a replica. */
  readonly #volumePeers = new Map<string, readonly string[]>()
  #allPeers = false

  constructor(nodeId: string, context: FeedContext) {
    this.nodeId = nodeId
    this.#context = context
    this.acquirePeer(nodeId)
  }

  put(key: string, change: AssignmentChange): void {
    this.pending.set(key, change)
    this.#context.markDirty(this)
  }

  /**
   * Sets a volume, or removes it if it is undefined. The nodes of a replicated volume become peers, because they renew
   * its lease with each other while no manager responds.
   */
  setVolume(volumeId: string, volume: Volume | undefined): void {
    this.put(volumeKey(volumeId), volume ? upsert({ $case: 'volume', value: volume }) : removedVolume(volumeId))
    const copies = volume?.replication?.copies.map(({ nodeId }) => nodeId) ?? []
    const peers = volume && copies.length > 0 ? [volume.nodeId, ...copies] : []
    for (const nodeId of peers) this.acquirePeer(nodeId)
    for (const nodeId of this.#volumePeers.get(volumeId) ?? []) this.releasePeer(nodeId)
    if (peers.length > 0) this.#volumePeers.set(volumeId, peers)
    else this.#volumePeers.delete(volumeId)
  }

  /** Sets a task, or removes it if it is undefined or on another node. */
  setTask(taskId: string, task: Task | undefined): void {
    const before = this.#tasks.get(taskId)
    const after = task !== undefined && task.nodeId === this.nodeId && isAssigned(task) ? task : undefined
    if (after === undefined && before === undefined) return
    const uses = after && usesOf(after)
    if (after === undefined || uses === undefined) {
      this.#tasks.delete(taskId)
      this.put(taskKey(taskId), removedTask(taskId))
    } else {
      if (before === undefined || concernsAgent(before.task, after))
        this.put(
          taskKey(taskId),
          upsert({ $case: 'task', value: this.#context.view((view) => withDerivedFacts(view, after)) }),
        )
      this.#tasks.set(taskId, { task: after, uses })
    }
    if (uses !== undefined) this.#count(uses, 1)
    if (before !== undefined) this.#count(before.uses, -1)
    // Send fresh tickets with each new task. An earlier one may have expired, or the root CA may have been rotated.
    else for (const digest of uses?.images ?? []) this.#sendTicket(digest)
  }

  #count(uses: TaskUses, step: 1 | -1): void {
    for (const id of uses.networks)
      this.#countOne(
        networkKey(id),
        step,
        () => this.#subscribe(id),
        () => this.#unsubscribe(id),
      )
    for (const id of uses.secrets) {
      this.#countOne(
        secretKey(id),
        step,
        () => this.#sendSecret(id),
        () => this.put(secretKey(id), removedSecret(id)),
      )
    }
    for (const id of uses.configs) {
      this.#countOne(
        configKey(id),
        step,
        () => this.#sendConfig(id),
        () => this.put(configKey(id), removedConfig(id)),
      )
    }
    for (const digest of uses.images) {
      this.#countOne(
        imageKey(digest),
        step,
        () => this.#sendTicket(digest),
        () => this.put(imageKey(digest), removedImage(digest)),
      )
    }
  }

  #countOne(key: string, step: 1 | -1, first: () => void, last: () => void): void {
    const before = this.#counts.get(key) ?? 0
    const after = before + step
    if (after === 0) this.#counts.delete(key)
    else this.#counts.set(key, after)
    if (before === 0) first()
    else if (after === 0) last()
  }

  #sendSecret(id: string): void {
    const secret = this.#context.view((view) => view.get('secret', id))
    if (secret !== undefined) this.put(secretKey(id), upsert({ $case: 'secret', value: secret }))
  }

  #sendTicket(digest: string): void {
    if (this.pending.get(imageKey(digest))?.removed === false) return
    const ticket = this.#context.issueTicket(this.nodeId, digest)
    this.put(imageKey(digest), upsert({ $case: 'image', value: { digest, ticket } }))
  }

  #sendConfig(id: string): void {
    const config = this.#context.view((view) => view.get('config', id))
    if (config !== undefined) this.put(configKey(id), upsert({ $case: 'config', value: config }))
  }

  /**
   * Attaches the node to the ingress network, even without a task there, because published ports work on every node.
   */
  setIngress(networkId: string, isNeeded: boolean): void {
    this.#countOne(
      networkKey(networkId),
      isNeeded ? 1 : -1,
      () => this.#subscribe(networkId),
      () => this.#unsubscribe(networkId),
    )
  }

  #subscribe(networkId: string): void {
    const channel = this.#context.openChannel(networkId)
    if (channel === undefined) return
    this.#channels.set(networkId, channel)
    for (const [key, change] of channel.items(this.nodeId)) this.put(key, change)
    channel.subscribers.add(this)
    if (channel.ingress) this.#acquireAllPeers()
    else for (const nodeId of channel.nodes.keys()) this.acquirePeer(nodeId)
  }

  /**
   * Removes the network from the node. If the node subscribes again before the frame is sent, the agent gets this
   * removal first and then the network's items.
   */
  #unsubscribe(networkId: string): void {
    const channel = this.#channels.get(networkId)
    if (channel === undefined) return
    this.#channels.delete(networkId)
    channel.subscribers.delete(this)
    for (const [key] of channel.items(this.nodeId)) this.pending.delete(key)
    this.put(networkRemovalKey(networkId), removedNetwork(networkId))
    if (channel.ingress) this.#releaseAllPeers()
    else for (const nodeId of channel.nodes.keys()) this.releasePeer(nodeId)
    this.#context.closeChannel(channel)
  }

  /**
   * Adds a reference to a peer, and sends the peer at the first one. Each shared network is a reference, except the
   * ingress network, which includes all nodes.
   */
  acquirePeer(nodeId: string): void {
    const before = this.#peers.get(nodeId) ?? 0
    this.#peers.set(nodeId, before + 1)
    if (before === 0 && !this.#allPeers) this.#sendPeer(nodeId)
  }

  releasePeer(nodeId: string): void {
    const after = (this.#peers.get(nodeId) ?? 0) - 1
    if (after > 0) this.#peers.set(nodeId, after)
    else this.#peers.delete(nodeId)
    if (after <= 0 && !this.#allPeers) this.put(peerKey(nodeId), removedPeer(nodeId))
  }

  #acquireAllPeers(): void {
    this.#allPeers = true
    for (const nodeId of this.#context.peerIds()) if (!this.#peers.has(nodeId)) this.#sendPeer(nodeId)
  }

  #releaseAllPeers(): void {
    this.#allPeers = false
    for (const nodeId of this.#context.peerIds())
      if (!this.#peers.has(nodeId)) this.put(peerKey(nodeId), removedPeer(nodeId))
  }

  #sendPeer(nodeId: string): void {
    const peer = this.#context.peer(nodeId)
    if (peer !== undefined) this.put(peerKey(nodeId), upsert({ $case: 'peer', value: peer }))
  }

  /** Handles a node that was added, changed or removed. */
  peerChanged(nodeId: string, peer: NodePeer | undefined): void {
    if (!this.#allPeers && !this.#peers.has(nodeId)) return
    this.put(peerKey(nodeId), peer === undefined ? removedPeer(nodeId) : upsert({ $case: 'peer', value: peer }))
  }

  close(): void {
    for (const channel of this.#channels.values()) {
      channel.subscribers.delete(this)
      this.#context.closeChannel(channel)
    }
    this.#channels.clear()
    this.pending.clear()
  }
}
