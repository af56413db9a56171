/** The two servers of a manager: the control port with mutual TLS, and the unix socket for its own machine. */
import { chmod, rename, rm } from 'node:fs/promises'
import type { TLSSocket } from 'node:tls'
import { Server, ServerCredentials, setLogger, status } from '@grpc/grpc-js'
import type { ConnectionInjector, ServerInterceptor, ServerOptions } from '@grpc/grpc-js'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, unauthenticated } from '../../shared/base/errors.ts'
import type { Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ruleOf } from '../../shared/peer/authorisation.ts'
import type { RpcCaller, MountedService } from './contract.ts'
import {
  currentRole,
  nodeRemoved,
  type Handshake,
  type NodeIdentity,
  type NodeRoleName,
} from '../../shared/peer/identity.ts'
import { localTarget } from './client.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import { addService, type AdapterComponents, type IncomingCall } from './handler-adapter.ts'
import { JoinServer } from './join-server.ts'
import { forwardedCaller, type LeaderProxy } from './leader-proxy.ts'
import {
  KEEPALIVE_TIME_MS,
  LOCAL_KEEPALIVE_TIMEOUT_MS,
  MAX_CONNECTIONS_PER_NODE,
  MAX_MANAGER_SESSION_MEMORY_MB,
  MAX_MESSAGE_BYTES,
  MAX_REPLY_BYTES,
  MAX_SESSION_MEMORY_MB,
  MAX_STREAMS_PER_CONNECTION,
  MAX_WORKER_STREAMS,
} from './limits.ts'
import { OpenChanges } from './open-changes.ts'
import { MAX_ALLOWANCE_MS } from '../../shared/base/delay-allowance.ts'
import { TlsListener } from '../../shared/peer/listener.ts'
import { WarningLimit } from '../../shared/peer/warning-limit.ts'

/**
 * Nodes never compress. grpc-js would create a decompressor for each message of five bytes, and has no option against
 * that. It also hides the header from interceptors, so this reads a private field. If an update renames the field,
 * every call is refused.
 */
const refuseCompression: ServerInterceptor = (_method, call) => {
  if (Reflect.get(call, 'incomingEncoding') !== 'identity')
    call.sendStatus({ code: status.UNIMPLEMENTED, details: 'compressed messages are not accepted' })
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment -- a wrapper would only cost time
  return call as ReturnType<ServerInterceptor>
}

const SERVER_OPTIONS: ServerOptions = {
  interceptors: [refuseCompression],
  'grpc.max_receive_message_length': MAX_MESSAGE_BYTES,
  'grpc.max_send_message_length': MAX_REPLY_BYTES,
  'grpc.max_concurrent_streams': MAX_STREAMS_PER_CONNECTION,
  'grpc.keepalive_time_ms': KEEPALIVE_TIME_MS,
  // This only frees what a dead client has held. It must not end the session of an overloaded node.
  'grpc.keepalive_timeout_ms': MAX_ALLOWANCE_MS,
  'grpc-node.max_session_memory': MAX_SESSION_MEMORY_MB,
  'grpc.enable_channelz': 0,
}

const MANAGER_OPTIONS: ServerOptions = {
  ...SERVER_OPTIONS,
  'grpc-node.max_session_memory': MAX_MANAGER_SESSION_MEMORY_MB,
}

/** Creates a server for connections that are decrypted already. */
function innerServer(options: ServerOptions): { readonly server: Server; readonly injector: ConnectionInjector } {
  const server = new Server(options)
  return { server, injector: server.createConnectionInjector(ServerCredentials.createInsecure()) }
}

export interface ControlServerComponents {
  readonly credentials: CredentialSource
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly leaderProxy: LeaderProxy
  readonly services: readonly MountedService[]
  /** Returns true if the node was removed from the cluster although its certificate is still valid. */
  isRemoved(nodeId: string): boolean
  /**
   * Returns the node's role in the store; undefined if the store does not contain the node. A certificate may still
   * contain a former role, so a manager's certificate counts only if the store has the node as a manager. If the local
   * store is behind, a newly promoted manager is refused and retries.
   */
  roleOf(nodeId: string): NodeRoleName | undefined
}

