/** Joins the node port, the dialer, the directory and the relay. */
import type { Socket } from 'node:net'
import { addAbortSignal } from 'node:stream'
import type { TLSSocket } from 'node:tls'
import pLimit from 'p-limit'
import type { Clock, Timer } from '../base/clock.ts'
import { EssaimError, messageOf, notFound, unavailable } from '../base/errors.ts'
import { SerialQueue, untilAborted } from '../base/lifecycle.ts'
import type { Faults } from '../base/faults.ts'
import type { Logger } from '../base/logger.ts'
import { parseReply, type CallName, type ReplyOf, type RequestOf, type StreamName } from './calls/index.ts'
import { Dialer, exchange, type Protocol, type Tunnel } from './client.ts'
import type {
  AskOptions,
  CallHandler,
  PeerCallOptions,
  HttpPeers,
  NodeContact,
  Membership,
  NodeResponse,
  NodeCaller,
  OwnNode,
  Peers,
  StreamHandler,
} from './contract.ts'
import { Directory } from './directory.ts'
import { CALL_PROTOCOL, HTTP_PROTOCOL, type Frame } from './frames.ts'
import type { Standing } from './identity.ts'
import { NodePort } from './node-port.ts'
import { Relay, RelayLines } from './relay.ts'
import { PeerServer } from './server.ts'
import { TwinSearch } from './twin-search.ts'

const CALL_TIMEOUT_MS = 10_000
/** How often open streams are authorised again. */
const RECHECK_PERIOD_MS = 2_000
const MAX_CONCURRENT_NODES = 64

export interface PeerLayerComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly membership: Membership
  /** Returns whether an interface of this machine has the address. */
  hasAddress(address: string): boolean
}

interface ReachOptions extends PeerCallOptions {
  /** Replaces the lookup of the node. */
  readonly contact?: NodeContact | undefined
}

export class PeerLayer implements Peers, HttpPeers {
  readonly twins: TwinSearch
  readonly #components: PeerLayerComponents
  readonly #preferredPort: number
  readonly #queue = new SerialQueue()
  readonly #server: PeerServer
  readonly #dialer: Dialer
  readonly #relay: Relay
  readonly #lines: RelayLines
  #directory: Directory
  #own: OwnNode | undefined
  #port: NodePort | undefined
  #recheck: Timer | undefined

  constructor(components: PeerLayerComponents, options: { readonly port: number }) {
    const { clock, logger, faults } = components
    this.#components = components
    this.#preferredPort = options.port
    this.twins = new TwinSearch(options.port)
    this.#directory = this.#createDirectory()
    this.#server = new PeerServer({ clock, logger, faults, standing: (nodeId) => this.#standing(nodeId) })
    this.#dialer = new Dialer({ clock, own: () => this.#requireOwn(), tunnels: (nodeId) => this.#tunnels(nodeId) })
    this.#relay = new Relay(this)
    this.#lines = new RelayLines({
      clock,
      logger,
      open: async (managerId, stream, signal) => (await this.#askManager(managerId, { stream }, signal)).socket,
      accept: (socket) => (this.#port ? this.#port.accept(socket) : void socket.destroy()),
    })
    this.onCall('node.find', async (nodeId) => {
      if (this.#own?.role !== 'manager') throw unavailable('not-a-manager', 'this node is not a manager')
      const member = await this.#directory.find(nodeId)
      return member ? { hostname: member.hostname, peerAddress: member.peerAddress } : null
    })
  }

  /** `host:port` for the node's description. '' outside a cluster. */
  get address(): string {
    return this.#port?.address ?? ''
  }

  /**
   * Adopts the node's identity, and listens while it has one. Call this again after each change, and after a failure.
   */
  become(own: OwnNode | undefined): Promise<void> {
    return this.#queue.run(async () => {
      const before = this.#own
      this.#own = own
      if (before?.nodeId !== own?.nodeId) this.#directory = this.#createDirectory()
      if (before?.nodeId !== own?.nodeId || before?.advertiseAddress !== own?.advertiseAddress) await this.#close()
      if (own === undefined) return
      if (this.#port === undefined) await this.#listen(own)
      else this.#port.renew(own)
      this.#server.recheck()
      this.#lines.follow(this.#otherManagers())
    })
  }

  stop(): Promise<void> {
    return this.become(undefined)
  }

