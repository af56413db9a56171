/**
 * The outgoing connection to one peer. It reconnects with growing pauses, and closes when the peer sends nothing for
 * too long.
 */
import { computeBackoffMs, type BackoffSchedule } from '../../../shared/base/backoff.ts'
import type { Clock, Timer } from '../../../shared/base/clock.ts'
import type { Random } from '../../../shared/base/random.ts'
import { Hello, RaftFrame } from '../../../../proto/gen/raft.ts'
import { roundTripMs } from '../../../shared/peer/tcp.ts'
import type { Member, PeerPolicy, RaftCredentials } from '../contract.ts'
import type { Message } from '../core/index.ts'
import { CONNECT_TIMEOUT_MS, connectTo, type RaftSocket } from './sockets.ts'
import { FrameReader, encodeFrames, framed } from './wire.ts'
import { systemErrorCode } from '../../../shared/base/errors.ts'

/** Limit of bytes waiting to be sent. Further messages are dropped, and Raft sends them again. */
const MAX_BUFFERED_BYTES = 64 << 20
const RECONNECT_BACKOFF: BackoffSchedule = { firstMs: 50, maxMs: 1_000 }
/**
 * Peers send something every 500 ms. A connection that received nothing for this long is closed, even if TCP still
 * considers it open.
 */
const SILENCE_MS = 2000
/** The timeouts for a distant peer are longer by this many round trips. */
const EXTRA_ROUND_TRIPS = 4

export interface LinkHost {
  readonly clock: Clock
  readonly random: Random
  readonly policy: PeerPolicy
  readonly recoveredAtMs: number
  self(): Member
  credentials(): RaftCredentials | undefined
  onUp(peer: Member): void
  onDown(raftId: number): void
  onRemoved(): void
  onError(peer: Member, error: Error): void
}

export class PeerLink {
  readonly peer: Member
  readonly #host: LinkHost
  #socket: RaftSocket | undefined
  #isOpen = false
  #stopped = false
  #failures = 0
  #retry: Timer | undefined
  #lastResponseMs = 0
  /** The last measured value. It outlasts the connection. */
  roundTripMs = 0

  constructor(host: LinkHost, peer: Member) {
    this.#host = host
    this.peer = peer
    this.#connect()
  }

  get isOpen(): boolean {
    return this.#isOpen
  }

  #connect(): void {
    if (this.#stopped) return
    const { clock } = this.#host
    const socket = connectTo(this.peer, this.#host.credentials(), this.#host.policy, () => this.#opened(socket))
    this.#socket = socket
    const timeout = clock.after(CONNECT_TIMEOUT_MS + EXTRA_ROUND_TRIPS * this.roundTripMs, () => {
      if (!this.#isOpen && this.#socket === socket) socket.destroy(new Error('the connection took too long'))
    })
    const reader = new FrameReader()
    socket.on('data', (chunk: Buffer) => this.#received(reader, chunk))
    let isRefused = false
    socket.on('error', (error: Error) => {
      isRefused = systemErrorCode(error) === 'ECONNREFUSED'
      this.#host.onError(this.peer, error)
    })
    socket.once('close', () => {
      timeout.clear()
      this.#closed(socket, isRefused)
    })
  }

  #opened(socket: RaftSocket): void {
    if (this.#stopped || this.#socket !== socket) {
      socket.destroy()
      return
    }
    this.#isOpen = true
    this.#failures = 0
    this.#lastResponseMs = this.#host.clock.monotonicMs()
    socket.write(framed(encodeHello(this.#host.self(), this.peer.raftId, 'messages', this.#host.recoveredAtMs)))
    this.#host.onUp(this.peer)
  }

  /** Measures the round trip, and closes a silent connection. Call this about twice a second. */
  check(): void {
    const socket = this.#socket
    if (!this.#isOpen || socket === undefined) return
    this.roundTripMs = roundTripMs(socket)
    const silenceMs = this.#host.clock.monotonicMs() - this.#lastResponseMs
    if (silenceMs > SILENCE_MS + EXTRA_ROUND_TRIPS * this.roundTripMs)
      socket.destroy(new Error('the peer does not respond'))
  }

  #received(reader: FrameReader, chunk: Buffer): void {
    this.#lastResponseMs = this.#host.clock.monotonicMs()
    try {
      for (const body of reader.push(chunk))
        if (body.length > 0 && RaftFrame.decode(body).removed) this.#host.onRemoved()
    } catch (error) {
      this.#socket?.destroy(error as Error)
    }
  }

  #closed(socket: RaftSocket, isRefused: boolean): void {
    if (this.#socket !== socket) return
    const wasOpen = this.#isOpen
    this.#isOpen = false
    this.#socket = undefined
    if (this.#stopped) return
    this.#failures += 1
    const pauseMs = computeBackoffMs(RECONNECT_BACKOFF, this.#failures)
    const jitterMs = this.#host.random.below(pauseMs)
    this.#retry = this.#host.clock.after(pauseMs + jitterMs, () => this.#connect())
    // A refused connection proves that the peer is not running, just as a reset connection does.
    if (wasOpen || isRefused) this.#host.onDown(this.peer.raftId)
  }

  /** Returns false if the messages were dropped. */
  send(messages: readonly Message[]): boolean {
    const socket = this.#socket
    if (!this.#isOpen || socket === undefined || socket.writableLength > MAX_BUFFERED_BYTES) return false
    for (const frame of encodeFrames(messages)) socket.write(frame)
    return true
  }

  stop(): void {
    this.#stopped = true
    this.#retry?.clear()
    this.#isOpen = false
    this.#socket?.destroy()
    this.#socket = undefined
  }
}

export function encodeHello(self: Member, to: number, purpose: string, recoveredAtMs: number): Uint8Array {
  return Hello.encode({ protocol: 1, self: { ...self, learner: false }, to, purpose, recoveredAtMs }).finish()
}
