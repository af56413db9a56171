/**
 * The TLS listener of the control port. Decrypted connections are passed to the gRPC server.
 *
 * It handles the sockets itself for four reasons. Certificates are optional, because two methods need none. An invalid
 * certificate is reported to the client and in the log. The number of handshakes is limited. And the server's
 * certificate can change while it runs.
 */
import { constants as cryptoConstants } from 'node:crypto'
import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { parseCertificates, isIssuedBy, refusalOfCertificate } from '../../base/certificate-chain.ts'
import type { Clock, Timer } from '../../base/clock.ts'
import { messageOf, systemErrorCode } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { PendingConnections } from '../../base/pending-connections.ts'
import { RateLimit } from '../../base/rate-limit.ts'
import type { CredentialSource, NodeCredentials } from './credentials.ts'
import { parseIdentity, type NodeIdentity } from './identity.ts'
import {
  ANONYMOUS_CONNECTION_LIFE_MS,
  WARNINGS_BURST,
  WARNINGS_PER_SECOND,
  HANDSHAKE_TIMEOUT_MS,
  MAX_ANONYMOUS_CONNECTIONS,
  MAX_ANONYMOUS_CONNECTIONS_PER_ADDRESS,
  MAX_CONNECTIONS,
  MAX_CONNECTIONS_PER_NODE,
  MAX_HANDSHAKES,
  MAX_RATED_ADDRESSES,
} from './limits.ts'

/** The result of a client's handshake. */
export type Peer =
  | { readonly kind: 'node'; readonly identity: NodeIdentity; readonly address: string }
  | { readonly kind: 'anonymous'; readonly address: string }
  /** The certificate is invalid. Each call is answered with the reason. */
  | { readonly kind: 'refused'; readonly reason: string; readonly address: string }

export interface TlsListenerComponents {
  readonly credentials: CredentialSource
  readonly clock: Clock
  readonly logger: Logger
  onConnection(socket: TLSSocket, peer: Peer): void
}

export interface TlsListenerOptions {
  readonly host: string
  readonly port: number
  readonly clusterId: string
}

export class TlsListener {
  readonly #components: TlsListenerComponents
  readonly #options: TlsListenerOptions
  readonly #server: Server
  readonly #peers = new Map<string, { readonly socket: TLSSocket; readonly peer: Peer }>()
  readonly #anonymous = new Map<string, number>()
  readonly #anonymousSockets = new PendingConnections<TLSSocket>(MAX_ANONYMOUS_CONNECTIONS)
  /** The connections of each node, oldest first. */
  readonly #byNode = new Map<string, Set<TLSSocket>>()
  readonly #warnings: RateLimit
  readonly #handshakes = new PendingConnections<Socket>(MAX_HANDSHAKES)
  #unsubscribe: () => void = () => undefined

