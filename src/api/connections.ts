/**
 * Limits the number of connected clients, for all servers together. Each connection takes a file descriptor, and
 * essaimd also needs descriptors for containers.
 *
 * At the limit, the connection that has been without a request for the longest time is closed. Connections with a
 * request are never closed. If all have one, the new client gets an error.
 *
 * The server refuses long requests, such as following logs, when few connections are `free`. So there is always room
 * for short requests.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'

interface Connection {
  readonly socket: Socket
  /** True when the client starts with a TLS handshake. */
  readonly secure: boolean
  /** Number of requests in progress. A connection that a route has taken over counts as one request until it closes. */
  requests: number
}

/** Minimum time between two log messages about the limit. */
const WARNING_PERIOD_MS = 10_000

const REFUSAL = (() => {
  const body = `${JSON.stringify({ message: 'too many connections: all of them are busy; try again later' })}\n`
  return `HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nContent-Length: ${String(body.length)}\r\nConnection: close\r\n\r\n${body}`
})()

export class ConnectionLimit {
  readonly #max: number
  readonly #clock: Clock
  readonly #logger: Logger
  /** All connections, by their plain TCP or unix socket. */
  readonly #all = new Map<Socket, Connection>()
  /** Connections without a request, starting with the one that has been idle for the longest time. */
  readonly #idle = new Set<Connection>()
  /**
   * Connections by address and port. A request over TLS only names its TLS socket, which is not a key of `#all`. That
   * socket has the same addresses as the TCP socket below it, so this map finds the connection.
   */
  readonly #peers = new Map<string, Connection>()
  #warnedMs = Number.NEGATIVE_INFINITY

  constructor(max: number, clock: Clock, logger: Logger) {
    this.#max = max
    this.#clock = clock
    this.#logger = logger
  }

  /** Number of connections that are free or have no request. */
  get free(): number {
    return this.#max - (this.#all.size - this.#idle.size)
  }

  watch(server: Server): void {
    const secure = 'setSecureContext' in server
    server.on('connection', (socket: Socket) => this.#add(socket, secure))
    server.on('request', (request: IncomingMessage, response: ServerResponse) => this.#requestBegins(request, response))
    server.on('upgrade', (request: IncomingMessage) => this.#requestBegins(request, undefined))
  }

  #add(socket: Socket, secure: boolean): void {
    const connection = { socket, secure, requests: 0 }
    const peer = peerOf(socket)
    this.#all.set(socket, connection)
    this.#idle.add(connection)
    if (peer !== undefined) this.#peers.set(peer, connection)
    socket.once('close', () => {
      this.#all.delete(socket)
      this.#idle.delete(connection)
      if (peer !== undefined && this.#peers.get(peer) === connection) this.#peers.delete(peer)
    })
    if (this.#all.size > this.#max) this.#makeRoom(connection)
  }

  #makeRoom(newest: Connection): void {
    const [longest] = this.#idle
    this.#warnOfLimit()
    if (longest !== undefined && longest !== newest) {
      this.#forget(longest)
      longest.socket.destroy()
      return
    }
    this.#forget(newest)
    // Send the error only without TLS. Before the TLS handshake, the client could not read it.
    if (newest.secure) newest.socket.destroy()
    else newest.socket.end(REFUSAL, () => newest.socket.destroy())
  }

  /**
   * Removes a connection from the count immediately. Its `close` event comes later. Until then, each new connection
   * would count it and choose it for closing again.
   */
  #forget(connection: Connection): void {
    this.#all.delete(connection.socket)
    this.#idle.delete(connection)
  }

  #warnOfLimit(): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs - this.#warnedMs < WARNING_PERIOD_MS) return
    this.#warnedMs = nowMs
    this.#logger.warn({ max: this.#max }, 'too many API connections; closing idle ones')
  }

  #requestBegins(request: IncomingMessage, response: ServerResponse | undefined): void {
    const connection = this.#connectionOf(request.socket)
    if (connection === undefined) return
    connection.requests += 1
    this.#idle.delete(connection)
    response?.once('close', () => {
      connection.requests -= 1
      if (connection.requests === 0 && this.#all.has(connection.socket)) this.#idle.add(connection)
    })
  }

  #connectionOf(socket: Socket): Connection | undefined {
    if (!(socket instanceof TLSSocket)) return this.#all.get(socket)
    return this.#all.get(socket) ?? this.#peers.get(peerOf(socket) ?? '')
  }
}

/** Returns both addresses and ports of a connection, or undefined for a unix socket, which has none. */
function peerOf(socket: Socket): string | undefined {
  return socket.remotePort === undefined
    ? undefined
    : `${socket.remoteAddress ?? ''} ${String(socket.remotePort)} ${socket.localAddress ?? ''} ${String(socket.localPort)}`
}
