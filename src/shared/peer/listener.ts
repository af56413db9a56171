/**
 * The TLS listener of the control port and of the node port. It passes on decrypted connections with their client's
 * identity.
 *
 * It handles the sockets itself for four reasons. Certificates are optional, because two methods need none. An invalid
 * certificate is reported to the client and in the log. Strangers are limited. And the server's
 * certificate can change while it runs.
 */
import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { parseCertificates, isIssuedBy } from '../base/certificate-chain.ts'
import type { Clock } from '../base/clock.ts'
import { messageOf, systemErrorCode } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import type { CredentialSource } from './credentials.ts'
import { identifyClient, type Handshake } from './identity.ts'
import { HANDSHAKE_TIMEOUT_MS, MAX_CONNECTIONS, MAX_STRANGERS } from './limits.ts'
import { Strangers } from './strangers.ts'
import { useSmallSegments } from './tcp.ts'
import { toSecureOptions } from './tls.ts'

export interface TlsListenerComponents {
  readonly credentials: CredentialSource
  readonly clock: Clock
  readonly logger: Logger
  onConnection(socket: TLSSocket, client: Handshake): void
  /** Returns true for a node that counts as a stranger although its certificate is valid. */
  isRemoved?(nodeId: string): boolean
  /** Receives the server name of each handshake that has one. */
  onServerName?(name: string): void
}

export interface TlsListenerOptions {
  /** For the log, such as "control port". */
  readonly name: string
  readonly clusterId: string
  /** ALPN names, the preferred one first. */
  readonly protocols: readonly string[]
  readonly maxConnectionsPerNode: number
}

export class TlsListener {
  readonly #components: TlsListenerComponents
  readonly #options: TlsListenerOptions
  readonly #server: Server
  readonly #clients = new Map<TLSSocket, Handshake>()
  /** The connections of each node, oldest first. */
  readonly #byNode = new Map<string, Set<TLSSocket>>()
  readonly #strangers: Strangers
  readonly #relayed = new Set<Socket>()
  #unsubscribe: () => void = () => undefined

  constructor(components: TlsListenerComponents, options: TlsListenerOptions) {
    this.#components = components
    this.#options = options
    this.#strangers = new Strangers(components, { name: options.name, maxConnections: MAX_STRANGERS })
    this.#server = createServer({
      ...toSecureOptions(components.credentials.current()),
      requestCert: true,
      rejectUnauthorized: false,
      ALPNProtocols: [...options.protocols],
      SNICallback: (name, done) => {
        components.onServerName?.(name)
        done(null)
      },
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    })
    this.#server.maxConnections = MAX_CONNECTIONS
    this.#server.on('connection', (socket: Socket) => this.#onRaw(socket))
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket))
    this.#server.on('tlsClientError', (error, socket) => {
      // A client that disconnects during the handshake was not refused.
      if (systemErrorCode(error) !== 'ECONNRESET') this.logRefusal(socket.remoteAddress, messageOf(error), 'handshake')
      // After a timeout, Node.js only reports the error.
      socket.destroy()
    })
    this.#server.on('drop', (data?: { readonly remoteAddress?: string }) =>
      this.logRefusal(data?.remoteAddress, 'too many connections'),
    )
  }

  /** Starts to listen. Rejects with the system's error, for example EADDRINUSE. */
  async start(host: string, port: number): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject)
      this.#server.listen({ host, port }, () => {
        this.#server.off('error', reject)
        useSmallSegments(this.#server)
        resolve()
      })
    })
    this.#server.on('error', (error: Error) =>
      this.#components.logger.error({ error }, `error on the ${this.#options.name}`),
    )
    let { ca } = this.#components.credentials.current()
    this.#unsubscribe = this.#components.credentials.onChange((credentials) => {
      this.#server.setSecureContext(toSecureOptions(credentials))
      if (credentials.ca !== ca) this.#disconnectUntrusted(credentials.ca)
      ca = credentials.ca
    })
  }

  /** Stops listening and closes all connections. */
  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#strangers.close()
    for (const socket of this.#relayed) socket.destroy()
    for (const socket of this.#clients.keys()) socket.destroy()
    if (!this.#server.listening) return
    await new Promise<void>((resolve) => this.#server.close(() => resolve()))
  }

  get port(): number {
    const address = this.#server.address()
    return typeof address === 'object' && address !== null ? address.port : 0
  }

  /** Serves a connection through a relay. It is no stranger's, because the manager has authenticated its client. */
  accept(socket: Socket): void {
    this.#relayed.add(socket.once('close', () => this.#relayed.delete(socket)))
    this.#server.emit('connection', socket)
  }

  /** Closes the connections of a node: all, or the chosen ones. */
  disconnect(nodeId: string, isChosen: (socket: TLSSocket) => boolean = () => true): void {
    for (const socket of this.#byNode.get(nodeId) ?? []) if (isChosen(socket)) socket.destroy()
  }

  /**
   * Closes the connections of nodes whose certificate does not lead to the new root, because the old root's key may be
   * compromised. They can connect again with a valid certificate.
   */
  #disconnectUntrusted(ca: string): void {
    const roots = parseCertificates(ca)
    for (const [socket, client] of this.#clients) {
      const certificate = client.kind === 'node' ? socket.getPeerX509Certificate() : undefined
      if (certificate && !roots.some((root) => isIssuedBy(certificate, root))) socket.destroy()
    }
  }

  #onRaw(socket: Socket): void {
    if (!this.#relayed.has(socket)) this.#strangers.add(socket)
    // A reset during the handshake is handled by `tlsClientError`.
    socket.on('error', () => undefined)
  }

  #onSecure(socket: TLSSocket): void {
    const client = identifyClient(socket, { clusterId: this.#options.clusterId })
    socket.on('error', () => undefined)
    if (client.kind === 'refused') this.logRefusal(socket.remoteAddress, client.reason)
    if (client.kind === 'node' && this.#components.isRemoved?.(client.identity.nodeId) !== true)
      this.#admitNode(socket, client.identity.nodeId)
    this.#clients.set(socket, client)
    socket.once('close', () => this.#clients.delete(socket))
    this.#components.onConnection(socket, client)
  }

  /**
   * Accepts a node's connection. Beyond the limit, its oldest connection is closed, because the node has probably lost
   * it.
   */
  #admitNode(socket: TLSSocket, nodeId: string): void {
    this.#strangers.known(socket)
    const own = this.#byNode.get(nodeId) ?? new Set<TLSSocket>()
    this.#byNode.set(nodeId, own.add(socket))
    socket.once('close', () => {
      own.delete(socket)
      if (own.size === 0 && this.#byNode.get(nodeId) === own) this.#byNode.delete(nodeId)
    })
    const [oldest] = own
    if (own.size <= this.#options.maxConnectionsPerNode || oldest === undefined) return
    this.logRefusal(socket.remoteAddress, `too many connections of node ${nodeId}`)
    own.delete(oldest)
    oldest.destroy()
  }

  /** See `Strangers.logRefusal`. */
  logRefusal(address: string | undefined, reason: string, kind = reason): void {
    this.#strangers.logRefusal(address, reason, kind)
  }
}
