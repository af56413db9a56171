/**
 * Serves DNS at 127.0.0.11 in the network namespaces of containers. One object serves two sockets for each sandbox.
 *
 * The kernel thread creates the sockets in the namespaces. An open socket keeps its namespace alive, so `detach` must
 * be called before a namespace is removed. Malformed packets are dropped, and end their TCP connection.
 */
import { once } from 'node:events'
import { createSocket, type Socket as UdpSocket } from 'node:dgram'
import { createServer, type Server, type Socket as TcpSocket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { DecodedPacket } from 'dns-packet'
import type { Clock } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { drained } from '../../shared/base/streams.ts'
import type { SandboxRecord } from '../plan/model.ts'
import { resolveLocally, encodeResponse, fitResponse, parseQuery, serverFailure } from './response.ts'
import { Forwarder, toFrame, DnsFrameReader, type DnsTransport } from './forwarder.ts'
import type { NameTable } from './names.ts'

/** Maximum number of open TCP connections per container. */
const TCP_CONNECTION_LIMIT = 64
/** Idle connections are closed after a few seconds, as RFC 7766 recommends. */
const TCP_IDLE_MS = 10_000

export interface DnsSource {
  /** Returns the current sandbox; undefined when it was removed. */
  sandbox(containerId: string): SandboxRecord | undefined
  names(): NameTable
  /** See `NetworkPlane.onLookup`. */
  resolved?(taskId: string, address: string): void
  /** Returns the upstream servers. Returns none when the container has no access outside. */
  upstreams(sandbox: SandboxRecord): readonly string[]
  /** Returns the address from which to ask a server, if it needs a certain one. */
  sourceFor?(sandbox: SandboxRecord, server: string): string | undefined
}

export class DnsServer {
  readonly #source: DnsSource
  readonly #logger: Logger
  readonly #forwarder: Forwarder
  readonly #sockets = new Map<
    string,
    { readonly udp: UdpSocket; readonly tcp: Server; readonly connections: Set<TcpSocket> }
  >()
  #turn = 0

  constructor(options: { readonly source: DnsSource; readonly clock: Clock; readonly logger: Logger }) {
    this.#source = options.source
    this.#logger = options.logger
    this.#forwarder = new Forwarder(options.clock)
  }

  /**
   * Serves two bound sockets for a container and takes ownership of the descriptors. Rejects when a descriptor is not a
   * suitable socket.
   */
  async attach(containerId: string, descriptors: { readonly udp: number; readonly tcp: number }): Promise<void> {
    const udp = createSocket('udp4')
    const connections = new Set<TcpSocket>()
    const tcp = createServer((socket) => this.#accept(containerId, socket, connections))
    tcp.maxConnections = TCP_CONNECTION_LIMIT
    udp.on('message', (message, peer) => {
      // Port 0 cannot receive a response (RFC 768), but a container can send from it.
      if (peer.port === 0) return
      const query = parseQuery(message)
      if (query === undefined) return
      void this.#respond(containerId, { message, query }, 'udp', (response) => {
        // The sockets may have been closed while the query was running.
        if (this.#sockets.get(containerId)?.udp === udp) udp.send(response, peer.port, peer.address, () => undefined)
      })
    })
    udp.on('error', (error) => this.#logger.warn({ error, container: containerId }, 'error on a DNS socket'))
    tcp.on('error', (error) => this.#logger.warn({ error, container: containerId }, 'error on a DNS socket'))
    try {
      await Promise.all([
        opened(udp, () => udp.bind({ fd: descriptors.udp })),
        opened(tcp, () => tcp.listen({ fd: descriptors.tcp })),
      ])
    } catch (thrown) {
      udp.close()
      tcp.close()
      throw thrown
    }
    udp.unref()
    tcp.unref()
    this.detach(containerId)
    this.#sockets.set(containerId, { udp, tcp, connections })
  }

  /** Closes the sockets of a container. */
  detach(containerId: string): void {
    const sockets = this.#sockets.get(containerId)
    if (sockets === undefined) return
    this.#sockets.delete(containerId)
    sockets.udp.close()
    sockets.tcp.close()
    for (const socket of sockets.connections) socket.destroy()
  }

  close(): void {
    for (const containerId of [...this.#sockets.keys()]) this.detach(containerId)
  }

  #accept(containerId: string, socket: TcpSocket, connections: Set<TcpSocket>): void {
    const frames = new DnsFrameReader()
    connections.add(socket)
    socket.on('close', () => connections.delete(socket))
    socket.on('error', () => socket.destroy())
    socket.setTimeout(TCP_IDLE_MS, () => socket.destroy())
    socket.on('data', (chunk: Buffer) => {
      socket.pause()
      void this.#respondToEach(containerId, socket, frames.read(chunk)).then(() => socket.resume())
    })
  }

  /**
   * Responds several messages concurrently. Stops while the client does not read the responses, and lets other work run
   * after each message.
   */
  async #respondToEach(containerId: string, socket: TcpSocket, messages: Iterable<Buffer>): Promise<void> {
    for (const message of messages) {
      if (socket.destroyed) return
      const query = parseQuery(message)
      // An empty message has two bytes, so a client could otherwise cause much work with little data.
      if (query === undefined) return void socket.destroy()
      void this.#respond(containerId, { message, query }, 'tcp', (response) => {
        if (!socket.destroyed) socket.write(toFrame(response))
      })
      await nextTurn()
      if (socket.writableNeedDrain) await drained(socket)
    }
  }

  /** Passes the response to `send`, if there is one. Never rejects, also when `send` throws. */
  async #respond(
    containerId: string,
    { message, query }: { readonly message: Buffer; readonly query: DecodedPacket },
    transport: DnsTransport,
    send: (response: Buffer) => void,
  ): Promise<void> {
    try {
      const sandbox = this.#source.sandbox(containerId)
      if (sandbox === undefined) return
      const response = resolveLocally(query, this.#source.names(), sandbox, {
        next: () => (this.#turn = (this.#turn + 1) % 65_536),
      })
      if (response !== 'forward') {
        send(encodeResponse(response, query, transport))
        const [first] = response.answers ?? []
        if (first?.type === 'A') this.#source.resolved?.(sandbox.taskId, first.data)
        return
      }
      const servers = this.#source.upstreams(sandbox)
      const forwarded = await this.#forwarder.forward(containerId, message, servers, transport, (server) =>
        this.#source.sourceFor?.(sandbox, server),
      )
      send(
        forwarded ? fitResponse(forwarded, query, transport) : encodeResponse(serverFailure(query), query, transport),
      )
    } catch (thrown) {
      this.#logger.debug({ container: containerId, reason: messageOf(thrown) }, 'DNS query failed')
    }
  }
}

/** Calls `open` and resolves when the socket listens. Rejects with the socket's error. */
async function opened(socket: UdpSocket | Server, open: () => void): Promise<void> {
  const failed = new AbortController()
  const listening = once(socket, 'listening', { signal: failed.signal })
  try {
    open()
  } catch (thrown) {
    failed.abort(thrown)
  }
  await listening
}
