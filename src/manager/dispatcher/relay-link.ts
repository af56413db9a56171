/**
 * Connects the outbox to the current leader: directly if this is the leader, otherwise with one stream. A broken stream
 * is opened again, with growing pauses.
 */
import type { RelayDown, RelayUp } from '../../../proto/gen/dispatcher.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import type { Timer } from '../../shared/base/clock.ts'
import { DelayAllowance } from '../../shared/base/delay-allowance.ts'
import { channelPair, type Channel } from './channel.ts'
import type { LeaderView } from '../rpc/leader-proxy.ts'
import type { DispatcherComponents } from './contract.ts'
import { LeaderHub } from './leader/hub.ts'
import type { RelayOutbox } from './relay-outbox.ts'
import type { HeartbeatTimings } from './timings.ts'

const RECONNECT_BACKOFF: BackoffSchedule = { firstMs: 50, maxMs: 1_000 }

export class RelayLink {
  readonly #components: DispatcherComponents
  readonly #timings: () => HeartbeatTimings
  readonly #outbox: RelayOutbox
  readonly #onHub: (hub: LeaderHub | undefined) => void
  readonly #allowance = new DelayAllowance()
  #leader: LeaderView
  #hub: LeaderHub | undefined
  #channel: Channel<RelayDown, RelayUp> | undefined
  #retry: Timer | undefined
  #failures = 0
  #leaderlessSinceMs: number | undefined
  /** The node of the last leader that has responded. Undefined if that was this manager, or if it has just started. */
  #lastLeaderNodeId: string | undefined

  constructor(
    components: DispatcherComponents,
    timings: () => HeartbeatTimings,
    outbox: RelayOutbox,
    onHub: (hub: LeaderHub | undefined) => void,
  ) {
    this.#components = components
    this.#timings = timings
    this.#outbox = outbox
    this.#onHub = onHub
    this.#leaderlessSinceMs = components.clock.monotonicMs()
  }

  get hub(): LeaderHub | undefined {
    return this.#hub
  }

  /** The leader's allowance for overload. It outlasts that leader. */
  get allowanceMs(): number {
    return this.#allowance.get(this.#components.clock.monotonicMs())
  }

  /** Returns for how long this manager has had no stream to a leader; 0 if it has one. */
  leaderlessMs(): number {
    return this.#leaderlessSinceMs === undefined ? 0 : this.#components.clock.monotonicMs() - this.#leaderlessSinceMs
  }

  /** Connects to the current leader if it has changed. */
  follow(): void {
    const leader = this.#components.leadership.leader()
    if (
      sameLeader(leader, this.#leader) &&
      (leader === undefined || this.#channel !== undefined || this.#retry !== undefined)
    )
      return
    this.stop()
    this.#leader = leader
    this.#failures = 0
    if (leader?.here === true) {
      const timings = this.#timings()
      // After a longer outage, the old leader's node pauses between its attempts to connect, like all others.
      const isAfterOutage = this.leaderlessMs() > timings.downAfterMs
      const suspectNodeId = isAfterOutage ? undefined : this.#lastLeaderNodeId
      this.#hub = new LeaderHub(this.#components, timings, suspectNodeId, this.allowanceMs)
      this.#onHub(this.#hub)
    }
    this.#open()
  }

  #open(): void {
    const leader = this.#leader
    if (leader === undefined) return
    const channel = leader.here ? this.#local() : this.#components.relay.open(leader)
    this.#channel = channel
    let heard = false
    channel.onClosed(() => {
      if (this.#channel === channel) this.#lost()
    })
    this.#outbox.attach({
      ...forwarding(channel),
      onFrame: (listener) =>
        channel.onFrame((frame) => {
          if (!heard && this.#channel === channel) {
            heard = true
            this.#failures = 0
            this.#leaderlessSinceMs = undefined
            this.#lastLeaderNodeId = leader.here ? undefined : leader.nodeId
          }
          if (frame.frame?.$case === 'allowanceMs')
            this.#allowance.raise(frame.frame.value, this.#components.clock.monotonicMs())
          else listener(frame)
        }),
    })
  }

  #local(): Channel<RelayDown, RelayUp> {
    const { near, far } = channelPair<RelayDown, RelayUp>()
    this.#hub?.attach('', far)
    return near
  }

  #lost(): void {
    this.#channel = undefined
    this.#outbox.detach()
    this.#leaderlessSinceMs ??= this.#components.clock.monotonicMs()
    this.#failures += 1
    const pauseMs = computeBackoffMs(RECONNECT_BACKOFF, this.#failures)
    this.#retry = this.#components.clock.after(pauseMs / 2 + this.#components.random.below(pauseMs / 2 + 1), () => {
      this.#retry = undefined
      this.#open()
    })
  }

  stop(): void {
    this.#retry?.clear()
    this.#retry = undefined
    const channel = this.#channel
    this.#channel = undefined
    if (channel !== undefined) {
      this.#outbox.detach()
      channel.close()
    }
    this.#leaderlessSinceMs ??= this.#components.clock.monotonicMs()
    this.#leader = undefined
    if (this.#hub === undefined) return
    const hub = this.#hub
    this.#hub = undefined
    this.#onHub(undefined)
    hub.stop()
  }
}

function sameLeader(a: LeaderView, b: LeaderView): boolean {
  if (a === undefined || b === undefined || a.here || b.here) return a?.here === b?.here
  return a.nodeId === b.nodeId && a.address === b.address
}

/** Returns the same channel as a plain object that can be spread. */
function forwarding<In, Out>(channel: Channel<In, Out>): Channel<In, Out> {
  return {
    peerAddress: channel.peerAddress,
    get writable() {
      return channel.writable
    },
    send: (frame) => channel.send(frame),
    onFrame: (listener) => channel.onFrame(listener),
    onDrain: (listener) => channel.onDrain(listener),
    onClosed: (listener) => channel.onClosed(listener),
    close: (error) => channel.close(error),
  }
}
