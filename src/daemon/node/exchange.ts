/**
 * Exchanges data between nodes over mutual TLS. Serves this node's image blobs to nodes with a ticket, and the
 * containers of its tasks to managers. Also offers other nodes as sources for a pull. A ticket is a manager's signed
 * permission for one node to read one image (manager/ca/tickets.ts).
 *
 * The server listens on the advertised address. If its port is taken, the kernel chooses another one. The node's
 * description tells the cluster the address.
 *
 * The cluster's certificates decide who may connect. The managers' tickets decide which images a node may read.
 * Containers are served only to current managers: a node keeps its manager certificate for a while after a demotion,
 * but the list of managers in this node's session is current.
 */
import { createServer, type Server } from 'node:https'
import { IncomingMessage } from 'node:http'
import { isIP, type AddressInfo, type Socket } from 'node:net'
import { TLSSocket } from 'node:tls'
import type { Dispatcher } from 'undici'
import type { ApiServer } from '../../api/server.ts'
import { refusalOfCertificate } from '../../base/certificate-chain.ts'
import type { Clock } from '../../base/clock.ts'
import { EssaimError, permissionDenied, systemErrorCode, unavailable } from '../../base/errors.ts'
import { SerialQueue } from '../../base/lifecycle.ts'
import type { Logger } from '../../base/logger.ts'
import { PendingConnections } from '../../base/pending-connections.ts'
import { checkTicket } from '../../manager/ca/tickets.ts'
import type { NodeCredentials } from '../../manager/rpc/index.ts'
import { HANDSHAKE_TIMEOUT_MS, MAX_HANDSHAKES } from '../../manager/rpc/limits.ts'
import { createServerContext } from '../../manager/rpc/tls-listener.ts'
import { parseIdentity, type NodeIdentity } from '../../manager/rpc/identity.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import {
  httpPeer,
  PEER_PATH,
  requireLeastRate,
  serveBlobs,
  type BlobSource,
  type PeerRequest,
  type Permit,
} from '../../runtime/registry/index.ts'
import { joinHostPort } from './addresses.ts'
import { hasAddress } from './own-addresses.ts'
import type { SwarmIdentity } from './contract.ts'
import { TwinSearch } from './twin-search.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type { NodeWorker } from '../../worker/index.ts'

/** Short, so that an unreachable node does not delay the next source. */
const CONNECT_TIMEOUT_MS = 2_000
const ANSWER_TIMEOUT_MS = 10_000
/** Beyond this number of addresses, refusals are not logged. */
const MAX_REFUSED_ADDRESSES = 1_024

export interface BlobExchangeComponents {
  readonly images: ImageService
  readonly clock: Clock
  readonly logger: Logger
  /** Returns whether a node is in the cluster now. A removed node still has its certificate. */
  isMember(nodeId: string): Promise<boolean>
  /** Returns the API that managers use for the containers of tasks. */
  containers(): ApiServer
}

export interface BlobExchangeOptions {
  readonly port: number
}

export class BlobExchange {
  readonly twins: TwinSearch
  readonly #components: BlobExchangeComponents
  readonly #port: number
  readonly #queue = new SerialQueue()
  /** Addresses for which a refusal was already logged. */
  readonly #refused = new Set<string>()
  readonly #sockets = new Set<Socket>()
  /** Connections on which a manager has made requests, with its node id. */
  readonly #managerSockets = new Map<Socket, string>()
  readonly #handshakes = new PendingConnections<Socket>(MAX_HANDSHAKES)
  #identity: SwarmIdentity | undefined
  #server: Server | undefined
  #address = ''
  #dispatcher: { readonly credentials: NodeCredentials; readonly agent: Dispatcher } | undefined

  constructor(components: BlobExchangeComponents, { port }: BlobExchangeOptions) {
    this.#components = components
    this.#port = port
    this.twins = new TwinSearch(port)
  }

  /** `host:port` for the node's description. '' while the server is not running. */
  get address(): string {
    return this.#address
  }

