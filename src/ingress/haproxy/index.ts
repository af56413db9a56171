/**
 * Keeps HAProxy in a desired state. This directory is the only one that knows HAProxy.
 *
 * `apply` changes the running process if it can (layout.ts), and otherwise replaces it (launcher.ts). No request is
 * lost. One bad service, one bad certificate or one busy port does not affect the others. Calls of `apply`, `tidy`,
 * `followUpdates` and `remove` must not overlap.
 */
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { connect, isIPv6 } from 'node:net'
import { createSecureContext } from 'node:tls'
import type { HttpCertificate, HttpChallenge, HttpListeners } from '../../../proto/gen/dispatcher.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { messageOf, unavailable } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { Route, Scheme } from '../../shared/http-routes/index.ts'
import type { TrustedProxies } from './clients.ts'
import { DASHBOARD_SOCKET, WEBHOOK_SOCKET } from './frontends.ts'
import { Launcher, type MemoryDirectories } from './launcher.ts'
import { listEntry, formatPem, planChange, planStart } from './layout.ts'
import type { Backend, DesiredProxy, DesiredRoute } from './layout.ts'
import { toLimits, type ReachedLimit } from './limits.ts'
import { isFree } from './ports.ts'
import { HaproxyProcess, type ProcessListener, type RouteLoad, type ServerCounters } from './process.ts'
import { Quarantine } from './quarantine.ts'
import { fingerprint, socketFile } from './syntax.ts'

export type { MemoryDirectories } from './launcher.ts'
export type { LoggedRequest, RouteLoad, ServerCounters } from './process.ts'

export type Servers = Pick<DesiredRoute, 'servers' | 'onOverlays'>

export interface ProxyState {
  readonly listeners: HttpListeners
  readonly importedProxies: TrustedProxies['importedProxies']
  readonly routes: readonly DesiredRoute[]
  readonly certificates: readonly HttpCertificate[]
  readonly challenges: readonly HttpChallenge[]
  /** Whether the health address fails. */
  readonly isLeaving: boolean
}

export interface HaproxyComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly memory: MemoryDirectories
  /** The node's memory, which sets the proxy's limits. */
  readonly memoryBytes: number
  readonly listener: ProcessListener
}

/** A request for `match`. */
export interface Probe {
  readonly scheme: Scheme
  readonly method: string
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly client: string
}

/**
 * A start can fail for three reasons: the routes, a busy port, or an old process that hangs. Each attempt removes one.
 */
const START_ATTEMPTS = 4
const PROBE_TIMEOUT_MS = 5_000
/** An update of many packages replaces the process at most this often. */
const UPDATE_CHECK_PERIOD_MS = 60_000

export class Haproxy {
  /** Ports on which another program listens. */
  readonly busyPorts = new Set<number>()
  readonly #components: HaproxyComponents
  readonly #launcher: Launcher
  readonly #quarantine = new Quarantine()
  #current: HaproxyProcess | undefined
  #retired: HaproxyProcess | undefined
  /** The argument of the last `apply` that has succeeded. */
  #state: ProxyState | undefined
  #updateCheckDueMs = 0
  #updateFailure = ''
  /** Earlier processes that still have connections. */
  readonly #replaced = new Set<HaproxyProcess>()
  /** The file of each certificate. '' if OpenSSL refuses it. */
  readonly #files = new WeakMap<HttpCertificate, string>()

  constructor(components: HaproxyComponents, directory: string) {
    this.#components = components
    this.#launcher = new Launcher(directory, components.memory, components.clock)
  }

  /** The socket to which HAProxy passes webhooks. Its directory exists after `apply`. */
  get webhookSocket(): string {
    return this.#launcher.path(WEBHOOK_SOCKET)
  }

  /** The same for the requests of the dashboard. */
  get dashboardSocket(): string {
    return this.#launcher.path(DASHBOARD_SOCKET)
  }

  get isRunning(): boolean {
    return this.#current?.isConnected ?? false
  }

