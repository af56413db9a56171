/**
 * The HTTP ingress of a node. Requests pass through HAProxy, never through Node.js.
 *
 *     labels ──routes/──► routes ──haproxy/──► HAProxy ──► tasks, over the ingress network
 *
 * The agent assigns the cluster's services, tasks and certificates, and the engine has the node's own containers. One
 * loop makes HAProxy match both. HAProxy keeps serving while essaimd is down. A new essaimd leaves it alone until the
 * first assignment, because private keys are never stored on a node's disk.
 */
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import type { Server } from 'node:http'
import { join } from 'node:path'
import type { VisitedPage } from '../../proto/gen/control.ts'
import type { Strain } from '../../proto/gen/status.ts'
import type { ServiceTraffic, TaskResponses } from '../../proto/gen/usage.ts'
import { PROXY_NOT_STARTED } from '../shared/api-types/errors.ts'
import type { Clock } from '../shared/base/clock.ts'
import { readDate } from '../shared/base/dates.ts'
import { failedPrecondition, unavailable, unlessMalformed } from '../shared/base/errors.ts'
import { isBug, type Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import { pathExists } from '../shared/base/read-state.ts'
import { ReconcileLoop } from '../shared/base/reconcile-loop.ts'
import type { ContainerEngine } from '../engine/contract.ts'
import type { NodeHttpReport, TraceStep } from '../shared/api-types/http.ts'
import { AccessLog } from './access-log.ts'
import { mayHaveRoutes, readContainers, type RoutedContainer } from './containers.ts'
import type { AssignedProxy, HttpAssignment, HttpEndpoint } from './contract.ts'
import { ServerProbes } from './probes.ts'
import { Departure } from './departure.ts'
import { ErrorLogFilter, isFailedOrSlow, toStackLogName } from './error-log.ts'
import { Haproxy, type LoggedRequest, type MemoryDirectories, type Servers } from './haproxy/index.ts'
import { RouteMeter, ServiceMeter } from './meters.ts'
import { OutsideHosts } from './outside-hosts.ts'
import {
  certificateRequests,
  describeLoss,
  originsOfServices,
  settingsOf,
  trustedBy,
  warningsOf,
} from '../shared/http-routes/index.ts'
import type { Labels, Route, RouteOrigin } from '../shared/http-routes/index.ts'
import { RoutePlanner, toFaultObject } from './route-planner.ts'
import { toServers } from './servers.ts'
import { TaskMeter } from './task-meter.ts'
import { trace, type TraceRequest } from './trace.ts'
import { WebhookServer, type WebhookComponents } from './webhooks.ts'
import { PlannedGaps } from './gaps.ts'
import { RunningRequests } from './running-requests.ts'

export { DEPARTURE_LIMIT_MS } from './departure.ts'
export { toStackLogName } from './error-log.ts'
export { percentile } from './meters.ts'

export interface HttpProxyComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly engine: Pick<ContainerEngine, 'list' | 'events'>
  readonly memory: MemoryDirectories
  /** The node's memory, which sets the proxy's limits. */
  readonly memoryBytes: number
  imageLabels(imageId: string): Labels
  isOverlay(networkId: string): boolean
  /** Called when `containerDomains` has changed. */
  domainsChanged(): void
  readonly triggerWebhook: WebhookComponents['triggerWebhook']
}

const directoryOf = (execRoot: string): string => join(execRoot, 'http')

/** Pause between checks of HAProxy and the containers when no change is reported. */
const CHECK_PERIOD_MS = 3_000
const LOG_CLEANING_PERIOD_MS = 3_600_000