export class ControlServer {
  readonly #listener: TlsListener
  /** By the role in the client's certificate. Each has its own limits. */
  readonly #servers = {
    manager: innerServer(MANAGER_OPTIONS),
    worker: innerServer({ ...SERVER_OPTIONS, 'grpc.max_concurrent_streams': MAX_WORKER_STREAMS }),
  }
  readonly #joinServer: JoinServer
  /** Connections with a call that only managers may make. */
  readonly #privileged = new WeakSet<TLSSocket>()
  /** By `address:port`, which is how grpc-js names the connection of a call. */
  readonly #connections = new Map<string, { readonly socket: TLSSocket; readonly identity: NodeIdentity }>()
  readonly #openChanges = new OpenChanges()
  readonly #at: { readonly host: string; readonly port: number }
  readonly #components: ControlServerComponents

  constructor(
    components: ControlServerComponents,
    options: { readonly host: string; readonly port: number; readonly clusterId: string },
  ) {
    this.#components = components
    this.#listener = new TlsListener(
      {
        credentials: components.credentials,
        clock: components.clock,
        logger: components.logger,
        isRemoved: (nodeId) => components.isRemoved(nodeId),
        onConnection: (socket, client) => this.#accept(socket, client),
      },
      {
        name: 'control port',
        clusterId: options.clusterId,
        protocols: ['h2'],
        maxConnectionsPerNode: MAX_CONNECTIONS_PER_NODE,
      },
    )
    this.#at = options
    const warnings = new WarningLimit(components)
    const adapter: AdapterComponents = {
      logger: components.logger,
      faults: components.faults,
      openChanges: this.#openChanges,
      mayWarn: (about) => warnings.take(about),
      identify: (call) => this.#identify(call),
      onLeader: (method, request, call, serveHere) => components.leaderProxy.serve(method, request, call, serveHere),
    }
    for (const { server } of Object.values(this.#servers))
      for (const service of components.services) addService(server, service, adapter)
    this.#joinServer = new JoinServer({
      ...adapter,
      clock: components.clock,
      services: components.services,
      logRefusal: (address, reason) => this.#listener.logRefusal(address, reason),
    })
  }

  start(): Promise<void> {
    // By default, grpc-js prints each invalid header in full. Any worker could fill the disk.
    setLogger({
      error: (...parts: unknown[]) => this.#components.logger.debug({ parts }, 'message of the gRPC library'),
    })
    return this.#listener.start(this.#at.host, this.#at.port)
  }

  async stop(): Promise<void> {
    await this.#openChanges.ended()
    const all = Object.values(this.#servers)
    for (const { injector } of all) injector.destroy()
    await this.#listener.stop()
    for (const { server } of all) server.forceShutdown()
  }

  get port(): number {
    return this.#listener.port
  }

  /** Closes the connections of a removed node. */
  disconnect(nodeId: string): void {
    this.#listener.disconnect(nodeId)
  }

  /**
   * Closes the connections on which a demoted node has acted as a manager, because a stream is authorised only at its
   * start. The session of its agent continues.
   */
  demote(nodeId: string): void {
    this.#listener.disconnect(nodeId, (socket) => this.#privileged.has(socket))
  }

  #accept(socket: TLSSocket, client: Handshake): void {
    const address = `${socket.remoteAddress ?? ''}:${String(socket.remotePort ?? 0)}`
    if (client.kind === 'anonymous') this.#joinServer.serve(socket, { address, refused: undefined })
    else if (client.kind === 'refused')
      this.#joinServer.serve(socket, { address, refused: unauthenticated('certificate-refused', client.reason) })
    else if (this.#components.isRemoved(client.identity.nodeId))
      this.#joinServer.serve(socket, { address, refused: nodeRemoved(client.identity.nodeId) })
    else this.#serveNode(socket, address, client.identity)
  }

  #serveNode(socket: TLSSocket, address: string, identity: NodeIdentity): void {
    // Two connections can share the client's address and port if they lead to different addresses of this machine. The
    // calls of one would then get the permissions of the other.
    if (this.#connections.has(address)) {
      this.#listener.logRefusal(socket.remoteAddress, 'another connection comes from the same port')
      socket.destroy()
      return
    }
    this.#connections.set(address, { socket, identity })
    socket.once('close', () => this.#connections.delete(address))
    this.#servers[identity.role].injector.injectConnection(socket)
  }

  #identify(call: IncomingCall): { readonly caller: RpcCaller; readonly forwardedBy?: string } {
    const address = call.getPeer()
    const connection = this.#connections.get(address)
    if (!connection) throw unauthenticated('connection-gone', 'the connection has ended')
    const { socket, identity } = connection
    const { nodeId } = identity
    const standing = this.#components.isRemoved(nodeId) ? 'removed' : (this.#components.roleOf(nodeId) ?? 'worker')
    const role = currentRole(identity, standing)
    if (role === 'manager' && ruleOf(call.getPath())?.callers.includes('worker') !== true) this.#privileged.add(socket)
    const direct: RpcCaller = { kind: 'node', nodeId, role, address }
    // Only a manager may forward calls of other clients.
    const original = role === 'manager' ? forwardedCaller(call.metadata) : undefined
    return original ? { caller: original, forwardedBy: nodeId } : { caller: direct }
  }
}

