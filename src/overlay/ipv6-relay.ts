/**
 * Forwards published ports for IPv6 clients when no nftables rule can do it. This concerns clients on `::1`, whose
 * replies the kernel would refuse, and all clients when the container has no IPv6 address. All other traffic bypasses
 * this process.
 */
import { createSocket, type RemoteInfo, type Socket as DatagramSocket } from 'node:dgram'
import { connect, createServer, type Socket } from 'node:net'
import type { Clock } from '../shared/base/clock.ts'
import type { Logger } from '../shared/base/logger.ts'
import { PendingConnections } from '../shared/base/pending-connections.ts'
import type { HostPort, RelayTarget } from './plan/publishing.ts'

/**
 * Maximum number of concurrent connections per port. Beyond it, the oldest connection of the client address with the
 * most connections is closed.
 */
export const CONNECTION_LIMIT = 1_024
/** Maximum number of clients per UDP port. The least recently active one is dropped. */
const CLIENT_LIMIT = 1_024
/**
 * Interval of the check for inactive UDP clients. A client without traffic for a whole interval is dropped. The kernel
 * drops such flows after two minutes.
 */
const CHECK_MS = 60_000

/** Returns where to send a new client. The container's address changes with its networks. */
type Target = () => RelayTarget | undefined

interface Served {
  /** Closes the socket and its connections. */
  end(): void
}

export class Ipv6Relay {
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #targetOf: (port: HostPort) => RelayTarget | undefined
  readonly #served = new Map<number, Served>()

  constructor(clock: Clock, logger: Logger, targetOf: (port: HostPort) => RelayTarget | undefined) {
    this.#targetOf = targetOf
    this.#clock = clock
    this.#logger = logger
  }

  /** Serves a socket that is bound to `port`, and takes ownership of its descriptor. */
  serve(fd: number, port: HostPort): void {
    const target: Target = () => this.#targetOf(port)
    const onError = (error: Error): void =>
      this.#logger.warn({ error, ...port }, 'a published port is not served for IPv6')
    this.#served.set(
      fd,
      port.protocol === 'tcp'
        ? serveConnections(fd, target, onError)
        : new DatagramRelay(this.#clock, fd, target, onError),
    )
  }

  /** Closes the socket and its connections. Returns false when this relay does not serve the descriptor. */
  end(fd: number): boolean {
    const served = this.#served.get(fd)
    if (served === undefined) return false
    this.#served.delete(fd)
    served.end()
    return true
  }

  close(): void {
    for (const fd of [...this.#served.keys()]) this.end(fd)
  }
}

function serveConnections(fd: number, target: Target, onError: (error: Error) => void): Served {
  const sockets = new Set<Socket>()
  const clients = new PendingConnections<Socket>(CONNECTION_LIMIT)
  const server = createServer({ allowHalfOpen: true }, (client) => {
    clients.add(client)
    const to = target()
    if (to === undefined) client.destroy()
    else join(client, connect({ ...to, allowHalfOpen: true }), sockets)
  })
  server.on('error', onError)
  server.listen({ fd })
  server.unref()
  return {
    end() {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}

/** Connects two sockets. Each direction ends independently. */
function join(client: Socket, server: Socket, sockets: Set<Socket>): void {
  for (const [socket, other] of [
    [client, server],
    [server, client],
  ] as const) {
    sockets.add(socket)
    socket.pipe(other)
    // The `close` event follows.
    socket.on('error', () => undefined)
    socket.on('close', () => {
      sockets.delete(socket)
      if (socket.readableEnded && socket.writableFinished) return
      // Pass the abort on as a TCP reset, unless `other` is still connecting or is already sending its FIN. During the
      // FIN, `resetAndDestroy` fails, and Node.js then never closes the descriptor.
      if (other.writableEnded || other.connecting) other.destroy()
      else if (!other.destroyed) other.resetAndDestroy()
    })
  }
}

interface Flow {
  readonly socket: DatagramSocket
  readonly to: RelayTarget
  /** Whether there was traffic since the last check. */
  active: boolean
}

/** Relays datagrams. Each client gets its own socket, so that responses can be assigned to it. */
class DatagramRelay implements Served {
  readonly #target: Target
  readonly #socket = createSocket('udp6')
  /** Flows by the client's socket address, least recently active first. */
  readonly #flows = new Map<string, Flow>()
  readonly #timer: { clear(): void }

  constructor(clock: Clock, fd: number, target: Target, onError: (error: Error) => void) {
    this.#target = target
    this.#socket.on('error', onError).on('message', (data, client) => this.#pass(data, client))
    this.#socket.bind({ fd })
    this.#socket.unref()
    this.#timer = clock.every(CHECK_MS, () => this.#forgetInactive())
  }

  #pass(data: Buffer, client: RemoteInfo): void {
    // Port 0 cannot receive a response (RFC 768), but a client can send from it.
    if (client.port === 0) return
    const key = `[${client.address}]:${client.port}`
    const flow = this.#flows.get(key) ?? this.#open(client)
    if (flow === undefined) return
    flow.active = true
    this.#flows.delete(key)
    this.#flows.set(key, flow)
    for (const [oldest] of this.#flows) {
      if (this.#flows.size <= CLIENT_LIMIT) break
      this.#forget(oldest)
    }
    flow.socket.send(data, flow.to.port, flow.to.host)
  }

  #open({ address, port }: RemoteInfo): Flow | undefined {
    const to = this.#target()
    if (to === undefined) return undefined
    // A datagram that cannot be sent is lost, as usual for UDP.
    const socket = createSocket(to.host.includes(':') ? 'udp6' : 'udp4').on('error', () => undefined)
    if (to.localAddress !== undefined) socket.bind(0, to.localAddress)
    const flow = { socket, to, active: true }
    socket.on('message', (data, server) => {
      flow.active = true
      // Others could send to this socket, too.
      if (server.port === to.port && server.address === to.host) this.#socket.send(data, port, address, () => undefined)
    })
    socket.unref()
    return flow
  }

  #forget(key: string): void {
    this.#flows.get(key)?.socket.close()
    this.#flows.delete(key)
  }

  #forgetInactive(): void {
    for (const [key, flow] of [...this.#flows]) {
      if (!flow.active) this.#forget(key)
      flow.active = false
    }
  }

  end(): void {
    this.#timer.clear()
    for (const key of [...this.#flows.keys()]) this.#forget(key)
    this.#socket.close()
  }
}
