/**
 * Keeps HAProxy in a wanted state. This folder is the only one that knows HAProxy.
 *
 * `apply` changes the running process if it can (layout.ts). Otherwise it starts an interim process beside it, or replaces
 * it (launcher.ts). No request is lost. One bad route, one bad certificate or one busy port does not affect the others.
 * Calls of `apply`, `prepare`, `tidy` and `remove` must not overlap.
 */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { connect, createServer, isIPv6 } from 'node:net'
import { createSecureContext } from 'node:tls'
import type { HttpCertificate, HttpChallenge, HttpListeners } from '../../../proto/gen/dispatcher.ts'
import type { Clock } from '../../base/clock.ts'
import { messageOf, unavailable } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import type { Route, Scheme } from '../routes/index.ts'
import { socketFile, WEBHOOK_SOCKET } from './frontends.ts'
import { Launcher, type MemoryFolders } from './launcher.ts'
import { interimPart, listEntry, formatPem, planChange, planStart } from './layout.ts'
import type { Backend, Layout, Wanted, WantedRoute } from './layout.ts'
import { conditionsOf, interimBackend } from './matching.ts'
import { HaproxyProcess, type ProcessListener, type RouteLoad } from './process.ts'
import { PLAIN_PROFILE, toProfile } from './profile.ts'
import { fingerprint } from './syntax.ts'

export type { MemoryFolders } from './launcher.ts'
export type { LoggedRequest, RouteLoad } from './process.ts'

export interface ProxyState {
  readonly listeners: HttpListeners
  readonly routes: readonly Pick<WantedRoute, 'route' | 'servers'>[]
  readonly certificates: readonly HttpCertificate[]
  readonly challenges: readonly HttpChallenge[]
}

export interface HaproxyComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly memory: MemoryFolders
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
 * A failed start reports one kind of problem: invalid lines, busy ports, or an old process that does not hand over its
 * sockets. Each attempt avoids the problems found so far.
 */
const START_ATTEMPTS = 5
/** Above this number of refused lines, the list is cleared. HAProxy then reports the current ones again. */
const REFUSED_LIMIT = 10_000
const PROBE_TIMEOUT_MS = 5_000
/**
 * Interim processes are used from this number of routes and certificates on. With fewer, a new main process starts
 * almost as quickly.
 */
const LARGE_SIZE = 50
/**
 * Diverted requests pass through two processes, so the interim process is later replaced by a new main process. No
 * change can be applied while that one starts. So it starts after `INTERIM_PAUSE_MS` without changes, or at the latest
 * `INTERIM_LIMIT_MS` after the first diversion.
 */
const INTERIM_PAUSE_MS = 30_000
const INTERIM_LIMIT_MS = 600_000

export class Haproxy {
  /** Ports on which another program listens. */
  readonly busyPorts = new Set<number>()
  readonly #components: HaproxyComponents
  readonly #launcher: Launcher
  #main: HaproxyProcess | undefined
  /** Serves the hosts that the main process diverts. */
  #interim: HaproxyProcess | undefined
  /** When the main process began to divert hosts, and when the state last changed. */
  #divertedMs = 0
  #changedMs = 0
  #mustRetireInterim = false
  /** Whether the last state was large enough for interim processes. */
  #isLarge = false
  /** Earlier processes that still have connections. */
  readonly #replaced = new Set<HaproxyProcess>()
  /** Lines of the configuration that HAProxy has refused. Only HAProxy can tell whether a regular expression is valid. */
  readonly #refused = new Set<string>()
  /** The file of each certificate. '' if OpenSSL refuses it. */
  readonly #files = new WeakMap<HttpCertificate, string>()

  constructor(components: HaproxyComponents, folder: string) {
    this.#components = components
    this.#launcher = new Launcher(folder, components.memory, components.clock)
  }

  /** The socket to which HAProxy passes webhooks. Its folder exists after `apply`. */
  get webhookSocket(): string {
    return this.#launcher.path(WEBHOOK_SOCKET)
  }

  get isRunning(): boolean {
    return this.#main?.isConnected ?? false
  }