  constructor(components: TlsListenerComponents, options: TlsListenerOptions) {
    this.#components = components
    this.#options = options
    // Limited, so that a port scanner cannot fill the log.
    this.#warnings = new RateLimit(components, {
      perSecond: WARNINGS_PER_SECOND,
      burst: WARNINGS_BURST,
      maxKeys: MAX_RATED_ADDRESSES,
    })
    this.#server = createServer({
      ...createServerContext(components.credentials.current()),
      requestCert: true,
      rejectUnauthorized: false,
      ALPNProtocols: ['h2'],
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    })
    this.#server.maxConnections = MAX_CONNECTIONS
    this.#server.on('connection', (socket: Socket) => this.#onRaw(socket))
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket))
    this.#server.on('tlsClientError', (error, socket) => {
      // A client that disconnects during the handshake was not refused.
      if (systemErrorCode(error) !== 'ECONNRESET') this.#logRefusal(socket.remoteAddress, messageOf(error), 'handshake')
    })
    this.#server.on('drop', (data?: { readonly remoteAddress?: string }) =>
      this.#logRefusal(data?.remoteAddress, 'too many connections'),
    )
  }

  /** Starts to listen. Rejects with the system's error, for example EADDRINUSE. */
  async start(): Promise<void> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject)
      this.#server.listen({ host: this.#options.host, port: this.#options.port }, () => {
        this.#server.off('error', reject)
        resolve()
      })
    })
    this.#server.on('error', (error: Error) => this.#components.logger.error({ error }, 'error on the control port'))
    let { ca } = this.#components.credentials.current()
    this.#unsubscribe = this.#components.credentials.onChange((credentials) => {
      this.#server.setSecureContext(createServerContext(credentials))
      if (credentials.ca !== ca) this.#disconnectUntrusted(credentials.ca)
      ca = credentials.ca
    })
  }

  /** Stops listening and closes all connections. */
  async stop(): Promise<void> {
    this.#unsubscribe()
    this.#handshakes.destroyAll()
    for (const { socket } of this.#peers.values()) socket.destroy()
    if (!this.#server.listening) return
    await new Promise<void>((resolve) => this.#server.close(() => resolve()))
  }

  get port(): number {
    const address = this.#server.address()
    return typeof address === 'object' && address !== null ? address.port : 0
  }

  /** Returns the peer by `address:port`, the format of grpc-js. */
  peerOf(address: string): Peer | undefined {
    return this.#peers.get(address)?.peer
  }

  /** Closes the connections of a node: all, or the chosen ones. */
  disconnect(nodeId: string, isChosen: (peer: Peer) => boolean = () => true): void {
    for (const { socket, peer } of this.#peers.values()) {
      if (peer.kind === 'node' && peer.identity.nodeId === nodeId && isChosen(peer)) socket.destroy()
    }
  }

  /**
   * Closes the connections of nodes whose certificate does not lead to the new root, because the old root's key may be
   * compromised. They can connect again with a valid certificate.
   */
  #disconnectUntrusted(ca: string): void {
    const roots = parseCertificates(ca)
    for (const { socket, peer } of this.#peers.values()) {
      const certificate = peer.kind === 'node' ? socket.getPeerX509Certificate() : undefined
      if (certificate && !roots.some((root) => isIssuedBy(certificate, root))) socket.destroy()
    }
  }

  #onRaw(socket: Socket): void {
    const crowded = this.#handshakes.add(socket)
    if (crowded !== undefined) this.#logRefusal(crowded, 'too many handshakes at once')
    // A reset during the handshake is handled by `tlsClientError`.
    socket.on('error', () => undefined)
  }

  #onSecure(socket: TLSSocket): void {
    const peer = this.#judge(socket)
    this.#handshakes.known(socket)
    socket.on('error', () => undefined)
    // Calls name their connection only by the client's address and port. Two connections can share these if they lead
    // to different addresses of this machine. The calls of one would then get the rights of the other.
    if (this.#peers.has(peer.address)) {
      this.#logRefusal(socket.remoteAddress, 'another connection comes from the same port')
      socket.destroy()
      return
    }
    if (peer.kind === 'refused') this.#logRefusal(socket.remoteAddress, peer.reason)
    if (peer.kind === 'node') this.#admitNode(socket, peer.identity.nodeId)
    else if (!this.#admitAnonymous(socket)) return
    this.#peers.set(peer.address, { socket, peer })
    socket.once('close', () => this.#peers.delete(peer.address))
    this.#components.onConnection(socket, peer)
  }

  #judge(socket: TLSSocket): Peer {
    const address = `${socket.remoteAddress ?? ''}:${String(socket.remotePort ?? 0)}`
    const certificate = socket.getPeerCertificate()
    if (Object.keys(certificate).length === 0) return { kind: 'anonymous', address }
    // At runtime this is a code, although the type is Error.
    if (!socket.authorized)
      return { kind: 'refused', address, reason: refusalOfCertificate(String(socket.authorizationError)) }
    const identity = parseIdentity(certificate)
    if (!identity) return { kind: 'refused', address, reason: 'the certificate is not a node certificate' }
    if (identity.clusterId !== this.#options.clusterId) {
      return { kind: 'refused', address, reason: 'the certificate belongs to another swarm' }
    }
    return { kind: 'node', identity, address }
  }

  /**
   * Accepts a node's connection. Beyond the limit, its oldest connection is closed, because the node has probably lost
   * it.
   */
  #admitNode(socket: TLSSocket, nodeId: string): void {
    const own = this.#byNode.get(nodeId) ?? new Set<TLSSocket>()
    this.#byNode.set(nodeId, own.add(socket))
    socket.once('close', () => {
      own.delete(socket)
      if (own.size === 0 && this.#byNode.get(nodeId) === own) this.#byNode.delete(nodeId)
    })
    const [oldest] = own
    if (own.size <= MAX_CONNECTIONS_PER_NODE || oldest === undefined) return
    this.#logRefusal(socket.remoteAddress, `too many connections of node ${nodeId}`)
    own.delete(oldest)
    oldest.destroy()
  }

  /**
   * Accepts a connection without a valid certificate. Such connections are limited per address and in total, and closed
   * after a short time.
   */
  #admitAnonymous(socket: TLSSocket): boolean {
    const address = socket.remoteAddress ?? ''
    const count = (this.#anonymous.get(address) ?? 0) + 1
    if (count > MAX_ANONYMOUS_CONNECTIONS_PER_ADDRESS) {
      this.#logRefusal(address, 'too many connections without a valid certificate')
      socket.destroy()
      return false
    }
    this.#anonymous.set(address, count)
    const crowded = this.#anonymousSockets.add(socket)
    if (crowded !== undefined) this.#logRefusal(crowded, 'too many connections without a valid certificate')
    const end: Timer = this.#components.clock.after(ANONYMOUS_CONNECTION_LIFE_MS, () => socket.destroy())
    socket.once('close', () => {
      end.clear()
      const left = (this.#anonymous.get(address) ?? 1) - 1
      if (left > 0) this.#anonymous.set(address, left)
      else this.#anonymous.delete(address)
    })
    return true
  }

  /** `kind` identifies the reason for the rate limit if `reason` contains details that differ each time. */
  #logRefusal(address: string | undefined, reason: string, kind = reason): void {
    if (!this.#warnings.take(`${address ?? ''} ${kind}`)) return
    this.#components.logger.warn({ address, reason }, 'connection to the control port refused')
  }
}

/** Returns the TLS options for servers that nodes of the cluster connect to. */
export function createServerContext(credentials: NodeCredentials): {
  readonly ca: string
  readonly cert: string
  readonly key: string
  readonly minVersion: 'TLSv1.3'
  readonly secureOptions: number
} {
  return {
    ca: credentials.ca,
    cert: credentials.certificate,
    key: credentials.privateKey,
    // Both sides are Essaim, so older versions are not needed.
    minVersion: 'TLSv1.3',
    // A resumed session could continue after its certificate has expired.
    secureOptions: cryptoConstants.SSL_OP_NO_TICKET,
  }
}