/**
 * The file mode of the socket is its authorisation: only root can open it. The process has umask 077, so other users
 * can never open it, not even while it is being created.
 */
export class LocalServer {
  readonly #server = new Server({ ...MANAGER_OPTIONS, 'grpc.keepalive_timeout_ms': LOCAL_KEEPALIVE_TIMEOUT_MS })
  readonly #openChanges = new OpenChanges()
  readonly #socketPath: string
  readonly #components: Pick<AdapterComponents, 'logger' | 'faults'>

  constructor(components: Pick<AdapterComponents, 'logger' | 'faults'>, options: { readonly socketPath: string }) {
    this.#socketPath = options.socketPath
    this.#components = components
  }

  /** Adds services, also while the server runs. The cluster's services are added when the manager is unlocked. */
  add(services: readonly MountedService[], leaderProxy?: LeaderProxy): void {
    const adapter: AdapterComponents = {
      ...this.#components,
      openChanges: this.#openChanges,
      // No client is refused here, because only root can open the socket.
      mayWarn: () => true,
      identify: ({ metadata }) => ({ caller: forwardedCaller(metadata) ?? { kind: 'local' } }),
      ...(leaderProxy ? { onLeader: leaderProxy.serve.bind(leaderProxy) } : {}),
    }
    for (const service of services) addService(this.#server, service, adapter)
  }

  async start(): Promise<void> {
    // The socket gets its final name only when it is listening. This also replaces the socket of a killed process.
    const beside = `${this.#socketPath}.new`
    await rm(beside, { force: true })
    await new Promise<void>((resolve, reject) => {
      this.#server.bindAsync(localTarget(beside), ServerCredentials.createInsecure(), (error) => {
        // grpc-js drops the code of the system error. Without a code, the failure would be reported as a bug.
        if (error) reject(failedPrecondition('listen', `cannot listen on ${beside}: ${error.message}`))
        else resolve()
      })
    })
    await chmod(beside, 0o600)
    await rename(beside, this.#socketPath)
  }

  async stop(): Promise<void> {
    await this.#openChanges.ended()
    this.#server.forceShutdown()
    await rm(this.#socketPath, { force: true })
  }
}
