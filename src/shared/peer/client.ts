/** Connects to nodes: directly, or through a manager. Both ways end in the same TLS handshake with the node itself. */
import { once } from 'node:events'
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { sleep, type Clock } from '../base/clock.ts'
import { messageOf } from '../base/errors.ts'
import { untilAborted, whenSettled } from '../base/lifecycle.ts'
import type { NodeContact, OwnNode } from './contract.ts'
import {
  type CALL_PROTOCOL,
  encodeFrame,
  type HTTP_PROTOCOL,
  MAX_REPLY_BYTES,
  MAX_REQUEST_BYTES,
  parseWireError,
  readFrame,
  type Frame,
} from './frames.ts'
import { KEEP_ALIVE_MS } from './limits.ts'
import { connectTls } from './tls.ts'

/** Relays are tried if the direct way has no TCP connection after this time. Enough between continents. */
const HEAD_START_MS = 1_000
/** Timeout for one way to a node, including its handshakes. */
const WAY_TIMEOUT_MS = 5_000

export type Protocol = typeof CALL_PROTOCOL | typeof HTTP_PROTOCOL
/** Opens a connection to a node that carries raw bytes. */
export type Tunnel = (signal: AbortSignal) => Promise<Socket>

export interface DialerComponents {
  readonly clock: Clock
  own(): OwnNode
  /** Returns the ways to a node through managers. */
  tunnels(nodeId: string): readonly Tunnel[]
}

export class Dialer {
  readonly #components: DialerComponents
  /** Nodes whose last connection was relayed. The direct way is still tried, but without a head start. */
  readonly #relayed = new Set<string>()

  constructor(components: DialerComponents) {
    this.#components = components
  }

  /**
   * Returns the first connection that succeeds.
   *
   * @throws the error of `connectDirectly` if every attempt fails
   */
  async connect(node: NodeContact, protocol: Protocol, signal: AbortSignal): Promise<TLSSocket> {
    const { nodeId } = node
    const decided = new AbortController()
    const racing = AbortSignal.any([signal, decided.signal])
    let isAccepted = false
    const wasRelayed = this.#relayed.has(nodeId)
    const direct = this.connectDirectly(node, protocol, racing, () => (isAccepted = true))
    const headStart = sleep(this.#components.clock, wasRelayed ? 0 : HEAD_START_MS, racing)
    // The kernel accepts a connection however busy its machine is. Relays would only add handshakes to that load.
    // eslint-disable-next-line essaim/no-discarded-errors -- the error is thrown below
    const hasFailed = new Promise<void>((resolve) => void direct.catch(() => resolve()))
    const relaysMayStart = Promise.race([
      hasFailed,
      headStart.then(() => (isAccepted && !wasRelayed ? hasFailed : undefined)),
    ])
    const relayed = this.#components.tunnels(nodeId).map(async (tunnel) => {
      await untilAborted(relaysMayStart, racing)
      const limit = AbortSignal.any([racing, AbortSignal.timeout(WAY_TIMEOUT_MS)])
      return this.#handshake({ socket: await tunnel(limit) }, nodeId, protocol, limit)
    })
    void whenSettled(relaysMayStart)
    const ways = [direct, ...relayed]
    // eslint-disable-next-line essaim/no-discarded-errors -- this throws the most useful error
    const winner = await Promise.any(ways).catch(() => direct)
    decided.abort()
    for (const way of ways) void whenSettled(way.then((socket) => socket === winner || socket.destroy()))
    // eslint-disable-next-line essaim/no-discarded-errors -- a relay has won
    if (winner === (await direct.catch(noop))) this.#relayed.delete(nodeId)
    else this.#relayed.add(nodeId)
    return winner
  }

  /** @throws Error if the node's address is unknown or the connection fails */
  async connectDirectly(
    { nodeId, peerAddress }: NodeContact,
    protocol: Protocol,
    signal: AbortSignal,
    onAccepted: () => void = noop,
  ): Promise<TLSSocket> {
    const [, host, port] = /^\[?(.+?)\]?:(\d+)$/.exec(peerAddress) ?? []
    if (host === undefined) throw new Error('it has not reported the address of its node port')
    const limit = AbortSignal.any([signal, AbortSignal.timeout(WAY_TIMEOUT_MS)])
    try {
      return await this.#handshake({ host, port: Number(port) }, nodeId, protocol, limit, onAccepted)
    } catch (error) {
      throw new Error(`${peerAddress}: ${limit.aborted ? 'no response' : messageOf(error)}`, { cause: error })
    }
  }

  async #handshake(
    to: { readonly socket: Socket } | { readonly host: string; readonly port: number },
    nodeId: string,
    protocol: Protocol,
    signal: AbortSignal,
    onAccepted: () => void = noop,
  ): Promise<TLSSocket> {
    const { credentials, clusterId } = this.#components.own()
    const socket = connectTls({ ...to, ALPNProtocols: [protocol] }, credentials, { clusterId, nodeId }).on(
      'error',
      noop,
    )
    socket.once('connect', onAccepted)
    // A relayed connection inherits the setting of its tunnel.
    socket.allowHalfOpen = false
    try {
      await once(socket, 'secureConnect', { signal })
      return socket.setKeepAlive(true, KEEP_ALIVE_MS)
    } catch (error) {
      socket.destroy()
      throw error
    }
  }
}

/**
 * Sends a request on a new connection and returns the reply. Destroys the connection if that fails.
 *
 * @throws the error that the peer replies with
 */
export async function exchange(socket: TLSSocket, request: Frame, signal: AbortSignal): Promise<unknown> {
  const stop = (): void => void socket.destroy()
  signal.addEventListener('abort', stop)
  try {
    signal.throwIfAborted()
    socket.allowHalfOpen = request.stream !== undefined
    socket.write(encodeFrame(request, MAX_REQUEST_BYTES))
    const { reply, error } = await readFrame(socket, MAX_REPLY_BYTES)
    if (error !== undefined) throw parseWireError(error)
    return reply
  } catch (error) {
    stop()
    throw error
  } finally {
    signal.removeEventListener('abort', stop)
  }
}

function noop(): undefined {
  return undefined
}
