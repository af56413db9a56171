/** Listens on the node port while the node is in a cluster. */
import { isIP, type Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import type { Clock } from '../base/clock.ts'
import { systemErrorCode } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import type { OwnNode } from './contract.ts'
import { RotatingCredentials } from './credentials.ts'
import { CALL_PROTOCOL, HTTP_PROTOCOL } from './frames.ts'
import type { NodeIdentity } from './identity.ts'
import { MAX_NODE_PORT_CONNECTIONS } from './limits.ts'
import { TlsListener } from './listener.ts'

export interface NodePortComponents {
  readonly clock: Clock
  readonly logger: Logger
  serve(socket: TLSSocket, identity: NodeIdentity): void
  onServerName(name: string): void
  hasAddress(address: string): boolean
}

export class NodePort {
  readonly #logger: Logger
  readonly #hasAddress: (address: string) => boolean
  readonly #host: string
  readonly #credentials: RotatingCredentials
  readonly #listener: TlsListener
  #isOnAllAddresses = false

  constructor({ clock, logger, serve, onServerName, hasAddress }: NodePortComponents, own: OwnNode) {
    this.#logger = logger
    this.#hasAddress = hasAddress
    this.#host = own.advertiseAddress
    this.#credentials = new RotatingCredentials(own.credentials)
    this.#listener = new TlsListener(
      {
        credentials: this.#credentials,
        clock,
        logger,
        onServerName,
        onConnection: (socket, client) => {
          if (client.kind === 'anonymous') this.#listener.logRefusal(socket.remoteAddress, 'no certificate')
          if (client.kind === 'node') serve(socket, client.identity)
          else socket.destroy()
        },
      },
      {
        name: 'node port',
        clusterId: own.clusterId,
        protocols: [CALL_PROTOCOL, HTTP_PROTOCOL],
        maxConnectionsPerNode: MAX_NODE_PORT_CONNECTIONS,
      },
    )
  }

  /** `host:port` for other nodes. */
  get address(): string {
    return this.#at(this.#host)
  }

  /** `host:port` for this node itself. */
  get localAddress(): string {
    return this.#isOnAllAddresses ? this.#at(isIP(this.#host) === 6 ? '::1' : '127.0.0.1') : this.address
  }

  /** Listens on the advertised address. If the port is taken, the kernel chooses another one. */
  async start(port: number): Promise<void> {
    // Behind NAT, no interface has the advertised address. Only nodes with a certificate get a response anyway.
    this.#isOnAllAddresses = !this.#hasAddress(this.#host)
    const allAddresses = isIP(this.#host) === 6 ? '::' : '0.0.0.0'
    try {
      await this.#listener.start(this.#isOnAllAddresses ? allAddresses : this.#host, port)
    } catch (error) {
      if (systemErrorCode(error) !== 'EADDRINUSE' || port === 0) throw error
      await this.start(0)
      this.#logger.warn(
        { requested: port, port: this.#listener.port },
        'node port is in use; using another one: set --node-port to a free port that the firewall allows',
      )
    }
  }

  renew({ credentials }: OwnNode): void {
    const { ca, certificate } = this.#credentials.current()
    if (credentials.ca !== ca || credentials.certificate !== certificate) this.#credentials.replace(credentials)
  }

  accept(socket: Socket): void {
    this.#listener.accept(socket)
  }

  /** Stops listening, and closes all connections that other nodes have opened. */
  stop(): Promise<void> {
    return this.#listener.stop()
  }

  #at(host: string): string {
    return `${isIP(host) === 6 ? `[${host}]` : host}:${this.#listener.port}`
  }
}
