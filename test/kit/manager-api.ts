/** The Engine API of one manager, with its loops and an in-memory store. No containers run. */
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type Server } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ControlService } from '../../proto/gen/control.ts'
import { createControlClient } from '../../src/api/control-client.ts'
import { clusterNetworks } from '../../src/api/convert/networks.ts'
import { configRoutes } from '../../src/api/routes/configs.ts'
import { networkRoutes } from '../../src/api/routes/networks.ts'
import { nodeRoutes } from '../../src/api/routes/nodes.ts'
import { releaseRoutes } from '../../src/api/routes/stacks/releases.ts'
import { secretRoutes } from '../../src/api/routes/secrets.ts'
import { stackVariableRoutes } from '../../src/api/routes/stacks/stack-variables.ts'
import { pinImages, type ImageLookup } from '../../src/api/routes/image-pinning.ts'
import { serviceRoutes } from '../../src/api/routes/services.ts'
import { taskRoutes } from '../../src/api/routes/tasks.ts'
import type { ApiRoute } from '../../src/api/route.ts'
import { createApiServer } from '../../src/api/server.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { stopHandlers } from '../../src/manager/stacks/stops/index.ts'
import { IpamQueries } from '../../src/manager/allocator/index.ts'
import { createBuildHandlers } from '../../src/manager/stacks/images/index.ts'
import { TagQueries } from '../../src/manager/automation/index.ts'
import { PageQueries } from '../../src/manager/rpc/page-queries.ts'
import { PortQueries } from '../../src/manager/rpc/port-queries.ts'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { createClusterHandlers, createNodeHandlers } from '../../src/manager/membership/index.ts'
import { createMaintenanceHandlers } from '../../src/manager/machines/index.ts'
import { UsageTable } from '../../src/manager/dispatcher/usage.ts'
import { HistoryRecorder } from '../../src/manager/history/index.ts'
import { createReplicationHandlers, ReplicationLoop } from '../../src/manager/replication/index.ts'
import { gitHandlers } from '../../src/manager/stacks/git/index.ts'
import { releaseHandlers } from '../../src/manager/stacks/releases/index.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { createStatusHandlers } from '../../src/manager/control/index.ts'
import { LeaderProxy, LocalServer, fromServiceError, mount, openLocalChannel } from '../../src/manager/rpc/index.ts'
import { makeNode } from '../unit/manager/scheduler/builders.ts'
import { startCluster, type TestCluster } from '../unit/manager/control/cluster.ts'
import { runHandlers } from '../../src/manager/stacks/runs/index.ts'
import { unavailable } from '../../src/shared/base/errors.ts'
import { tagHandlers } from '../../src/manager/stacks/tags/index.ts'
import type { RaftNode } from '../../src/manager/raft/contract.ts'
import type { NetworkPlane } from '../../src/overlay/contract.ts'
import { createFaults } from './basics.ts'

const refuseCall = (): Promise<never> => Promise.reject(unavailable('no-node', 'there are no nodes'))

/** The digest of all images whose names begin with `known`. Other images do not exist. */
export const DIGEST = `sha256:${'a'.repeat(64)}`

export class ManagerApi implements AsyncDisposable {
  readonly directory: string
  readonly cluster: TestCluster
  /** Set to false to simulate a demotion. */
  isManager = true
  readonly #local: LocalServer
  readonly #channel: ReturnType<typeof openLocalChannel>
  readonly #http: Server

