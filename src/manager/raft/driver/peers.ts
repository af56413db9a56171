/** The other members: their addresses, and when each last sent a message. */
import type { Member } from '../contract.ts'
import { message, type Message, type RaftCore } from '../core/index.ts'
import type { DriverComponents, ResolvedSettings } from './options.ts'
import { memberFrom } from './status.ts'

export interface PeersHost {
  readonly components: DriverComponents
  readonly settings: ResolvedSettings
  readonly core: RaftCore
  readonly raftPort: number
  /** Resolves when all entries that are committed now are applied here. */
  readIndex(): Promise<number>
  /** Replicates a member's new address. */
  followAddress(member: Member): void
}

export class RaftPeers {
  readonly #host: PeersHost
  /** The address that each peer reported, by Raft id. The leader replicates changes. */
  readonly #heardFrom = new Map<number, Member>()
  readonly #lastHeardMs = new Map<number, number>()
  /**
   * Admitted senders outside the configuration. They may have joined while this member was offline, and need responses.
   */
  readonly #temporaryPeers = new Map<number, Member>()
  #silentTicks = 0
  #leaderlessTicks = 0
  #isAsking = false

  constructor(host: PeersHost) {
    this.#host = host
  }

  /** The peers given to a joining node, used until it receives the configuration. */
  get first(): readonly Member[] {
    const { start } = this.#host.settings
    return start.mode === 'join' ? start.peers : []
  }

  /** Passes the members of the configuration to the transport, each with the address that it reported last. */
  update(): void {
    const { components, settings } = this.#host
    const peers = this.#known().map((member) => this.#reported(member) ?? member)
    for (const { raftId } of peers) this.#temporaryPeers.delete(raftId)
    peers.push(...[...this.#temporaryPeers.values()].map((guest) => this.#reported(guest) ?? guest))
    components.transport.setPeers(peers.filter((member) => member.raftId !== settings.self.raftId))
  }

  #known(): readonly Member[] {
    const { configuration } = this.#host.core
    return configuration.length > 0 ? configuration.map(memberFrom) : this.first
  }

  /** Returns the address that a member reported. Ignores reports of another node that used its id earlier. */
  #reported({ raftId, nodeId }: Member): Member | undefined {
    const heard = this.#heardFrom.get(raftId)
    return heard?.nodeId === nodeId ? heard : undefined
  }