export class HttpProxy implements AssignedProxy {
  readonly accessLog: AccessLog
  readonly departure: Departure
  readonly #components: HttpProxyComponents
  readonly #haproxy: Haproxy
  readonly #webhooks: WebhookServer
  readonly #outsideHosts: OutsideHosts
  readonly #loop: ReconcileLoop
  readonly #logCleaning: ReconcileLoop
  readonly #routeMeter = new RouteMeter()
  readonly #serviceMeter = new ServiceMeter()
  readonly #taskMeter = new TaskMeter()
  readonly #planner: RoutePlanner
  readonly #gaps = new PlannedGaps()
  readonly #runningRequests: RunningRequests
  readonly #errorLogFilter: ErrorLogFilter
  readonly #probes: ServerProbes
  readonly #unsubscribe: () => void
  #assignment: HttpAssignment | undefined
  /** The services of the last assignment that was applied to HAProxy. */
  #servicesInForce: HttpAssignment['services'] = []
  #containers: ReadonlyMap<string, RoutedContainer> = new Map()
  /** Changes when a container gets or loses a route or an address. */
  #containersKey = ''
  /** Whether HAProxy may differ from the assignment and the containers. */
  #isStale = false
  /** Resolves after the next round. */
  #applied: PromiseWithResolvers<void> | undefined
  #checkDueMs = 0
  #dashboard: Server | undefined
  #onWaiting: (() => void) | undefined
  #onRequest: ((route: Route, request: LoggedRequest) => void) | undefined