  /** @throws failed-precondition `haproxy-missing`; unavailable `proxy-start` */
  async apply(state: ProxyState): Promise<void> {
    const { clock, logger } = this.#components
    this.#isLarge = state.routes.length + state.certificates.length >= LARGE_SIZE
    const isChanged = await this.#change(state).catch((error: unknown) => {
      logger.warn({ error: messageOf(error) }, 'HAProxy cannot be changed, so it is replaced')
      return false
    })
    this.#changedMs = clock.monotonicMs()
    if (isChanged) return
    if (this.#refused.size > REFUSED_LIMIT) this.#refused.clear()
    this.#main = await this.#start(this.#main, () => this.#wanted(state))
    if (this.#interim !== undefined) this.#replaced.add(this.#interim)
    this.#interim = undefined
    // The old main process may just have connected to the interim process, so the interim process keeps accepting
    // connections until the next `tidy`.
    this.#mustRetireInterim = true
    await this.#main.connections()
  }

  /** Starts a standby process (standby.ts) if the next change may need an interim process. Otherwise ends it. */
  prepare(): void {
    if (this.#isLarge && this.isRunning) this.#launcher.keepStandby()
    else this.#launcher.dropStandby()
  }

  /** Frees unused resources. Returns true if `apply` is due: a process is lost or outdated, or a busy port is free now. */
  async tidy(): Promise<boolean> {
    if (this.#mustRetireInterim && this.#interim === undefined) this.#launcher.retireInterim()
    this.#mustRetireInterim = false
    for (const process of this.#replaced) {
      if ((await process.connections().catch(() => 0)) > 0) continue
      process.disconnect()
      this.#replaced.delete(process)
    }
    // `connections` detects a process that hangs. A failure of either call disconnects the process.
    await Promise.allSettled(this.#active().flatMap((each) => [each.deleteUnusedServers(), each.connections()]))
    const busy = this.busyPorts.size
    for (const port of this.busyPorts) if (await isFree(port)) this.busyPorts.delete(port)
    const isLost = !this.isRunning || this.#interim?.isConnected === false
    return isLost || this.#isInterimOver() || this.busyPorts.size < busy
  }

  /** Lets the processes run on without essaimd. */
  disconnect(): void {
    this.#launcher.dropStandby()
    for (const process of this.#processes()) process.disconnect()
    this.#replaced.clear()
    this.#main = undefined
    this.#interim = undefined
  }

  /** Ends all processes, including those of an earlier essaimd. */
  remove(): void {
    this.disconnect()
    this.busyPorts.clear()
    this.#launcher.removeAll()
  }

  /** Returns the routes in force, each with the servers that fail its health check. */
  async routes(): Promise<readonly (Backend & { readonly unhealthy: readonly string[] })[]> {
    const routes = await Promise.all(
      this.#active()
        .filter((process) => process.isConnected)
        .map(async (process) => {
          const down = await process.unhealthy()
          return [...process.layout.backends.values()].map((each) => ({
            ...each,
            unhealthy: each.servers.filter((address) => down.has(`${each.backend}/${address}`)),
          }))
        }),
    )
    // Both processes may have the same route.
    return [...new Map(routes.flat().map((each) => [each.route.id, each])).values()]
  }

  /** Returns the load of the chosen routes. A route occurs once for each process. */
  async load(isChosen: (route: Route) => boolean): Promise<readonly RouteLoad[]> {
    return (await Promise.all(this.#processes().map((process) => process.load(isChosen).catch(() => [])))).flat()
  }

  /** Asks HAProxy which route a request would take. No task sees the request. */
  async match(probe: Probe): Promise<Route | undefined> {
    for (const { layout } of this.#active()) {
      const backend = await backendFor(probe, this.#launcher.path(socketFile(layout.role, `trace-${probe.scheme}`)))
      if (backend !== interimBackend(probe.scheme)) return layout.backends.get(backend)?.route
    }
    return undefined
  }

  #active(): readonly HaproxyProcess[] {
    return [this.#main, this.#interim].filter((process) => process !== undefined)
  }

  #processes(): readonly HaproxyProcess[] {
    return [...this.#replaced, ...this.#active()]
  }

  #isInterimOver(): boolean {
    const endMs = Math.min(this.#changedMs + INTERIM_PAUSE_MS, this.#divertedMs + INTERIM_LIMIT_MS)
    return this.#interim !== undefined && this.#components.clock.monotonicMs() >= endMs
  }

  /** Applies the state without a new main process. Returns false if one is needed. */
  async #change(state: ProxyState): Promise<boolean> {
    const main = this.#main
    if (main?.isConnected !== true || this.#isInterimOver()) return false
    const wanted = this.#wanted(state)
    const next = planChange(main.layout, wanted)
    if (next === undefined) return false
    if (next.diverted.size > 0) {
      if (!this.#isLarge) return false
      // The main process loads new certificates while the interim process starts.
      const results = await Promise.allSettled([
        main.change({ ...main.layout, certificates: next.certificates }),
        this.#changeInterim(wanted, next.diverted),
      ])
      for (const result of results) if (result.status === 'rejected') throw result.reason
    }
    return change(main, next)
  }

  async #changeInterim(wanted: Wanted, hosts: ReadonlySet<string>): Promise<void> {
    const interim = this.#interim
    const part = interimPart(wanted, hosts)
    const next = interim?.isConnected === true ? planChange(interim.layout, part) : undefined
    if (interim !== undefined && next?.diverted.size === 0 && (await change(interim, next))) return
    if (interim === undefined) this.#divertedMs = this.#components.clock.monotonicMs()
    this.#interim = await this.#start(interim, () => ({
      ...part,
      routes: part.routes.map((each) => this.#unlessRefused(each)),
    }))
    await this.#interim.connections()
  }

  /** Starts a process that replaces `previous`. Calls `wanted` for each attempt, because a failure changes its result. */
  async #start(previous: HaproxyProcess | undefined, wanted: () => Wanted): Promise<HaproxyProcess> {
    const { clock, logger, listener } = this.#components
    for (let attempt = 1; ; attempt += 1) {
      const layout = planStart(wanted())
      const launch = await this.#launcher.start(layout)
      if ('adminSocket' in launch) {
        // The launcher has sent SIGUSR1 to `previous`. A reply to any command shows that it has handled the signal, and
        // no longer uses its old routes.
        await previous?.connections().catch(() => undefined)
        if (previous !== undefined) this.#replaced.add(previous)
        logger.debug({ role: layout.role, routes: layout.backends.size }, 'a new HAProxy process runs')
        return new HaproxyProcess(launch.adminSocket, layout, clock, listener)
      }
      if (attempt === START_ATTEMPTS) throw unavailable('proxy-start', `HAProxy does not start: ${launch.error}`)
      for (const line of launch.refusedLines) this.#refused.add(line.replace(/^server \S+ \S+ /, ''))
      for (const port of launch.refusedPorts) this.busyPorts.add(port)
    }
  }

  #wanted({ listeners, routes, certificates, challenges }: ProxyState): Wanted {
    const { httpPort, httpsPort, trustedProxies } = listeners
    for (const port of this.busyPorts) if (port !== httpPort && port !== httpsPort) this.busyPorts.delete(port)
    const usable = (port: number): number => (this.busyPorts.has(port) ? 0 : port)
    const ports = { http: usable(httpPort), https: usable(httpsPort) }
    const files = certificates.map((certificate) => [this.#fileOf(certificate), certificate] as const)
    return {
      role: 'main',
      listeners: { ports, trustedProxies, hasIpv6: existsSync('/proc/net/if_inet6') },
      routes: routes.map(({ route, servers }) => this.#unlessRefused({ route, servers, profile: toProfile(route) })),
      certificates: new Map(files.filter(([file]) => file !== '')),
      challenges,
    }
  }

  /** Disables a route that has a refused line. The route answers 503, or matches nothing if its rule is the cause. */
  #unlessRefused(wanted: WantedRoute): WantedRoute {
    if (this.#refused.size === 0) return wanted
    const { route, profile } = wanted
    const lines = [
      profile.serverOptions,
      ...profile.lines,
      ...profile.sections.flatMap((section) => section.split('\n')),
    ]
    const conditions = conditionsOf(route)
      .flat()
      .flatMap(({ holds, isUndecided }) => [holds, isUndecided ?? holds])
    const isRuleBad = conditions.some((condition) => this.#refused.values().some((line) => line.endsWith(condition)))
    if (!isRuleBad && !lines.some((line) => this.#refused.has(line))) return wanted
    const problem = `HAProxy refuses ${isRuleBad ? 'the rule' : 'a middleware'}; check its regular expressions`
    const router = isRuleBad ? { ...route.router, schemes: [] } : route.router
    return { route: { ...route, router, problem, targets: [] }, profile: PLAIN_PROFILE, servers: [] }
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

/**
 * Applies a layout. Returns false if requests now wait in a backend that has lost its route. The process must then be
 * replaced, because only a replaced process passes its waiting requests to its successor.
 */
async function change(process: HaproxyProcess, next: Layout): Promise<boolean> {
  await process.change(next)
  return !(await process.hasStrandedRequests())
}

async function backendFor({ method, path, headers, client }: Probe, traceSocket: string): Promise<string> {
  const createConnection = () => {
    const socket = connect(traceSocket)
    socket.write(`PROXY ${isIPv6(client) ? 'TCP6' : 'TCP4'} ${client} ${client} 1 1\r\n`)
    return socket
  }
  const call = request({ method, path, headers, createConnection, signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })
  const [response] = (await once(call.on('error', () => undefined).end(), 'response')) as [IncomingMessage]
  call.destroy()
  return String(response.headers['essaim-backend'])
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy())
    server.on('error', () => resolve(false)).listen(port, () => server.close(() => resolve(true)))
  })
}