  /**
   * Adopts the node's identity. Call this before the agent describes the node, so that the first description contains
   * the address.
   */
  become(identity: SwarmIdentity | undefined): Promise<void> {
    return this.#queue.run(async () => {
      const before = this.#identity
      this.#identity = identity
      if (identity === undefined || before?.advertiseAddress !== identity.advertiseAddress) await this.#close()
      if (identity === undefined) return
      this.#closeFormerManagers(identity)
      if (this.#server === undefined) await this.#listen(identity)
      else if (before === undefined || !sameCredentials(before.credentials, identity.credentials))
        this.#server.setSecureContext(createServerContext(identity.credentials))
    })
  }

  async stop(): Promise<void> {
    await this.#queue.run(() => this.#close())
    await this.#dispatcher?.agent.close()
  }

  /** Returns other nodes as sources for a pull, in the same order. */
  sources(
    nodes: readonly { readonly nodeId: string; readonly address: string }[],
    ticket: string,
  ): readonly BlobSource[] {
    const credentials = this.#identity?.credentials
    if (credentials === undefined) return []
    return nodes.map(({ nodeId, address }) => {
      const name = `node ${nodeId}`
      if (address === '' || ticket === '')
        return unreadyPeer(
          name,
          address === '' ? 'its address is not known yet' : 'no manager has issued a ticket for the image yet',
        )
      return httpPeer({ name, origin: `https://${address}`, ticket, dispatcher: () => this.#agent(credentials) })
    })
  }

  async #listen(identity: SwarmIdentity): Promise<void> {
    const { images, clock, logger } = this.#components
    const containers = this.#components.containers()
    const server = createServer({
      ...containers.httpOptions,
      ...createServerContext(identity.credentials),
      requestCert: true,
      rejectUnauthorized: false,
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
      SNICallback: (name, done) => {
        this.twins.heard(name)
        done(null)
      },
    })
    // Check the certificate before the HTTP server takes the connection. With `rejectUnauthorized`, Node would close it
    // before the client's address could be logged.
    server.prependListener('secureConnection', (socket) => {
      this.#handshakes.known(socket)
      if (socket.authorized) return
      // At runtime this is a code, although its type is Error.
      this.#logRefusal(socket.remoteAddress ?? '', refusalOfCertificate(String(socket.authorizationError)))
      socket.destroy()
    })
    const sendBlob = serveBlobs({
      images,
      clock,
      logger,
      authorise: (ticket, request) => this.#authorise(ticket, request),
    })
    server.on('request', (request, response) => {
      if (isForBlob(request)) sendBlob(request, response)
    })
    containers.serve(server, {
      takes: (request) => !isForBlob(request),
      admit: (request) => this.#admitManager(request),
    })
    server.on('connection', (socket: Socket) => {
      const crowded = this.#handshakes.add(socket)
      if (crowded !== undefined) this.#logRefusal(crowded, 'too many handshakes at once')
      this.#sockets.add(socket)
      socket.once('close', () => this.#sockets.delete(socket))
    })
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket) => {
      // ECONNRESET means that the client left during the handshake. Nothing was refused.
      if (error.code !== 'ECONNRESET') this.#logRefusal(socket.remoteAddress ?? '', error.message)
    })
    const port = await this.#bind(server, identity.advertiseAddress)
    this.#server = server
    this.#address = joinHostPort({ host: identity.advertiseAddress, port })
  }

  /**
   * Binds the server and returns the port. If the usual port is taken, another one works too, unless a firewall between
   * the nodes blocks it.
   */
  async #bind(server: Server, host: string): Promise<number> {
    // Behind NAT, no interface has the advertised address, so listen on all addresses. This is safe, because only nodes
    // with a certificate get an answer.
    const at = hasAddress(host) ? host : isIP(host) === 6 ? '::' : '0.0.0.0'
    try {
      await listen(server, at, this.#port)
    } catch (error) {
      if (systemErrorCode(error) !== 'EADDRINUSE') throw error
      await listen(server, at, 0)
    }
    // For example ENFILE when a connection is accepted. Without a listener, it would end essaimd.
    server.on('error', (error) =>
      this.#components.logger.warn({ error: error.message }, 'cannot accept a connection from another node'),
    )
    const { port } = server.address() as AddressInfo
    if (port !== this.#port)
      this.#components.logger.warn(
        { wanted: this.#port, port },
        'node port is in use; using another one: set --node-port to a free port that the firewall allows',
      )
    return port
  }

  /** Logs a refusal once for each address, so that a port scanner cannot fill the log. */
  #logRefusal(address: string, why: string): void {
    if (this.#refused.has(address) || this.#refused.size >= MAX_REFUSED_ADDRESSES) return
    this.#refused.add(address)
    this.#components.logger.warn({ address, why }, 'a connection for image blobs was refused')
  }

  #caller(request: PeerRequest): { readonly caller: NodeIdentity; readonly own: SwarmIdentity } {
    const socket = request instanceof IncomingMessage ? request.socket : undefined
    const caller =
      socket instanceof TLSSocket && socket.authorized ? parseIdentity(socket.getPeerCertificate()) : undefined
    const own = this.#identity
    if (caller === undefined || own === undefined || caller.clusterId !== own.clusterId)
      throw permissionDenied('not-of-this-cluster', 'the certificate belongs to another cluster')
    return { caller, own }
  }

  #admitManager(request: IncomingMessage): void {
    const { caller, own } = this.#caller(request)
    if (caller.role !== 'manager' || !isManagerOf(own, caller.nodeId))
      throw permissionDenied('not-a-manager', 'only managers may access the containers of another node')
    const { socket } = request
    if (!this.#managerSockets.has(socket)) socket.once('close', () => this.#managerSockets.delete(socket))
    this.#managerSockets.set(socket, caller.nodeId)
  }

  /** Closes the connections of demoted managers. A stream, such as a shell, is authorised only at its start. */
  #closeFormerManagers(own: SwarmIdentity): void {
    for (const [socket, nodeId] of this.#managerSockets) if (!isManagerOf(own, nodeId)) socket.destroy()
  }

  async #authorise(ticket: string, request: PeerRequest): Promise<Permit> {
    const { caller, own } = this.#caller(request)
    const targetDigest = checkTicket(ticket, {
      rootPem: own.credentials.ca,
      nodeId: caller.nodeId,
      isManager: (nodeId) => isManagerOf(own, nodeId),
      nowMs: this.#components.clock.wallMs(),
    })
    // This error can be retried: this node may not know yet that the other one has joined.
    if (!(await this.#components.isMember(caller.nodeId)))
      throw unavailable('unknown-node', `node ${caller.nodeId} is not a known member of the cluster`)
    return { nodeId: caller.nodeId, targetDigest }
  }

  /**
   * Returns a client that uses this node's certificate. It does not check the server's address, because nodes change
   * addresses. The cluster's signature is enough.
   */
  async #agent(credentials: NodeCredentials): Promise<Dispatcher> {
    // Loaded at first use, because it takes 6 MB and a node that has all its images never needs it.
    const undici = await import('../../runtime/registry/undici.ts')
    if (!this.#dispatcher || !sameCredentials(this.#dispatcher.credentials, credentials)) {
      void this.#dispatcher?.agent.close()
      const connect = { ...tlsOf(credentials), timeout: CONNECT_TIMEOUT_MS, checkServerIdentity: () => undefined }
      this.#dispatcher = {
        credentials,
        agent: new undici.Agent({
          connect,
          connectTimeout: CONNECT_TIMEOUT_MS,
          headersTimeout: ANSWER_TIMEOUT_MS,
          bodyTimeout: ANSWER_TIMEOUT_MS,
        }).compose(requireLeastRate(this.#components.clock)),
      }
    }
    return this.#dispatcher.agent
  }

  async #close(): Promise<void> {
    const server = this.#server
    this.#server = undefined
    this.#address = ''
    if (server === undefined) return
    await new Promise<void>((resolve) => {
      server.close(() => resolve())
      // Also closes connections that became a container's stream. The server no longer tracks them.
      for (const socket of this.#sockets) socket.destroy()
    })
  }
}

