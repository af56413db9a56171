/** A network for Raft inside one process. `Conditions` decide what happens to each message. */
import type { Clock } from '../../src/shared/base/clock.ts'
import type { Member } from '../../src/manager/raft/contract.ts'
import type { Message } from '../../src/manager/raft/core/index.ts'
import type { SnapshotSink, Transport, TransportEvents } from '../../src/manager/raft/transport/contract.ts'
import { groupOfPeer } from '../../src/manager/raft/transport/recovery.ts'

/**
 * Returns the delay of each copy of a message, in milliseconds. An empty list loses the message, two delays duplicate
 * it, and different delays reorder messages.
 */
export type Conditions = (from: number, to: number) => readonly number[]

export class MemoryNetwork {
  readonly clock: Clock
  readonly #conditions: Conditions
  readonly #endpoints = new Map<number, MemoryTransport>()

  constructor(clock: Clock, conditions: Conditions = () => [0]) {
    this.clock = clock
    this.#conditions = conditions
  }

  /** `recoveredAtMs`: see `RaftSettings`. */
  transport(self: Member, recoveredAtMs = 0): Transport {
    return new MemoryTransport(this, self, recoveredAtMs)
  }

  delays(from: number, to: number): readonly number[] {
    return this.#conditions(from, to)
  }

  /** Returns the running transport of a member. */
  endpoint(raftId: number): MemoryTransport | undefined {
    return this.#endpoints.get(raftId)
  }

  attach(raftId: number, endpoint: MemoryTransport): void {
    this.#endpoints.set(raftId, endpoint)
  }

  /**
   * Removes a member. Its peers see their connections reset, if the network lets that through. With `unheard`, messages
   * that are still on their way are lost.
   */
  detach(raftId: number, unheard = false): void {
    const ended = this.#endpoints.get(raftId)
    if (ended === undefined) return
    if (unheard) ended.fallSilent()
    this.#endpoints.delete(raftId)
    ended.noteEnded()
    for (const [other, peer] of this.#endpoints) {
      const [delay] = this.#conditions(raftId, other)
      if (delay !== undefined) this.clock.after(delay, () => peer.noteDown(raftId))
    }
  }
}

class MemoryTransport implements Transport {
  readonly #network: MemoryNetwork
  readonly #self: Member
  readonly #recoveredAtMs: number
  #events: TransportEvents | undefined
  #peers: ReadonlySet<number> = new Set()
  /** Senders that were reported with `onReachable`. */
  readonly #reported = new WeakSet<MemoryTransport>()
  #hasEnded = false
  #isSilent = false
  /** Callbacks that reject calls to this member when it ends. */
  readonly #waiting = new Set<() => void>()

  constructor(network: MemoryNetwork, self: Member, recoveredAtMs: number) {
    this.#network = network
    this.#self = self
    this.#recoveredAtMs = recoveredAtMs
  }

  async start(events: TransportEvents): Promise<number> {
    this.#events = events
    this.#network.attach(this.#self.raftId, this)
    return this.#self.raftPort
  }

  async stop(): Promise<void> {
    if (this.#network.endpoint(this.#self.raftId) === this) this.#network.detach(this.#self.raftId)
    this.#events = undefined
  }

  /** As with TCP, messages to other members are dropped. */
  setPeers(peers: readonly Member[]): void {
    this.#peers = new Set(peers.map(({ raftId }) => raftId))
  }

  setCredentials(): void {
    // Nothing is encrypted inside one process.
  }

  refuseNodes(): void {
    // Members in one process have no certificates.
  }

  send(messages: readonly Message[]): void {
    for (const outgoing of messages) {
      if (!this.#peers.has(outgoing.to)) continue
      for (const delay of this.#network.delays(this.#self.raftId, outgoing.to)) {
        this.#network.clock.after(delay, () => {
          if (!this.#isSilent) this.#network.endpoint(outgoing.to)?.receive(outgoing, this)
        })
      }
    }
  }

  receive(incoming: Message, sender: MemoryTransport): void {
    const group = groupOfPeer(this.#recoveredAtMs, sender.#recoveredAtMs)
    if (group === 'before') this.notifyRemoved(incoming.from)
    if (group !== 'same') return
    if (!this.#reported.has(sender)) this.#events?.onReachable(sender.#self)
    this.#reported.add(sender)
    this.#events?.onMessages([incoming])
  }

  async sendSnapshot(
    message: Message,
    open: (from: number) => AsyncIterable<Uint8Array>,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#hop(message.to)
    const receiver = this.#network.endpoint(message.to)
    if (receiver === undefined) throw new Error(`member ${message.to} does not respond`)
    const unlessStopped = <T>(response: Promise<T>): Promise<T> => receiver.orEnd(response)
    const sink = await unlessStopped(receiver.openSnapshot(message, this.#recoveredAtMs))
    try {
      for await (const chunk of open(sink.offset)) {
        signal.throwIfAborted()
        await this.#hop(message.to)
        await unlessStopped(sink.write(chunk))
      }
    } catch (error) {
      await unlessStopped(sink.suspend())
      throw error
    }
    await unlessStopped(sink.finish())
  }

  /**
   * Resolves with `response`, or rejects when this member ends: a stopped member never responds, and its connections
   * break.
   */
  orEnd<T>(response: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const broken = (): void => reject(new Error(`the connection to member ${this.#self.raftId} broke`))
      if (this.#hasEnded) broken()
      this.#waiting.add(broken)
      void response.then(resolve, reject).finally(() => this.#waiting.delete(broken))
    })
  }

  noteEnded(): void {
    this.#hasEnded = true
    for (const broken of this.#waiting) broken()
  }

  openSnapshot(message: Message, recoveredAtMs: number): Promise<SnapshotSink> {
    if (this.#events === undefined || groupOfPeer(this.#recoveredAtMs, recoveredAtMs) !== 'same')
      return Promise.reject(new Error(`member ${message.to} does not respond`))
    return this.#events.openSnapshot(message)
  }

  /** Waits for one delay of the network. Rejects if the network loses the message. */
  #hop(to: number): Promise<void> {
    const [delay] = this.#network.delays(this.#self.raftId, to)
    if (delay === undefined) return Promise.reject(new Error(`the link to member ${to} is down`))
    return new Promise((resolve) => this.#network.clock.after(delay, resolve))
  }

  notifyRemoved(raftId: number): void {
    for (const delay of this.#network.delays(this.#self.raftId, raftId)) {
      this.#network.clock.after(delay, () => this.#network.endpoint(raftId)?.noteRemoved())
    }
  }

  noteRemoved(): void {
    this.#events?.onRemoved()
  }

  /** Loses all messages of this member that are still on their way. */
  fallSilent(): void {
    this.#isSilent = true
  }

  noteDown(raftId: number): void {
    this.#events?.onUnreachable(raftId)
  }

  isReachable(raftId: number): boolean {
    return this.#network.endpoint(raftId) !== undefined && this.#network.delays(this.#self.raftId, raftId).length > 0
  }
}
