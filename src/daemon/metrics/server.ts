/**
 * Serves Prometheus metrics at `/metrics` of `--metrics-addr`. Metrics that dockerd also has use dockerd's names, so
 * that its dashboards work. On a manager, `/metrics/cluster` has all nodes, services and routes.
 *
 * prom-client is loaded only if an address is set. Gauges read their values at each scrape, so no extra counting is
 * needed.
 */
import { createServer, type Server } from 'node:http'
import type { Socket } from 'node:net'
import type { Gauge, Histogram, Registry } from 'prom-client'
import { failedPrecondition, hasClass, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import type { Clock } from '../../shared/base/clock.ts'
import type { Startable } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { Strangers } from '../../shared/peer/strangers.ts'
import type { ManagerMetrics } from '../../../proto/gen/local.ts'
import { DOWNLOAD_HEADER } from '../../runtime/registry/index.ts'
import type { ProductVersion } from '../serve-api/info.ts'
import type { HostInfo } from '../serve-api/host-info.ts'
import { parseMetricsAddress } from '../config/network-configuration.ts'

type Prometheus = typeof import('./prometheus.ts')

/** Timeout for receiving a request. */
const REQUEST_TIMEOUT_MS = 10_000
/** Limit for open connections. The port has no authentication, so all are strangers'. Prometheus needs only one. */
const MAX_CONNECTIONS = 64

export interface MetricsComponents {
  readonly id: string
  readonly hostInfo: HostInfo
  readonly version: ProductVersion
  readonly clock: Clock
  readonly logger: Logger
  containers(): { readonly running: number; readonly paused: number; readonly stopped: number }
  /** See `Faults.counts`. */
  faults(): ReadonlyMap<string, number>
  probes(): { readonly run: number; readonly failed: number }
  events(): { readonly listeners: number; readonly published: number }
  swarm(): { readonly nodeId: string; readonly clusterId: string; readonly manager: boolean }
  /** Returns undefined on a node that is not a manager. */
  manager(): Promise<ManagerMetrics | undefined>
  /** Returns the text for `/metrics/cluster`. @throws unavailable on a worker, and without a leader */
  ofCluster(): Promise<string>
}

export interface MetricsOptions {
  /** `host:port`. '' disables metrics. */
  readonly address: string
}

const ACTIONS = ['changes', 'commit', 'create', 'delete', 'start'] as const
export type MeasuredAction = (typeof ACTIONS)[number]

export class MetricsServer implements Startable {
  readonly #components: MetricsComponents
  readonly #address: string
  #server: Server | undefined
  #actions: Histogram<'action'> | undefined

  constructor(components: MetricsComponents, options: MetricsOptions) {
    this.#components = components
    this.#address = options.address
  }

  /** Records a successful action on a container. */
  recordAction(action: MeasuredAction, seconds: number): void {
    this.#actions?.observe({ action }, seconds)
  }

  async start(): Promise<void> {
    if (this.#address === '' || this.#server !== undefined) return
    const prometheus = await import('./prometheus.ts')
    const registry = new prometheus.Registry()
    this.#actions = actionTimes(prometheus, registry)
    registerEngine(prometheus, registry, this.#components)
    registerSwarmNode(prometheus, registry, this.#components)
    registerManager(prometheus, registry, this.#components)
    prometheus.collectDefaultMetrics({ register: registry })
    this.#server = await this.#listen(registry)
    this.#components.logger.info({ address: this.#address }, 'metrics are served')
  }

  async stop(): Promise<void> {
    const server = this.#server
    this.#server = undefined
    if (server === undefined) return
    await new Promise<void>((resolve) => {
      server.close(() => resolve())
      server.closeAllConnections()
    })
  }

  #listen(registry: Registry): Promise<Server> {
    const { logger } = this.#components
    const pages = new Map([
      ['/metrics', shareWhileRunning(() => registry.metrics())],
      ['/metrics/cluster', shareWhileRunning(() => this.#components.ofCluster())],
    ])
    const strangers = new Strangers(this.#components, { name: 'metrics port', maxConnections: MAX_CONNECTIONS })
    const server = createServer((request, response) => {
      if (!strangers.takesRequest(request)) return
      response.setHeader('Connection', 'close')
      if (DOWNLOAD_HEADER in request.headers) {
        response.writeHead(403).end()
        return
      }
      const collect = pages.get(request.url?.split('?')[0] ?? '')
      if (request.method !== 'GET' || collect === undefined) {
        response.writeHead(404, { 'Content-Type': 'text/plain; charset=utf-8' }).end('404 page not found\n')
        return
      }
      collect().then(
        (text) => response.writeHead(200, { 'Content-Type': registry.contentType }).end(text),
        (error: unknown) => {
          const isUnavailable = hasClass(error, 'unavailable')
          if (isUnavailable) response.writeHead(503, { 'Content-Type': 'text/plain' }).end(`${error.message}\n`)
          else {
            logger.error({ error: messageOf(error) }, 'cannot collect metrics')
            response.writeHead(500).end()
          }
        },
      )
    })
    server.requestTimeout = REQUEST_TIMEOUT_MS
    server.on('connection', (socket: Socket) => strangers.add(socket)).once('close', () => strangers.close())
    const { host, port } = parseMetricsAddress(this.#address)
    return new Promise((resolve, reject) => {
      server.once('error', (error) => {
        const reason = systemErrorCode(error) === 'EADDRINUSE' ? 'the address is already in use' : error.message
        reject(failedPrecondition('listen', `cannot serve metrics on ${this.#address}: ${reason}`, { cause: error }))
      })
      server.listen({ host, port }, () => resolve(server))
    })
  }
}

/** Lets concurrent requests share one collection, so that many clients cost no more than one. */
function shareWhileRunning(collect: () => Promise<string>): () => Promise<string> {
  let running: Promise<string> | undefined
  return () => (running ??= collect().finally(() => (running = undefined)))
}

function actionTimes(prometheus: Prometheus, registry: Registry): Histogram<'action'> {
  const histogram = new prometheus.Histogram({
    name: 'engine_daemon_container_actions_seconds',
    help: 'The number of seconds it takes to process each container action',
    labelNames: ['action'] as const,
    registers: [registry],
  })
  for (const action of ACTIONS) histogram.zero({ action })
  return histogram
}

interface GaugeLine<L extends string> {
  readonly name: string
  readonly help: string
  readonly labels?: readonly L[]
  readonly read: (gauge: Gauge<L>) => void | Promise<void>
}

function gauge<L extends string>(
  prometheus: Prometheus,
  registry: Registry,
  { name, help, labels = [], read }: GaugeLine<L>,
): void {
  new prometheus.Gauge<L>({
    name,
    help,
    labelNames: [...labels],
    registers: [registry],
    async collect() {
      this.reset()
      // `reset` sets a gauge without labels to 0. Remove it, so that it is not shown if `read` sets no value.
      if (labels.length === 0) this.remove()
      await read(this)
    },
  })
}

/** Registers a counter whose value another part already counts. */
function counter(
  prometheus: Prometheus,
  registry: Registry,
  line: { readonly name: string; readonly help: string; readonly read: () => number },
): void {
  new prometheus.Counter({
    name: line.name,
    help: line.help,
    registers: [registry],
    collect() {
      this.reset()
      this.inc(line.read())
    },
  })
}

function registerEngine(prometheus: Prometheus, registry: Registry, parts: MetricsComponents): void {
  const { hostInfo, version } = parts
  gauge(prometheus, registry, {
    name: 'engine_daemon_engine_info',
    help: 'The information related to the engine and the OS it is running on',
    labels: ['architecture', 'commit', 'daemon_id', 'graphdriver', 'kernel', 'os', 'os_type', 'os_version', 'version'],
    read: (info) =>
      info.set(
        {
          architecture: hostInfo.architecture,
          commit: '',
          daemon_id: parts.id,
          graphdriver: 'overlay2',
          kernel: hostInfo.kernelRelease,
          os: hostInfo.operatingSystem,
          os_type: 'linux',
          os_version: hostInfo.osVersion,
          version: version.product,
        },
        1,
      ),
  })
  gauge(prometheus, registry, {
    name: 'engine_daemon_engine_cpus_cpus',
    help: 'The number of cpus that the host system of the engine has',
    read: (cpus) => cpus.set(hostInfo.cpus),
  })
  gauge(prometheus, registry, {
    name: 'engine_daemon_engine_memory_bytes',
    help: 'The number of bytes of memory that the host system of the engine has',
    read: (memory) => memory.set(hostInfo.memoryBytes),
  })
  gauge(prometheus, registry, {
    name: 'engine_daemon_container_states_containers',
    help: 'The count of containers in various states',
    labels: ['state'],
    read: (states) => {
      for (const [state, count] of Object.entries(parts.containers())) states.set({ state }, count)
    },
  })
  counter(prometheus, registry, {
    name: 'engine_daemon_health_checks_total',
    help: 'The total number of health checks',
    read: () => parts.probes().run,
  })
  counter(prometheus, registry, {
    name: 'engine_daemon_health_checks_failed_total',
    help: 'The total number of failed health checks',
    read: () => parts.probes().failed,
  })
  counter(prometheus, registry, {
    name: 'engine_daemon_events_total',
    help: 'The number of events logged',
    read: () => parts.events().published,
  })
  gauge(prometheus, registry, {
    name: 'engine_daemon_events_subscribers_total',
    help: 'The number of current subscribers to events',
    read: (subscribers) => subscribers.set(parts.events().listeners),
  })
}

function registerSwarmNode(prometheus: Prometheus, registry: Registry, parts: MetricsComponents): void {
  gauge(prometheus, registry, {
    name: 'swarm_node_info',
    help: 'Information related to the swarm',
    labels: ['swarm_id', 'node_id'],
    read: (line) => {
      const { nodeId, clusterId } = parts.swarm()
      if (nodeId !== '') line.set({ swarm_id: clusterId, node_id: nodeId }, 1)
    },
  })
  gauge(prometheus, registry, {
    name: 'swarm_node_manager',
    help: 'Whether this node is a manager or not',
    read: (line) => line.set(parts.swarm().manager ? 1 : 0),
  })
}

function registerFaults(
  prometheus: Prometheus,
  registry: Registry,
  parts: MetricsComponents,
  askManager: () => Promise<ManagerMetrics | undefined>,
): void {
  new prometheus.Counter({
    name: 'essaim_faults_total',
    help: 'How often work has failed because of a bug in Essaim',
    labelNames: ['process', 'part'],
    registers: [registry],
    async collect() {
      const ofManager = Object.entries((await askManager())?.faultsByPart ?? {})
      this.reset()
      for (const [part, count] of parts.faults()) this.inc({ process: 'essaimd', part }, count)
      for (const [part, count] of ofManager) this.inc({ process: 'manager', part }, count)
    },
  })
}

function registerManager(prometheus: Prometheus, registry: Registry, parts: MetricsComponents): void {
  // All gauges of one scrape share one response of the manager. The first gauge asks, and the others wait for it.
  let asked: Promise<ManagerMetrics | undefined> | undefined
  const once = (): Promise<ManagerMetrics | undefined> => {
    asked ??= parts.manager().finally(() => {
      asked = undefined
    })
    return asked
  }
  registerFaults(prometheus, registry, parts, once)
  const number = (name: string, help: string, read: (metrics: ManagerMetrics) => number): void => {
    gauge(prometheus, registry, {
      name,
      help,
      read: async (line) => {
        const metrics = await once()
        if (metrics !== undefined) line.set(read(metrics))
      },
    })
  }
  const byState = (
    name: string,
    help: string,
    read: (metrics: ManagerMetrics) => Readonly<Record<string, number>>,
  ): void => {
    gauge(prometheus, registry, {
      name,
      help,
      labels: ['state'],
      read: async (line) => {
        const metrics = await once()
        for (const [state, count] of Object.entries(metrics === undefined ? {} : read(metrics)))
          line.set({ state }, count)
      },
    })
  }
  number('swarm_manager_leader', 'Indicates if this manager node is a leader', ({ leader }) => (leader ? 1 : 0))
  byState('swarm_manager_nodes', 'The number of nodes', ({ nodesByState }) => nodesByState)
  byState(
    'swarm_manager_tasks_total',
    'The number of tasks in the cluster object store',
    ({ tasksByState }) => tasksByState,
  )
  for (const kind of ['services', 'networks', 'secrets', 'configs'] as const) {
    number(
      `swarm_manager_${kind}_total`,
      `The number of ${kind} in the cluster object store`,
      (metrics) => metrics[kind],
    )
  }
  number('swarm_raft_term', 'The term of the Raft group', ({ raftTerm }) => raftTerm)
  number('swarm_raft_members', 'The members of the Raft group', ({ raftMembers }) => raftMembers)
  number('swarm_raft_commit_index', 'The last entry that is committed', ({ raftCommitIndex }) => raftCommitIndex)
  number(
    'swarm_raft_applied_index',
    'The last entry that the store of this manager holds',
    ({ raftAppliedIndex }) => raftAppliedIndex,
  )
  number(
    'swarm_raft_snapshot_index',
    'The last entry that the newest snapshot holds',
    ({ raftSnapshotIndex }) => raftSnapshotIndex,
  )
  number(
    'swarm_manager_process_resident_memory_bytes',
    'Resident memory of the manager process',
    ({ residentBytes }) => residentBytes,
  )
  number('swarm_manager_process_cpu_seconds', 'CPU time of the manager process', ({ cpuSeconds }) => cpuSeconds)
}