export interface MemberCheckComponents {
  control(): Pick<ControlClient, 'getNode'>
  isManager(): boolean
  worker(): Pick<NodeWorker, 'isPeer'> | undefined
}

/**
 * Returns a function that checks whether a node is in the cluster now. A worker only knows the nodes that may ask it
 * for images. A manager knows all nodes.
 */
export function memberCheck({
  control,
  isManager,
  worker,
}: MemberCheckComponents): (nodeId: string) => Promise<boolean> {
  return async (nodeId: string): Promise<boolean> => {
    if (worker()?.isPeer(nodeId) === true) return true
    if (!isManager()) return false
    try {
      const { id } = await control().getNode({ reference: nodeId })
      return id === nodeId
    } catch (error) {
      if (error instanceof EssaimError && error.class === 'not-found') return false
      throw error
    }
  }
}

function listen(server: Server, host: string, port: number): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject).listen(port, host, () => {
      server.off('error', reject)
      resolve()
    })
  })
}

/** Returns a source that always fails with a retryable error, because the managers have not sent all its data yet. */
function unreadyPeer(name: string, why: string): BlobSource {
  return { name, open: () => Promise.reject(unavailable('peer-not-ready', why)) }
}

function isManagerOf({ managers }: SwarmIdentity, id: string): boolean {
  return managers.some(({ nodeId }) => nodeId === id)
}

function isForBlob({ url = '' }: IncomingMessage): boolean {
  return url.startsWith(PEER_PATH)
}

function sameCredentials(left: NodeCredentials, right: NodeCredentials): boolean {
  return left.certificate === right.certificate && left.ca === right.ca
}

export function tlsOf({ ca, certificate, privateKey }: NodeCredentials): {
  readonly ca: string
  readonly cert: string
  readonly key: string
} {
  return { ca, cert: certificate, key: privateKey }
}