  /** @throws failed-precondition `haproxy-missing`; unavailable `proxy-start` */
  async apply(state: ProxyState): Promise<void> {
    const isChanged = await this.#change(state).catch((error: unknown) => {
      this.#components.logger.warn({ error: messageOf(error) }, 'HAProxy cannot be changed, so it is replaced')
      return false
    })
    if (!isChanged) await this.#replace(state)
    this.#state = state
  }

  /** Changes only the servers of the routes in force. For a state that cannot be applied as a whole. */
  async replaceServers(find: (backend: Backend) => Servers): Promise<void> {
    const process = this.#current
    if (process?.isConnected !== true) return
    const { layout } = process
    const backends = new Map(layout.backends.entries().map(([name, each]) => [name, { ...each, ...find(each) }]))
    // A new program must not start with the old servers.
    this.#state = undefined
    await process.change({ ...layout, backends })
  }

  /** Returns the servers that a route has now. */
  serversOf(routeId: string): Servers | undefined {
    return this.#current?.layout.backends.values().find(({ route }) => route.id === routeId)
  }

  /** Why the HAProxy that a package manager has installed does not run. '' if it does. */
  get updateFailure(): string {
    return this.#updateFailure
  }

  /**
   * Replaces a process whose program or libraries were updated. If the new program does not start, the old process
   * continues and gets all changes that it can apply, and a later call tries again.
   */
  async followUpdates(): Promise<void> {
    const { clock, logger } = this.#components
    const state = this.#state
    if (state === undefined || !this.isRunning || clock.monotonicMs() < this.#updateCheckDueMs) return
    if (!(await this.#launcher.isOutdated())) return
    this.#updateCheckDueMs = clock.monotonicMs() + UPDATE_CHECK_PERIOD_MS
    const error = await this.#start(this.#desired(state)).catch(messageOf)
    if (error === undefined) {
      logger.info({}, 'HAProxy was updated, and the new program has taken over')
      return
    }
    this.#updateFailure = `the updated HAProxy does not start, so the old program keeps serving: ${error}`
    logger.warn({ error }, 'the updated HAProxy does not start')
  }

  /** Makes the next `apply` start a new process. */
  retireProcess(): void {
    this.#retired = this.#current
  }

  /** Returns whether a replaced process still has clients. */
  async hasEarlierConnections(): Promise<boolean> {
    // eslint-disable-next-line essaim/no-discarded-errors -- a process that has exited cannot respond
    const counts = await Promise.all([...this.#replaced].map((process) => process.connections().catch(() => 0)))
    return counts.some((count) => count > 0)
  }

  /** Frees unused resources. Returns true if `apply` is due: the process is lost, or a busy port is free now. */
  async tidy(): Promise<boolean> {
    for (const process of this.#replaced) {
      // eslint-disable-next-line essaim/no-discarded-errors -- a failed request has already closed the connection
      if ((await process.connections().catch(() => 0)) > 0) continue
      process.disconnect()
      this.#replaced.delete(process)
    }
    // `connections` detects a process that hangs. A failure of any call disconnects the process.
    await Promise.allSettled([
      this.#current?.deleteUnusedServers(),
      this.#current?.connections(),
      ...this.#processes().map(({ downloads }) => downloads.recount()),
    ])
    const busy = this.busyPorts.size
    for (const port of this.busyPorts) if (await isFree(port)) this.busyPorts.delete(port)
    return !this.isRunning || this.busyPorts.size < busy
  }

  /** Lets the processes run on without essaimd. */
  disconnect(): void {
    for (const process of this.#processes()) process.disconnect()
    this.#replaced.clear()
    this.#current = undefined
  }

  /** Stops all processes, including processes that an earlier essaimd started. Their ports are free afterwards. */
  async remove(): Promise<void> {
    this.disconnect()
    this.busyPorts.clear()
    await this.#launcher.removeAll()
  }

  /** Returns the routes in force, each with the servers that fail its health check. */
  async routes(): Promise<readonly (Backend & { readonly unhealthy: readonly string[] })[]> {
    const process = this.#current
    if (process?.isConnected !== true) return []
    const down = await process.unhealthy()
    return [...process.layout.backends.values()].map((each) => ({
      ...each,
      unhealthy: each.servers.filter((address) => down.has(`${each.backend}/${address}`)),
    }))
  }

  async reachedLimits(): Promise<readonly ReachedLimit[]> {
    return this.#current?.isConnected === true ? await this.#current.reachedLimits() : []
  }

  /** Returns the load of the chosen routes. A route occurs once for each process. */
  async load(isChosen: (route: Route) => boolean): Promise<readonly RouteLoad[]> {
    // eslint-disable-next-line essaim/no-discarded-errors -- only statistics are lost
    return (await Promise.all(this.#processes().map((process) => process.load(isChosen).catch(() => [])))).flat()
  }

  /** Returns the counters of the servers of the chosen routes. A server occurs once for each route and process. */
  async counters(
    isChosen: (route: Route) => boolean,
    { withoutUploads = false } = {},
  ): Promise<readonly ServerCounters[]> {
    // eslint-disable-next-line essaim/no-discarded-errors -- only statistics are lost
    const read = (process: HaproxyProcess) => process.counters(isChosen, withoutUploads).catch(() => [])
    return (await Promise.all(this.#processes().map(read))).flat()
  }

  /** Asks HAProxy which route a request would take, or whether it refuses the path. No task sees the request. */
  async match(probe: Probe): Promise<Route | 'refused' | undefined> {
    const backend = await backendFor(probe, this.#launcher.path(socketFile(`trace-${probe.scheme}`)))
    return backend === undefined ? 'refused' : this.#current?.layout.backends.get(backend)?.route
  }

  /** Sends a request without a body to a task of the route. It skips the middlewares. */
  async send({ id }: Route, { method, path, headers }: Probe, signal: AbortSignal): Promise<IncomingMessage> {
    const socketPath = this.#launcher.path(socketFile('internal'))
    const routed = { ...headers, 'essaim-route': fingerprint(id) }
    const call = request({ socketPath, method, path, headers: routed, agent: false, signal })
    const [response] = (await once(call.on('error', () => undefined).end(), 'response')) as [IncomingMessage]
    return response
  }

  #processes(): readonly HaproxyProcess[] {
    return this.#current === undefined ? [...this.#replaced] : [...this.#replaced, this.#current]
  }

  /** Applies the state to the running process. Returns false if a new process is needed. */
  async #change(state: ProxyState): Promise<boolean> {
    const process = this.#current
    if (process?.isConnected !== true || process === this.#retired) return false
    const next = planChange(process.layout, this.#desired(state))
    if (next === undefined) return false
    await process.change(next)
    // Requests may now wait in a backend that has lost its route. Only a replaced process passes them on.
    return !(await process.hasStrandedRequests())
  }

  async #replace(state: ProxyState): Promise<void> {
    for (let attempt = 1; ; attempt += 1) {
      const desired = this.#desired(state)
      const error = await this.#start(desired)
      if (error === undefined) return
      if (attempt === START_ATTEMPTS) throw unavailable('proxy-start', `HAProxy does not start: ${error}`)
      await this.#removeObstacles(desired)
    }
  }

  /** Starts a process that takes over from the current one. Returns HAProxy's message if it fails. */
  async #start(desired: DesiredProxy): Promise<string | undefined> {
    const { clock, logger, listener } = this.#components
    const layout = planStart(desired)
    const launch = await this.#launcher.start(layout)
    if ('error' in launch) return launch.error
    // Until the previous process has handled the launcher's signal, it gives new clients its old routes.
    await bestEffort('wait for the previous proxy process', () => this.#current?.untilStoppedAccepting())
    if (this.#current !== undefined) this.#replaced.add(this.#current)
    logger.debug({ routes: layout.backends.size }, 'a new HAProxy process runs')
    this.#current = new HaproxyProcess(launch.adminSocket, layout, clock, listener)
    this.#updateFailure = ''
    await this.#current.connections()
    return undefined
  }

  /** Finds out why a start has failed. HAProxy's error text cannot tell, because it quotes labels. */
  async #removeObstacles(desired: DesiredProxy): Promise<void> {
    await this.#launcher.endIfSilent()
    for (const port of Object.values(desired.listeners.ports))
      if (port !== 0 && (await this.#launcher.isTakenByOthers(port))) this.busyPorts.add(port)
    await this.#quarantine.search(desired.routes, (routes) =>
      this.#launcher.check(planStart({ ...desired, routes, certificates: new Map() })),
    )
  }

  #desired({ listeners, importedProxies, routes, certificates, challenges, isLeaving }: ProxyState): DesiredProxy {
    const { httpPort, httpsPort, trustedProxies, onlyImported, redirectsToHttps, dashboardDomain } = listeners
    for (const port of this.busyPorts) if (port !== httpPort && port !== httpsPort) this.busyPorts.delete(port)
    const usable = (port: number): number => (this.busyPorts.has(port) ? 0 : port)
    const ports = { http: usable(httpPort), https: usable(httpsPort) }
    const files = certificates.map((certificate) => [this.#fileOf(certificate), certificate] as const)
    return {
      listeners: {
        ports,
        trustedProxies: trustedProxies.filter((range) => onlyImported?.ranges.includes(range) !== true),
        importedProxies,
        redirectsToHttps,
        dashboardDomain,
        proxyProtocolFrom: listeners.proxyProtocolFrom?.ranges,
        isLeaving,
        hasIpv6: pathExists('/proc/net/if_inet6'),
        limits: toLimits(this.#components.memoryBytes),
      },
      routes: this.#quarantine.filter(routes),
      certificates: new Map(files.filter(([file]) => file !== '')),
      challenges,
    }
  }

  #fileOf(certificate: HttpCertificate): string {
    let file = this.#files.get(certificate)
    if (file !== undefined) return file
    try {
      createSecureContext({ cert: certificate.chainPem, key: certificate.keyPem })
      if (!certificate.domains.every((domain) => /^(\*\.|!)?[\w.-]+$/.test(domain))) throw new Error('invalid name')
      file = `../${fingerprint(listEntry(formatPem(certificate), certificate))}.pem`
    } catch (error) {
      this.#components.logger.warn({ id: certificate.id, error: messageOf(error) }, 'a certificate cannot be used')
      file = ''
    }
    this.#files.set(certificate, file)
    return file
  }
}

async function backendFor({ method, path, headers, client }: Probe, traceSocket: string): Promise<string | undefined> {
  const createConnection = () => {
    const socket = connect(traceSocket)
    socket.write(`PROXY ${isIPv6(client) ? 'TCP6' : 'TCP4'} ${client} ${client} 1 1\r\n`)
    return socket
  }
  const call = request({ method, path, headers, createConnection, signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })
  const [response] = (await once(call.on('error', () => undefined).end(), 'response')) as [IncomingMessage]
  call.destroy()
  return response.headers['essaim-backend']?.toString()
}