  private constructor(directory: string, cluster: TestCluster, local: LocalServer) {
    this.directory = directory
    this.cluster = cluster
    this.#local = local
    this.#channel = openLocalChannel(join(directory, 'manager.sock'))
    const api = createApiServer(
      { routes: this.#routes(), logger: silentLogger, faults: createFaults() },
      { version: 'test' },
    )
    this.#http = createServer()
    api.serve(this.#http)
  }

  static async start(): Promise<ManagerApi> {
    const directory = await mkdtemp(join(tmpdir(), 'essaim-api-'))
    const cluster = await startCluster()
    await cluster.addNode(makeNode('node1'))
    const local = new LocalServer(
      { logger: silentLogger, faults: createFaults() },
      { socketPath: join(directory, 'manager.sock') },
    )
    const leadership = { leader: () => ({ here: true }) as const, onChange: () => () => undefined }
    const managers = { call: () => Promise.reject(new Error('there is one manager')), close: () => undefined }
    const { store } = cluster
    // Nothing here changes the managers.
    const raft = { status: () => ({ members: [] }) } as unknown as RaftNode
    const parts = { store, raft, clock: systemClock(), random: systemRandom, logger: silentLogger, recoveredAtMs: 0 }
    const usage = { reports: () => new Map(), samples: () => new Map() }
    const handlers = {
      ...createReplicationHandlers({ ...parts, loop: new ReplicationLoop({ ...parts, issueTicket: () => '' }) }),
      ...cluster.control,
      ...createStatusHandlers({ ...parts, faults: new Faults(parts) }),
      ...createMaintenanceHandlers(parts),
      ...releaseHandlers({ ...parts, usage, logs: { logs: () => Promise.resolve() } }),
      ...gitHandlers(parts),
      ...runHandlers({ ...parts, usage }),
      ...stopHandlers(parts),
      ...tagHandlers(parts),
      ...createBuildHandlers({ store, nodeId: '', issueTicket: () => '' }),
      ...createClusterHandlers({ store, clock: systemClock(), random: systemRandom }),
      ...createNodeHandlers({ store, clock: systemClock(), raft }),
      ...new IpamQueries(systemClock()).handlers,
      ...new PageQueries(systemClock()).handlers,
      ...new PortQueries(systemClock()).handlers,
      watchHappenings: new HistoryRecorder({ ...parts, usage: new UsageTable(parts.clock) }, '').watch,
    }
    local.add(
      [mount(ControlService, { ...handlers, ...new TagQueries(systemClock()).handlers })],
      new LeaderProxy({ leadership, managers, clock: systemClock() }),
    )
    await local.start()
    const api = new ManagerApi(directory, cluster, local)
    await new Promise<void>((resolve) => api.#http.listen(api.socket, resolve))
    return api
  }

  /** Puts the feature level of this build in force, as a leader does. */
  async raiseFeatureLevel(): Promise<void> {
    await this.cluster.store.update((view) =>
      view.update('cluster', { ...view.cluster()!, featureLevel: FEATURE_LEVEL }),
    )
  }

  get socket(): string {
    return join(this.directory, 'docker.sock')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await new Promise((resolve) => this.#http.close(resolve))
    this.#channel.close()
    await this.#local.stop()
    await this.cluster.stop()
    await rm(this.directory, { recursive: true, force: true })
  }

  #routes(): readonly ApiRoute[] {
    const control = createControlClient({
      channel: () => (this.isManager ? this.#channel : undefined),
      errorOf: fromServiceError,
      clock: systemClock(),
    })
    let names = 0
    // The node has no containers, and no networks that others could use.
    const plane = { networks: () => [], network: () => undefined, sandboxes: () => [] } as unknown as NetworkPlane
    const services: Parameters<typeof serviceRoutes>[0] = {
      control,
      pinImages: (ctx, spec, current) =>
        pinImages(ctx, { control, resolveImage, hasPulled: () => false }, spec, current),
      localNetworkName: (reference) => (reference === 'mybridge' ? 'mybridge' : undefined),
      generateName: () => `bold_bee${(names += 1)}`,
      nowMs: () => Date.now(),
    }
    const networks: Parameters<typeof networkRoutes>[0] = {
      plane,
      engine: undefined as never,
      cluster: () => clusterNetworks(control),
      requireCluster: () => clusterNetworks(control),
      now: () => Date.now(),
      emit: () => undefined,
    }
    return [
      {
        method: 'GET',
        path: '/_ping',
        role: 'admin',
        handle: async (ctx) => void ctx.stream(200, 'text/plain', { 'Api-Version': '1.50', Ostype: 'linux' }).end('OK'),
      },
      {
        method: 'HEAD',
        path: '/_ping',
        role: 'admin',
        handle: async (ctx) => void ctx.stream(200, 'text/plain', { 'Api-Version': '1.50', Ostype: 'linux' }).end(),
      },
      {
        method: 'GET',
        path: '/info',
        role: 'admin',
        handle: async (ctx) => ctx.json(200, { Swarm: { LocalNodeState: 'active', ControlAvailable: this.isManager } }),
      },
      distribution,
      ...serviceRoutes(services),
      ...networkRoutes(networks),
      ...releaseRoutes({
        findImageConfig: async () => undefined,
        ...services,
        networks,
        peers: { askAll: async () => [], call: refuseCall, stream: refuseCall },
      }),
      ...taskRoutes({ ...services, localNodeId: () => 'node1' }),
      ...nodeRoutes({ control }),
      ...secretRoutes({ control }),
      ...stackVariableRoutes({ control }),
      ...configRoutes({ control }),
    ]
  }
}

/** Docker's client pins images with this route. */
const distribution: ApiRoute = {
  method: 'GET',
  path: '/distribution/{name...}/json',
  role: 'admin',
  async handle(ctx) {
    if (ctx.params['name']?.startsWith('known') !== true) ctx.json(404, { message: 'no such image' })
    else ctx.json(200, { Descriptor: { digest: DIGEST }, Platforms: [{ architecture: 'amd64', os: 'linux' }] })
  },
}

async function resolveImage(image: string): Promise<ImageLookup> {
  const platforms = [{ architecture: 'amd64', os: 'linux' }]
  return image.startsWith('known') ? { pinned: { reference: `${image}@${DIGEST}`, platforms }, isPulled: true } : {}
}
