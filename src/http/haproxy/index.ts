/**
 * Keeps HAProxy in a wanted state. This folder is the only one that knows HAProxy.
 *
 * `apply` changes the running process if it can (layout.ts), and otherwise replaces it (launcher.ts). Neither loses a
 * request. One bad route, one bad certificate or one busy port does not affect the others. Calls of `apply`, `tidy` and
 * `remove` must not overlap.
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
import { WEBHOOK_SOCKET } from './frontends.ts'
import { Launcher, type MemoryFolders } from './launcher.ts'
import { listEntry, pemOf, planChange, planStart, type Backend, type Wanted, type WantedRoute } from './layout.ts'
import { conditionsOf } from './matching.ts'
import { HaproxyProcess, type ProcessListener, type RouteLoad } from './process.ts'
import { PLAIN_PROFILE, profileOf } from './profile.ts'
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

/** A request whose route is wanted. */
export interface Probe {
  readonly scheme: Scheme
  readonly method: string
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly client: string
}

/** HAProxy may report refused lines, refused ports and a silent predecessor one after another. */
const START_ATTEMPTS = 5
/** When more lines were refused, they are forgotten and found again. */
const REFUSED_LIMIT = 10_000
const PROBE_TIMEOUT_MS = 5_000

export class Haproxy {
  /** Ports on which another program listens. */
  readonly busyPorts = new Set<number>()
  readonly #components: HaproxyComponents
  readonly #launcher: Launcher
  #current: HaproxyProcess | undefined
  /** Earlier processes that still have connections. */
  readonly #replaced = new Set<HaproxyProcess>()
  /** Lines of the configuration that HAProxy has refused. Only it can tell whether a regular expression is valid. */
  readonly #refused = new Set<string>()
  /** The file of each certificate. '' if OpenSSL refuses it. */
  readonly #files = new WeakMap<HttpCertificate, string>()

  constructor(components: HaproxyComponents, folder: string) {
    this.#components = components
    this.#launcher = new Launcher(folder, components.memory)
  }

  /** The socket to which HAProxy passes webhooks. Its folder exists after `apply`. */
  get webhookSocket(): string {
    return this.#launcher.path(WEBHOOK_SOCKET)
  }

  get isRunning(): boolean {
    return this.#current?.isConnected ?? false
  }

  /** @throws failed-precondition `haproxy-missing`; unavailable `proxy-start` */
  async apply(state: ProxyState): Promise<void> {
    const current = this.#current
    const next = current?.isConnected === true ? planChange(current.layout, this.#wanted(state)) : undefined
    if (current === undefined || next === undefined) return this.#start(state)
    await current.change(next).catch(async (error: unknown) => {
      this.#components.logger.warn({ error: messageOf(error) }, 'HAProxy cannot be changed, so it is replaced')
      await this.#start(state)
    })
  }

  /** Frees what is no longer used. Returns true if `apply` is due: the process is lost, or a busy port is free now. */
  async tidy(): Promise<boolean> {
    for (const process of this.#replaced) {
      if ((await process.connections().catch(() => 0)) > 0) continue
      process.disconnect()
      this.#replaced.delete(process)
    }
    // The second question notices a process that hangs. Either failure disconnects it.
    await Promise.allSettled([this.#current?.deleteUnusedServers(), this.#current?.connections()])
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

  /** Ends all processes, including those of an earlier essaimd. */
  remove(): void {
    this.disconnect()
    this.busyPorts.clear()
    this.#launcher.removeAll()
  }

  /** Returns the routes in force, each with the servers that fail its health check. */
  async routes(): Promise<readonly (Backend & { readonly unhealthy: readonly string[] })[]> {
    const current = this.#current
    if (current?.isConnected !== true) return []
    const down = await current.unhealthy()
    return [...current.layout.backends.values()].map((each) => ({
      ...each,
      unhealthy: each.servers.filter((address) => down.has(`${each.backend}/${address}`)),
    }))
  }

  /** Returns the load of the chosen routes. A route occurs once for each process. */
  async load(isChosen: (route: Route) => boolean): Promise<readonly RouteLoad[]> {
    return (await Promise.all(this.#processes().map((process) => process.load(isChosen).catch(() => [])))).flat()
  }

  /** Asks HAProxy which route a request would take. No task sees the request. */
  async match({ scheme, method, path, headers, client }: Probe): Promise<Route | undefined> {
    const createConnection = () => {
      const socket = connect(this.#launcher.path(`trace-${scheme}.sock`))
      socket.write(`PROXY ${isIPv6(client) ? 'TCP6' : 'TCP4'} ${client} ${client} 1 1\r\n`)
      return socket
    }
    const call = request({ method, path, headers, createConnection, signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })
    const [response] = (await once(call.on('error', () => undefined).end(), 'response')) as [IncomingMessage]
    call.destroy()
    return this.#current?.layout.backends.get(String(response.headers['essaim-backend']))?.route
  }

  #processes(): readonly HaproxyProcess[] {
    return [...this.#replaced, ...(this.#current === undefined ? [] : [this.#current])]
  }

  async #start(state: ProxyState): Promise<void> {
    const { clock, logger, listener } = this.#components
    if (this.#refused.size > REFUSED_LIMIT) this.#refused.clear()
    for (let attempt = 1; ; attempt += 1) {
      const layout = planStart(this.#wanted(state))
      const launch = await this.#launcher.start(layout)
      if ('adminSocket' in launch) {
        // A replaced process confirms with its reply that it has handled the signal, and uses no stale route any more.
        await this.#current?.connections().catch(() => undefined)
        if (this.#current !== undefined) this.#replaced.add(this.#current)
        this.#current = new HaproxyProcess(launch.adminSocket, layout, clock, listener)
        await this.#current.connections()
        logger.debug({ routes: layout.backends.size }, 'a new HAProxy process runs')
        return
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
      listeners: { ports, trustedProxies, hasIpv6: existsSync('/proc/net/if_inet6') },
      routes: routes.map(({ route, servers }) => this.#unlessRefused({ route, servers, profile: profileOf(route) })),
      certificates: new Map(files.filter(([file]) => file !== '')),
      challenges,
    }
  }

  /** Turns a route with a refused line into one that answers 503, or that matches nothing if its rule is the cause. */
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
      file = `../${fingerprint(listEntry(pemOf(certificate), certificate))}.pem`
    } catch (error) {
      this.#components.logger.warn({ id: certificate.id, error: messageOf(error) }, 'a certificate cannot be used')
      file = ''
    }
    this.#files.set(certificate, file)
    return file
  }
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy())
    server.on('error', () => resolve(false)).listen(port, () => server.close(() => resolve(true)))
  })
}