  managers(): readonly string[] {
    return this.#own?.managers.map(({ nodeId }) => nodeId) ?? []
  }

  onCall<Name extends CallName>(name: Name, handler: CallHandler<Name>): void {
    this.#server.onCall(name, handler)
  }

  onStream<Name extends StreamName>(name: Name, handler: StreamHandler<Name>): void {
    this.#server.onStream(name, handler)
  }

  onHttp(serve: (socket: Socket) => void): void {
    this.#server.serveHttp = serve
  }

  admit(socket: Socket, route: string): Promise<NodeCaller> {
    return this.#server.admit(socket, route)
  }

  /** @throws unavailable `no-swarm`, `node-unreachable`; not-found `node-not-found` */
  call<Name extends CallName>(
    nodeId: string,
    call: Name,
    request: RequestOf<Name>,
    options: ReachOptions = {},
  ): Promise<ReplyOf<Name>> {
    return this.#reach(nodeId, CALL_PROTOCOL, options, async (socket, signal) => {
      const reply = await exchange(socket, { call, request }, signal)
      socket.destroy()
      return parseReply(call, reply)
    })
  }

  /** @throws unavailable `no-swarm`, `node-unreachable`; not-found `node-not-found` */
  stream<Name extends StreamName>(
    nodeId: string,
    stream: Name,
    request: RequestOf<Name>,
    options: PeerCallOptions = {},
  ): Promise<Socket> {
    return this.#reach(nodeId, CALL_PROTOCOL, options, async (socket, signal) => {
      await exchange(socket, { stream, request }, signal)
      return options.signal ? addAbortSignal(options.signal, socket) : socket
    })
  }

  /** @throws unavailable `no-swarm`, `node-unreachable`; not-found `node-not-found` */
  connectHttp(nodeId: string, options: PeerCallOptions = {}): Promise<Socket> {
    return this.#reach(nodeId, HTTP_PROTOCOL, options, async (socket) => socket)
  }

  askAll<Name extends CallName>(
    name: Name,
    request: RequestOf<Name>,
    options: AskOptions = {},
  ): Promise<readonly NodeResponse<ReplyOf<Name>>[]> {
    return this.askEach((nodeId, signal, listed) => {
      const contact = options.evenIfDown && nodeId !== this.#own?.nodeId ? listed : undefined
      return this.call(nodeId, name, request, { ...options, signal, contact })
    }, options)
  }

  async askEach<Reply>(
    ask: (nodeId: string, signal: AbortSignal, listed: NodeContact) => Promise<Reply>,
    options: AskOptions = {},
  ): Promise<readonly NodeResponse<Reply>[]> {
    const signal = withTimeout(options)
    // The caller's own signal says whether the list may be stale.
    const nodes = await untilAborted(this.#components.membership.list(options.signal), signal).catch(
      (error: unknown) => {
        if (!signal.aborted || options.signal?.aborted === true) throw error
        throw unavailable('leader-late', 'the leader has not listed the nodes in time', {
          hint: 'it may be overloaded; try again',
        })
      },
    )
    const limit = pLimit(MAX_CONCURRENT_NODES)
    const chosen = nodes.filter(({ nodeId }) => options.onlyManagers !== true || this.managers().includes(nodeId))
    const responses = chosen.map(async (node): Promise<NodeResponse<Reply>> => {
      const { nodeId, hostname, isDown } = node
      if (isDown && !options.evenIfDown)
        return { nodeId, hostname, error: unavailable('node-down', 'the node is down') }
      try {
        const asked = limit(() => (signal.aborted ? Promise.reject(signal.reason as Error) : ask(nodeId, signal, node)))
        return { nodeId, hostname, reply: await untilAborted(asked, signal) }
      } catch (error) {
        const late = unavailable('node-unreachable', 'the node has not responded in time')
        return { nodeId, hostname, error: signal.aborted || !(error instanceof Error) ? late : error }
      }
    })
    return Promise.all(responses)
  }

  /** Connects to a node and uses the connection. Reports each failure of the transport as `node-unreachable`. */
  async #reach<T>(
    nodeId: string,
    protocol: Protocol,
    options: ReachOptions,
    use: (socket: TLSSocket, signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const signal = withTimeout(options)
    let name = nodeId
    try {
      const node = options.contact ?? (await untilAborted(this.#find(nodeId), signal))
      if (node === undefined) throw notFound('node-not-found', `node ${nodeId} is not in the swarm`)
      if (node.hostname !== '') name = `${node.hostname} (${nodeId})`
      return await use(await this.#dialer.connect(node, protocol, signal), signal)
    } catch (error) {
      options.signal?.throwIfAborted()
      if (error instanceof EssaimError) throw error
      const why = signal.aborted ? 'it has not responded in time' : messageOf(error)
      throw unavailable('node-unreachable', `cannot reach node ${name}: ${why}`, { cause: error, facts: { nodeId } })
    }
  }

  async #find(nodeId: string): Promise<NodeContact | undefined> {
    if (nodeId !== this.#requireOwn().nodeId) return this.#directory.find(nodeId)
    return { nodeId, hostname: '', peerAddress: this.#port?.localAddress ?? '' }
  }

  async #standing(nodeId: string): Promise<Standing> {
    if (this.managers().includes(nodeId)) return 'manager'
    return (await this.#find(nodeId)) === undefined ? 'removed' : 'worker'
  }

  #tunnels(target: string): readonly Tunnel[] {
    const throughOthers = this.#otherManagers()
      .filter((managerId) => managerId !== target)
      .map((managerId): Tunnel => async (signal) => {
        return (await this.#askManager(managerId, { stream: 'relay.connect', request: target }, signal)).socket
      })
    return this.#relay.reaches(target) ? [(signal) => this.#relay.open(target, signal)] : throughOthers
  }

  /** Makes a request without a relay or a lookup at another node, because those are built on this. */
  async #askManager(nodeId: string, request: Frame, stop: AbortSignal): Promise<{ socket: Socket; reply: unknown }> {
    const signal = withTimeout({ signal: stop })
    signal.throwIfAborted()
    const manager = this.#components.membership.assigned(nodeId)
    if (manager === undefined) throw new Error(`the address of manager ${nodeId} is not known yet`)
    const socket = await this.#dialer.connectDirectly(manager, CALL_PROTOCOL, signal)
    return { socket, reply: await exchange(socket, request, signal) }
  }

  #createDirectory(): Directory {
    const { clock, membership } = this.#components
    return new Directory({
      clock,
      assigned: (nodeId) => membership.assigned(nodeId),
      lookUp: (nodeId, signal) =>
        this.#own?.role === 'manager' ? membership.find(nodeId, signal) : this.#findAtManagers(nodeId, signal),
    })
  }

  async #findAtManagers(nodeId: string, signal: AbortSignal): Promise<NodeContact | undefined> {
    const asked = this.#otherManagers().map(async (managerId) => {
      const { socket, reply } = await this.#askManager(managerId, { call: 'node.find', request: nodeId }, signal)
      socket.destroy()
      return parseReply('node.find', reply)
    })
    // eslint-disable-next-line essaim/no-discarded-errors -- this throws the most useful error
    const found = await Promise.any(asked).catch(() => asked[0] ?? Promise.reject(new Error('no manager is known')))
    return found === null ? undefined : { ...found, nodeId }
  }

  #otherManagers(): readonly string[] {
    return this.managers().filter((nodeId) => nodeId !== '' && nodeId !== this.#own?.nodeId)
  }

  #requireOwn(): OwnNode {
    if (this.#own === undefined) throw unavailable('no-swarm', 'this node is not part of a swarm')
    return this.#own
  }

  async #listen(own: OwnNode): Promise<void> {
    const { clock, logger, hasAddress } = this.#components
    const port = new NodePort(
      {
        clock,
        logger,
        hasAddress,
        serve: (socket, identity) => this.#server.serve(socket, identity),
        onServerName: (name) => this.twins.heard(name),
      },
      own,
    )
    await port.start(this.#preferredPort)
    this.#port = port
    this.#recheck = clock.every(RECHECK_PERIOD_MS, () => this.#server.recheck())
  }

  async #close(): Promise<void> {
    const port = this.#port
    this.#port = undefined
    this.#recheck?.clear()
    this.#lines.follow([])
    await port?.stop()
  }
}

function withTimeout({ signal, timeoutMs = CALL_TIMEOUT_MS }: PeerCallOptions): AbortSignal {
  const limit = timeoutMs === Infinity ? undefined : AbortSignal.timeout(timeoutMs)
  return AbortSignal.any([limit, signal].filter((each) => each !== undefined))
}