  /**
   * Returns whether messages of this sender reach the core. Raft follows any leader with a higher term, but a demoted
   * manager still has a valid certificate. So a sender outside the configuration is admitted only after a long time
   * without a leader: the sender may have joined while this member was offline (thesis 4.1).
   */
  admits(raftId: number): boolean {
    const { core } = this.#host
    if (raftId === core.leader || this.#isMember(raftId)) return true
    if (core.leader !== 0) return false
    const isKnown = this.#known().some((member) => member.raftId === raftId)
    return isKnown || this.#leaderlessTicks >= NON_MEMBER_ELECTIONS * core.options.electionTicks
  }

  reachable(peer: Member): void {
    remember(this.#heardFrom, peer.raftId, peer)
    this.update()
  }

  heard(incoming: Message): void {
    remember(this.#lastHeardMs, incoming.from, this.#host.components.clock.monotonicMs())
    this.#refuseNonMember(incoming)
    this.#addTemporaryPeer(incoming.from)
  }

  #addTemporaryPeer(raftId: number): void {
    const sender = this.#heardFrom.get(raftId)
    if (sender === undefined || this.#isMember(raftId) || this.#temporaryPeers.has(raftId) || !this.admits(raftId))
      return
    remember(this.#temporaryPeers, raftId, sender)
    this.update()
  }

  #dropTemporaryPeers(): void {
    if (this.#temporaryPeers.size === 0 || !this.#isMember(this.#host.core.leader)) return
    this.#temporaryPeers.clear()
    this.update()
  }

  isReachable(raftId: number): boolean {
    const { core, components, settings } = this.#host
    if (core.role !== 'leader') return components.transport.isReachable(raftId)
    const heard = this.#lastHeardMs.get(raftId) ?? -Infinity
    return components.clock.monotonicMs() - heard < settings.timings.electionMs
  }

  /** Call this whenever ticks have passed. Without a leader, they pass one by one. */
  tick(): void {
    this.#leaderlessTicks = this.#host.core.leader === 0 ? this.#leaderlessTicks + 1 : 0
    this.#dropTemporaryPeers()
    this.#followAddresses()
    this.#askWhetherRemoved()
  }

  /**
   * Tells a removed member that it is removed, because it keeps asking for votes until then. The leader can do so only
   * when it has applied all committed changes.
   */
  #refuseNonMember(incoming: Message): void {
    const { core, components } = this.#host
    if (core.configuration.length === 0 || this.#isMember(incoming.from)) return
    if (core.role !== 'leader') this.#askAbout(incoming.from)
    else if (core.hasCommittedInTerm() && core.log.applied === core.log.committed)
      components.transport.notifyRemoved(incoming.from)
  }

  #isMember(raftId: number): boolean {
    return this.#host.core.configuration.some((member) => member.raftId === raftId)
  }

  /**
   * Tells a removed member about its removal even if this member is a follower. The removed member may not know the
   * current leader, so it would never ask the leader. A read index first confirms that this follower's configuration is
   * up to date.
   */
  #askAbout(raftId: number): void {
    if (this.#isAsking || this.#host.core.leader === 0) return
    this.#isAsking = true
    const asked = (): void => {
      this.#isAsking = false
    }
    // eslint-disable-next-line essaim/no-discarded-errors -- the peer asks again
    this.#host.readIndex().then(() => {
      asked()
      if (!this.#isMember(raftId)) this.#host.components.transport.notifyRemoved(raftId)
    }, asked)
  }

  /**
   * Finds out whether this member was removed while it was offline. Runs only while it has no leader.
   *
   * A removed voter asks for votes, and is then told of its removal. A learner never asks, so it sends an unrequested
   * heartbeat response instead. That changes no state, but a leader that does not know the sender replies "removed".
   * A voter sends this message only to learners, because one of them may be the leader by now.
   *
   * A member that is missing from its own configuration must ask too. That configuration may come from a snapshot that
   * was taken before the member joined.
   */
  #askWhetherRemoved(): void {
    const { core, components } = this.#host
    if (core.leader !== 0) return
    this.#silentTicks = (this.#silentTicks + 1) % core.options.electionTicks
    if (this.#silentTicks !== 0) return
    const isVoter = core.isVoter()
    const others = core.configuration.filter((member) => member.raftId !== core.id && (member.learner || !isVoter))
    if (others.length === 0) return
    // No receiver is in an earlier term than `FIRST_TERM`, so the message cannot raise its term.
    const from = { from: core.id, term: FIRST_TERM }
    components.transport.send(others.map((member) => message('heartbeat-response', member.raftId, from)))
  }

  #followAddresses(): void {
    const { core } = this.#host
    if (core.role !== 'leader' || core.log.applied < core.pendingChangeIndex || !core.hasCommittedInTerm()) return
    for (const member of core.configuration) {
      const heard = member.raftId === core.id ? this.#self() : this.#reported(member)
      if (heard === undefined || (heard.address === member.address && heard.raftPort === member.raftPort)) continue
      this.#host.followAddress(heard)
      return
    }
  }

  #self(): Member {
    const { self } = this.#host.settings
    return { ...self, raftPort: self.raftPort === 0 ? this.#host.raftPort : self.raftPort }
  }
}

const FIRST_TERM = 1

/**
 * Election timeouts without a leader until non-members are admitted. A majority elects a leader within two or three.
 */
const NON_MEMBER_ELECTIONS = 5

/**
 * Limit of remembered peers: current, future and past members. When a sender invents new ids, the entry that was
 * updated least recently is forgotten.
 */
const MAX_REMEMBERED = 256

function remember<T>(heard: Map<number, T>, raftId: number, value: T): void {
  heard.delete(raftId)
  heard.set(raftId, value)
  const oldest = heard.size > MAX_REMEMBERED ? heard.keys().next() : undefined
  if (oldest?.done === false) heard.delete(oldest.value)
}