  constructor(components: HttpProxyComponents, { dataRoot, execRoot }: { dataRoot: string; execRoot: string }) {
    const { clock, logger, engine, memory, memoryBytes } = components
    this.#components = components
    this.accessLog = new AccessLog(join(dataRoot, 'access-logs'), logger)
    this.#errorLogFilter = new ErrorLogFilter(components)
    this.#probes = new ServerProbes(clock)
    const listener = {
      request: (route: Route, request: LoggedRequest) => this.#record(route, request),
      waiting: () => this.#onWaiting?.(),
      healthChecked: () => this.departure.recordHealthCheck(),
      // After a failure, the loop's backoff decides when to try again.
      lost: () => {
        if (this.#loop.failure === '') this.#checkNow()
      },
    }
    this.#haproxy = new Haproxy({ clock, logger, memory, memoryBytes, listener }, directoryOf(execRoot))
    this.#runningRequests = new RunningRequests(clock, this.#haproxy)
    this.departure = this.#createDeparture()
    this.#webhooks = new WebhookServer(components)
    this.#outsideHosts = new OutsideHosts(components, () => this.#applySoon())
    this.#planner = new RoutePlanner(components, () => this.#applySoon())
    this.#loop = new ReconcileLoop(components, {
      part: 'configuration of the HTTP proxy',
      failed: 'the HTTP proxy does not have its routes',
      periodMs: CHECK_PERIOD_MS,
      round: () => this.#round(),
    })
    this.#logCleaning = new ReconcileLoop(components, {
      part: 'deletion of access logs',
      failed: 'old access logs cannot be deleted',
      periodMs: LOG_CLEANING_PERIOD_MS,
      round: () => this.accessLog.deleteOld(readDate(clock)),
    })
    this.#unsubscribe = engine.events(({ Actor }) => {
      if (mayHaveRoutes(Actor.Attributes) || this.#containers.has(Actor.ID)) this.#checkNow()
    })
  }

  assign(assignment: HttpAssignment | undefined): Promise<void> {
    if (this.#assignment === undefined && assignment !== undefined) this.#logCleaning.kick()
    this.#assignment = assignment
    const { clock, faults } = this.#components
    // Without the gaps, requests are not held during an update. That must not keep the routes from changing.
    if (assignment !== undefined)
      void faults.attempt({ part: 'search for planned gaps' }, () => this.#gaps.follow(assignment, clock.wallMs()))
    this.#isStale = true
    const { promise } = (this.#applied ??= Promise.withResolvers())
    this.#loop.kick()
    return promise
  }

  async untilRequestsFinish(): Promise<void> {
    await this.#runningRequests.untilFinished(this.#servicesInForce)
  }

  /** Stops following changes. HAProxy keeps running, unless the machine shuts down. */
  async stop({ withMachine }: { readonly withMachine: boolean }): Promise<void> {
    this.#unsubscribe()
    this.#outsideHosts.stop()
    await Promise.all([this.#loop.stop(), this.#logCleaning.stop()])
    this.#planner.clear()
    this.#applied?.resolve()
    this.#closeServers()
    if (withMachine) await this.#haproxy.remove()
    else this.#haproxy.disconnect()
  }

  /** Returns the names for which this node's own containers need certificates. */
  containerDomains(): readonly string[] {
    const sources = this.#planner.read(this.#containerOrigins())
    const names = sources.flatMap(({ declarations }) => certificateRequests(declarations).flat())
    return [...new Set(names)].sort()
  }

  /** Returns the traffic of the autoscaled services that have any. */
  async sample(): Promise<readonly ServiceTraffic[]> {
    const ids = new Set(this.#assignment?.services.filter(({ autoscaled }) => autoscaled).map(({ id }) => id))
    const loads = await this.#haproxy.load(({ targets }) => targets.some(({ id }) => ids.has(id)))
    return this.#serviceMeter.traffic(loads, this.#components.clock.monotonicMs())
  }

  /** Returns how the tasks of recently changed services have responded. Call it once a second. */
  async responses(): Promise<readonly TaskResponses[]> {
    await this.#readCounters()
    return this.#taskMeter.responses(this.#components.clock.monotonicMs())
  }

  async #readCounters(): Promise<void> {
    const isReported = ({ targets }: Route): boolean => targets.some(({ id }) => this.#taskMeter.isReported(id))
    const counters = await this.#haproxy.counters(isReported, { withoutUploads: true })
    this.#taskMeter.recordCounters(counters, this.#components.clock.monotonicMs())
  }

  /** Sets the server for the dashboard's requests. The proxy opens and closes its socket. */
  serveDashboard(server: Server | undefined): void {
    if (server === this.#dashboard) return
    this.#dashboard?.close().closeAllConnections()
    this.#dashboard = server
    // Without an assignment, a round would stop the HAProxy of an earlier essaimd.
    if (this.#assignment !== undefined) this.#applySoon()
  }

  /** Sets the function to call when a request starts to wait for a task. */
  onWaiting(listener: () => void): void {
    this.#onWaiting = listener
  }

  /** Sets the function to call for each request that HAProxy logs. */
  onRequest(listener: (route: Route, request: LoggedRequest) => void): void {
    this.#onRequest = listener
  }

  async report(): Promise<NodeHttpReport> {
    const nowMs = this.#components.clock.monotonicMs()
    const served = (await this.#haproxy.routes()).filter(({ route }) => route.router.terms.length > 0)
    const broken = served.map(({ route }) => route).filter(({ problem, router }) => problem !== '' || router.lostHosts)
    return {
      Problem: this.#problem(),
      Warnings: [
        ...this.#planner
          .read(this.#origins())
          .flatMap((source) => warningsOf(source, broken).map((text) => `${source.name}: ${text}`)),
        ...this.#outsideHosts.warnings(),
        ...[this.#haproxy.updateFailure].filter((text) => text !== ''),
      ],
      Routes: served.map(({ route: { id, router, source, targets, problem }, servers, unhealthy }) => ({
        ID: id,
        Rule: router.rule,
        Schemes: router.schemes,
        Domains: router.certificates.flat(),
        Service: (targets.length > 0 ? targets : [source]).map(({ name }) => name).join(', '),
        Stack: source.stack,
        Problem: problem,
        Loss: describeLoss(router),
        Tasks: servers.length,
        HealthyTasks: servers.length - unhealthy.length,
        ...this.#routeMeter.figures(id, nowMs),
      })),
    }
  }

  /** Connects to the servers of all routes. Returns by route id how many refuse, are silent or fail their check. */
  async countFailingServers(): Promise<ReadonlyMap<string, number>> {
    const servers = (await this.#haproxy.routes()).flatMap(({ route, servers: all, onOverlays, unhealthy }) =>
      all.map((server) => ({
        server,
        isOnOverlay: onOverlays?.has(server) === true,
        routeId: route.id,
        isUnhealthy: unhealthy.includes(server),
      })),
    )
    const unreachable = new Set(await this.#probes.listUnreachable(servers))
    const failing = servers.filter((server) => server.isUnhealthy || unreachable.has(server))
    return new Map([...Map.groupBy(failing, ({ routeId }) => routeId)].map(([id, { length }]) => [id, length]))
  }

  /** Returns the limits that have recently refused or delayed an address. */
  async listStrains(): Promise<readonly Partial<Strain>[]> {
    const reached = await this.#haproxy.reachedLimits()
    return reached.map(({ name, address, allowed }) => ({ kind: `proxy-${name}`, culprit: address, amount: allowed }))
  }

  /** @throws failed-precondition `http-disabled`; unavailable `proxy-lost` */
  trace({ explainTasks, ...request }: TraceRequest): Promise<readonly TraceStep[]> {
    const assignment = this.#assignment
    if (assignment === undefined)
      throw failedPrecondition('http-disabled', 'the HTTP ingress is off on this node: run "essaim http enable"')
    if (!this.#haproxy.isRunning) throw unavailable('proxy-lost', this.#problem())
    const endpointsOf = (route: Route): readonly HttpEndpoint[] => this.#endpointsOf(route)
    return trace({ haproxy: this.#haproxy, assignment, endpointsOf, explainTasks }, request)
  }

  /** Returns the pages to which the stack's tasks have responded in time. */
  async visitPages(stack: string, urls: readonly string[], stopped: AbortSignal): Promise<readonly VisitedPage[]> {
    const { visitPages } = await import('./pages.ts')
    const hasTasks = (route: Route): boolean => this.#endpointsOf(route).some(({ taskId }) => taskId !== undefined)
    return await visitPages({ haproxy: this.#haproxy, stack, hasTasks, signal: stopped }, urls)
  }

  #createDeparture(): Departure {
    const { clock, logger } = this.#components
    return new Departure({
      clock,
      logger,
      replaceProxy: () => {
        this.#haproxy.retireProcess()
        return this.assign(this.#assignment)
      },
      hasEarlierConnections: () => this.#haproxy.hasEarlierConnections(),
    })
  }

  #problem(): string {
    const busy = [...this.#haproxy.busyPorts].join(' and ')
    if (this.#loop.failure !== '') return this.#loop.failure
    if (!this.#haproxy.isRunning) return PROXY_NOT_STARTED
    return busy && `another program or a container uses port ${busy}`
  }

  #applySoon(): void {
    this.#isStale = true
    this.#loop.kick()
  }

  #checkNow(): void {
    this.#checkDueMs = 0
    if (this.#assignment !== undefined) this.#loop.kick()
  }

  async #round(): Promise<void> {
    const applied = this.#applied
    this.#applied = undefined
    try {
      await this.#maybeCheck()
      if (this.#isStale) await this.#apply()
      await this.#haproxy.followUpdates()
    } catch (error) {
      this.#isStale = true
      // The routes stay as they are, but their old addresses may soon belong to other stacks.
      if (isBug(error)) await this.#haproxy.replaceServers(({ route }) => this.#findServers(route))
      throw error
    } finally {
      applied?.resolve()
    }
  }

  async #apply(): Promise<void> {
    this.#isStale = false
    if (this.#assignment === undefined) {
      this.#outsideHosts.follow([])
      this.#planner.clear()
      this.#closeServers()
      await this.#haproxy.remove()
      return
    }
    const assignment = this.#assignment
    const { clock, faults } = this.#components
    void faults.attempt({ part: 'metering of tasks' }, () => this.#taskMeter.follow(assignment, clock.monotonicMs()))
    if (this.#taskMeter.needsCounters) void this.#readCounters()
    const routes = this.#planner.plan(this.#origins(), this.#assignment.listeners.dashboardDomain, (planned, pass) => {
      this.#outsideHosts.follow(planned.flatMap(({ route }) => route.balancer?.servers.map(({ host }) => host) ?? []))
      return planned.map(({ route, profile }) => {
        const follow = () => ({ ...this.#toServers(route), gapDeadlineMs: this.#gaps.deadlineMs(route) })
        return { route, profile, ...(pass.attempt(toFaultObject(route.source), follow) ?? this.#keepServers(route)) }
      })
    })
    const { services } = this.#assignment
    const settings = settingsOf(services)
    const importedProxies = { http: trustedBy(settings, 'http'), https: trustedBy(settings, 'https') }
    await this.#haproxy.apply({ ...this.#assignment, importedProxies, routes, isLeaving: this.departure.hasBegun })
    this.#servicesInForce = services
    await listen(this.#webhooks.server, this.#haproxy.webhookSocket)
    if (this.#dashboard !== undefined) await listen(this.#dashboard, this.#haproxy.dashboardSocket)
  }

  #closeServers(): void {
    for (const server of [this.#webhooks.server, this.#dashboard]) server?.close().closeAllConnections()
  }

  async #maybeCheck(): Promise<void> {
    const nowMs = this.#components.clock.monotonicMs()
    if (this.#assignment === undefined || nowMs < this.#checkDueMs) return
    this.#checkDueMs = nowMs + CHECK_PERIOD_MS / 2
    if (await this.#haproxy.tidy()) this.#isStale = true
    const containers = await readContainers(this.#components)
    const key = containers.map(({ id, name, endpoints }) => [id, name, endpoints[0]?.address]).join()
    if (key === this.#containersKey) return
    const domains = this.containerDomains().join()
    this.#containers = new Map(containers.map((container) => [container.id, container]))
    this.#containersKey = key
    this.#isStale = true
    if (this.containerDomains().join() !== domains) this.#components.domainsChanged()
  }

  #origins(): readonly RouteOrigin[] {
    return [...originsOfServices(this.#assignment?.services ?? []), ...this.#containerOrigins()]
  }

  #containerOrigins(): readonly RouteOrigin[] {
    const settings = settingsOf(this.#assignment?.services ?? [])
    return [...this.#containers.values()].map((container) => container.originWith(settings))
  }

  #toServers(route: Route): ReturnType<typeof toServers> {
    return toServers(this.#endpointsOf(route), route.balancer?.port ?? 0)
  }

  #findServers(route: Route): Servers {
    return unlessMalformed(() => this.#toServers(route)) ?? this.#keepServers(route)
  }

  /** Returns those of the route's current servers that still belong to it. */
  #keepServers({ id, targets, balancer }: Route): Servers {
    const { servers = [], onOverlays = new Set<string>() } = this.#haproxy.serversOf(id) ?? {}
    if (balancer !== undefined && balancer.servers.length > 0) return { servers, onOverlays }
    const addresses = new Set(this.#endpointsOfTargets(targets).map(({ address }) => address))
    return { servers: servers.filter((server) => addresses.has(server.replace(/:\d+$/, ''))), onOverlays }
  }

  #endpointsOf({ targets, balancer }: Route): readonly HttpEndpoint[] {
    if (balancer !== undefined && balancer.servers.length > 0) {
      return balancer.servers.flatMap(({ host, port }) =>
        this.#outsideHosts.addressesOf(host).map((address) => ({ name: host, address, port })),
      )
    }
    return this.#endpointsOfTargets(targets)
  }

  #endpointsOfTargets(targets: Route['targets']): readonly HttpEndpoint[] {
    return targets.flatMap(({ id }) => this.#assignment?.endpoints.get(id) ?? this.#containers.get(id)?.endpoints ?? [])
  }

  #record(route: Route, request: LoggedRequest): void {
    this.#onRequest?.(route, request)
    const { clock } = this.#components
    this.#routeMeter.record(route.id, request, clock.monotonicMs())
    // A planned pause says nothing about the tasks.
    this.#taskMeter.record({ ...request, durationMs: request.durationMs - request.heldMs }, clock.monotonicMs())
    if (route.router.accessLog ?? isFailedOrSlow(request)) this.#log(route, request)
  }

  #log({ router, source }: Route, request: LoggedRequest): void {
    const { client, method, url, status, bytes, durationMs, server } = request
    const entry = {
      Time: new Date(this.#components.clock.wallMs()).toISOString(),
      Client: client,
      Method: method,
      URL: url,
      Status: status,
      Bytes: bytes,
      DurationMs: durationMs,
      Router: router.name,
      Task: server,
    }
    const masked = isFailedOrSlow(request) ? this.#errorLogFilter.admit(source.name, entry) : undefined
    const own = router.accessLog ? entry : masked
    if (own !== undefined) this.accessLog.append(source.name, own)
    // A container of the node may belong to a Compose project with the name of a deployer's stack.
    if (masked !== undefined && source.kind === 'service' && source.stack !== '')
      this.accessLog.append(toStackLogName(source.stack), masked)
  }
}

/** Does nothing if the server is already listening. Only root and HAProxy can reach the socket's directory. */
async function listen(server: Server, path: string): Promise<void> {
  if (server.listening && pathExists(path)) return
  server.close().closeAllConnections()
  rmSync(path, { force: true })
  await once(server.listen({ path, writableAll: true }), 'listening')
}
