/** Creates all routes of the Engine API from the services of this node. */
import { createControlClient, type ControlClient } from '../../api/control-client.ts'
import { clusterNetworks } from '../../api/convert/networks.ts'
import { buildRoutes } from '../../api/routes/build.ts'
import { configRoutes } from '../../api/routes/configs.ts'
import { containerRoutes } from '../../api/routes/containers.ts'
import { execRoutes } from '../../api/routes/exec.ts'
import { withForwarding, type RemoteContainers } from '../../api/routes/remote-containers.ts'
import { httpRoutes } from '../../api/routes/http/http.ts'
import { pinImages } from '../../api/routes/image-pinning.ts'
import { distributionRoutes, imageRoutes, type CommitSource } from '../../api/routes/images.ts'
import { networkRoutes, type SharedNetworkDeps } from '../../api/routes/networks.ts'
import { nodeRoutes } from '../../api/routes/nodes.ts'
import { pluginRoutes } from '../../api/routes/plugins.ts'
import { secretRoutes } from '../../api/routes/secrets.ts'
import { releaseRoutes, type ReleaseRouteDeps } from '../../api/routes/stacks/releases.ts'
import { serviceRoutes, type ServiceRouteDeps } from '../../api/routes/services.ts'
import { stackGitRoutes } from '../../api/routes/stacks/stack-git.ts'
import { containmentRoutes } from '../../api/routes/access/containment.ts'
import { stackVariableRoutes } from '../../api/routes/stacks/stack-variables.ts'
import { migrationRoute } from '../../api/routes/migration.ts'
import { swarmRoutes } from '../../api/routes/swarm.ts'
import { systemRoutes, type SystemDeps } from '../../api/routes/system.ts'
import { taskRoutes } from '../../api/routes/tasks.ts'
import { swarmVolumeRoutes } from '../../api/routes/swarm-volumes.ts'
import { volumeRoutes } from '../../api/routes/volumes.ts'
import type { ApiRoute } from '../../api/route.ts'
import { sleepUnlessAborted, type Clock } from '../../shared/base/clock.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { systemRandom } from '../../shared/base/ids.ts'
import type { Buildkit } from '../../engine/build/buildkit/index.ts'
import type { Builder } from '../../engine/build/contract.ts'
import { createContainerCommands } from '../node/replica-commands.ts'
import type { NodeWorker } from '../../worker/index.ts'
import { pullRoutes } from '../../api/routes/stacks/pulls.ts'
import { stopRoutes } from '../../api/routes/stacks/stops.ts'
import type { ContainerEngine } from '../../engine/contract.ts'
import { fromServiceError } from '../../manager/rpc/index.ts'
import type { NetworkPlane } from '../../overlay/contract.ts'
import type { DeviceCatalog } from '../../runtime/cdi/index.ts'
import type { ClusterLogs } from '../../monitoring/history/logs/index.ts'
import type { HttpProxy } from '../../ingress/index.ts'
import { generateName } from '../../runtime/container/index.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import type { VolumeService } from '../../runtime/volume/contract.ts'
import type { ClusterWorker } from '../node/agent.ts'
import type { Configuration } from '../config/configuration.ts'
import { diskSpace } from '../../shared/base/disk-reserve.ts'
import type { DiskWatch } from '../disk/watch.ts'
import type { ClusterEvents } from '../events/cluster-events.ts'
import type { EventBus } from '../events/event-bus.ts'
import type { NodePlugins } from '../plugins/node-plugins.ts'
import type { SwarmNode } from '../node/swarm.ts'
import type { HttpPeers, Peers } from '../../shared/peer/index.ts'
import { remoteEngine } from '../node/task-containers.ts'
import type { ContainerConfig } from '../../shared/api-types/containers.ts'
import type { ImageConfig } from '../../shared/api-types/images.ts'
import { forwardRoute, runRoutes, type RunRouteDeps } from '../../api/routes/stacks/runs.ts'
import { measureDiskUsage } from '../disk/usage.ts'
import {
  addressWarnings,
  encryptionWarnings,
  type BuildFacts,
  managerHeaders,
  swarmHeader,
  swarmInfo,
  systemInfo,
  versionReply,
  type ProductVersion,
} from './info.ts'
import { createImageResolver, type OtherManagers, type ImageResolver, createConfigFinder } from './image-resolver.ts'
import type { HostInfo } from './host-info.ts'
import { findReleasedImage } from './released-images.ts'
import { imagesOfServices } from './service-images.ts'
import { toolVersions } from './tool-versions.ts'
import { withClusterFields } from '../../api/routes/cluster-fields.ts'
import type { RestorePoints } from '../../data/points/index.ts'

export interface RouteParts {
  /** Returns the current configuration. SIGHUP changes some settings. */
  readonly configuration: () => Configuration
  readonly hostInfo: HostInfo
  readonly version: ProductVersion
  readonly build: BuildFacts
  readonly runtimes: ReadonlyMap<string, string>
  readonly id: string
  readonly clock: Clock
  readonly bus: EventBus
  readonly clusterEvents: Pick<ClusterEvents, 'watchTasks'>
  readonly images: ImageService
  readonly volumes: VolumeService
  readonly points: Pick<RestorePoints, 'space'>
  readonly plugins: NodePlugins
  readonly disk: Pick<DiskWatch, 'isNearlyFull'>
  readonly devices: DeviceCatalog
  readonly builder: Builder
  readonly buildkit: Buildkit
  readonly engine: ContainerEngine
  readonly plane: NetworkPlane
  readonly proxy: HttpProxy
  readonly swarm: SwarmNode
  readonly agent: ClusterWorker
  readonly remote: RemoteContainers
  readonly control: ControlClient
  readonly peers: Peers & HttpPeers
  readonly clusterLogs: () => Promise<ClusterLogs>
  /** Returns the warnings of the node's features. */
  readonly warnings: () => Promise<readonly string[]>
  /** Called after a successful action on a container. */
  readonly recordAction: (action: 'commit', seconds: number) => void
}

const NO_FILTERS: ReadonlyMap<string, readonly string[]> = new Map()

export function createRoutes(parts: RouteParts): readonly ApiRoute[] {
  const { engine, images, volumes, swarm, bus, clock } = parts
  const control = createControlClient({
    channel: () => swarm.manager.controlChannel(),
    errorOf: fromServiceError,
    clock,
  })
  const resolver = createImageResolver(images, otherNodes(parts))
  const containers = ownContainerRoutes(engine, clock, () => parts.agent.worker, parts.remote.listOwnNamed)
  return [
    ...systemRoutes(systemDeps(parts)),
    ...withClusterFields(withForwarding(containers, engine, parts.remote), control),
    ...imageRoutes({
      images,
      imagesOfServices: () => imagesOfServices(swarm, control, images),
      withCommitSource: (container, pause, action) =>
        timedCommit(parts, () => withCommitSource(engine, container, pause, action)),
    }),
    ...buildRoutes({
      builder: parts.builder,
      buildkit: parts.buildkit,
      now: () => clock.wallMs(),
      freeBytes: async () => (await diskSpace(parts.configuration().dataRoot)).freeBytes,
      onPruned: (bytes) => bus.emit('builder', 'prune', '', { reclaimed: String(bytes) }),
    }),
    ...distributionRoutes({ images: resolver }),
    ...pluginRoutes(parts.plugins.managed),
    ...volumeRoutes({ volumes }),
    migrationRoute,
    // After a restart, the API is up before the manager is. With dockerd both are up at the same time, and scripts rely
    // on that. So these routes wait for the manager.
    ...clusterRoutes(parts, control, resolver).map((route): ApiRoute => ({
      ...route,
      handle: (ctx) => swarm.manager.resumed().then(() => route.handle(ctx)),
    })),
  ]
}

/** Returns the dependencies that the routes of services and releases need, for an admin. */
export function createAdminDeps(
  parts: RouteParts,
  control: ControlClient,
  resolver = createImageResolver(parts.images, otherNodes(parts)),
): ServiceRouteDeps & ReleaseRouteDeps {
  const { plane, peers, clusterLogs } = parts
  const networks: SharedNetworkDeps = {
    plane,
    defaults: parts.configuration().networkDefaults,
    isGlobalPlugin: (driver) => parts.plugins.globalDrivers.isGlobal(driver),
    findIpamPlugin: (name) => parts.plugins.catalog.find('ipamdriver', name),
  }
  return {
    networks,
    peers,
    control,
    clusterLogs,
    nowMs: () => parts.clock.wallMs(),
    async pinImages(ctx, spec, current) {
      const stack = ownerOf(spec.annotations?.labels)
      const account = stack === '' ? undefined : await control.getStackAccount({ reference: stack }, ctx.signal)
      if (account?.delegated === true) {
        const { UserImages } = await import('../users/images.ts')
        const images = new UserImages(parts.images, otherNodes(parts))
        return images.pin({ user: account, account, control, ctx, proven: [] }, spec, current)
      }
      // As in dockerd, this variable turns off the resolution of tags to digests.
      if (process.env['DOCKER_SERVICE_PREFER_OFFLINE_IMAGE'] === '1') return { spec, warnings: [] }
      return pinImages(ctx, { control, resolveImage: resolver.resolve, hasPulled: resolver.hasPulled }, spec, current)
    },
    findImageConfig: createConfigFinder(parts.images, otherNodes(parts)),
    localNetworkName: (reference) => localNetwork(plane, reference),
    generateName: () => generateName(systemRandom, 0),
  }
}

/** @param control has the permissions of the caller */
export function createRunDeps(parts: RouteParts, releases: ReleaseRouteDeps): RunRouteDeps {
  return {
    ...releases,
    clock: parts.clock,
    chooseServiceData: async (selector, call) =>
      (await import('../../data/history/index.ts')).chooseServiceData(parts, selector, call),
  }
}

/** Returns the routes whose responses depend on this node's manager. */
function clusterRoutes(parts: RouteParts, control: ControlClient, resolver: ImageResolver): readonly ApiRoute[] {
  const { engine, plane, swarm, bus, clock } = parts
  const services = createAdminDeps(parts, control, resolver)
  return [
    ...networkRoutes({
      ...services.networks,
      plane,
      engine,
      cluster: () => (swarm.status().manager ? clusterNetworks(control) : undefined),
      requireCluster: () => {
        // Throws unless this node has a running manager.
        swarm.manager.controlChannel()
        return clusterNetworks(control)
      },
      now: () => clock.wallMs(),
      emit: (event) => bus.publish(event),
    }),
    ...swarmRoutes({ swarm, control }),
    ...nodeRoutes({ control }),
    ...serviceRoutes(services),
    ...releaseRoutes(services),
    ...taskRoutes({ ...services, localNodeId: () => swarm.identity()?.nodeId }),
    ...secretRoutes({ control }),
    ...stackVariableRoutes({ control }),
    ...containmentRoutes({ control }),
    ...stopRoutes({ control }),
    ...pullRoutes(services),
    ...stackGitRoutes({ control }),
    ...runRoutes(createRunDeps(parts, services)),
    ...configRoutes({ control }),
    ...swarmVolumeRoutes({ control, clock: parts.clock }),
    ...httpRoutes({ control, proxy: parts.proxy, ...otherNodes(parts) }),
  ]
}

export function otherNodes({ peers, swarm, clock }: Pick<RouteParts, 'peers' | 'swarm' | 'clock'>): OtherManagers {
  const control = createControlClient({
    channel: () => swarm.manager.controlChannel(),
    errorOf: fromServiceError,
    clock,
  })
  return {
    peers,
    remoteEngine: (nodeId) => remoteEngine(peers, nodeId),
    findReleased: (name, signal) => findReleasedImage({ control, peers }, name, signal),
  }
}

/** Returns the routes for this node's own containers. */
export function ownContainerRoutes(
  engine: ContainerEngine,
  clock: Clock,
  findWorker: () => NodeWorker | undefined,
  listNamed?: RemoteContainers['listOwnNamed'],
): readonly ApiRoute[] {
  const commands = createContainerCommands(engine, findWorker)
  return [
    ...containerRoutes(engine, {
      commands,
      listNamed,
      pause: (ms, signal) => sleepUnlessAborted(clock, ms, signal),
      nowMs: () => clock.wallMs(),
    }),
    ...execRoutes(engine),
    forwardRoute(engine),
  ]
}

async function timedCommit<T>({ clock, recordAction }: RouteParts, work: () => Promise<T>): Promise<T> {
  const begunMs = clock.monotonicMs()
  const result = await work()
  recordAction('commit', (clock.monotonicMs() - begunMs) / 1_000)
  return result
}

function diskWarning(dataRoot: string): string {
  return `WARNING: The disk of ${dataRoot} is nearly full, and new tasks of services start on other nodes; "docker system df" shows what uses the space`
}

function localNetwork(plane: NetworkPlane, reference: string): string | undefined {
  const network = plane.network(reference)
  return network?.scope === 'local' ? network.name : undefined
}

export function systemDeps(parts: RouteParts): SystemDeps {
  const { configuration, hostInfo, version, runtimes, id, clock, bus, images, engine, plane, swarm, agent } = parts
  const { build } = parts
  const tools = toolVersions({
    runtime: runtimes.get(configuration().defaultRuntime) ?? configuration().defaultRuntime,
    init: configuration().initPath,
  })
  return {
    info: () =>
      systemInfo({
        id,
        hostInfo,
        configuration: configuration(),
        version,
        runtimes,
        plugins: parts.plugins,
        containers: () => engine.counts(),
        images: () => images.list({ filters: NO_FILTERS, all: true }).length,
        eventListeners: () => bus.listeners(),
        swarm: () => swarmInfo(swarm, agent.failure),
        notices: async () => [
          ...(await parts.warnings()).map((message) => `WARNING: ${message}`),
          ...addressWarnings(swarm),
          ...(await encryptionWarnings(swarm)),
          ...plane.notices().map(({ message }) => `WARNING: ${message}`),
          ...(parts.disk.isNearlyFull ? [diskWarning(configuration().dataRoot)] : []),
        ],
        tools,
        devices: () => parts.devices.list(),
        nowMs: () => clock.wallMs(),
      }),
    version: async () => versionReply(version, hostInfo, build, await tools(), configuration().experimental),
    diskUsage: (types) => measureDiskUsage({ ...parts, dataRoot: parts.configuration().dataRoot }, types),
    login: (auth, signal) => images.login(auth, signal),
    subscribe: (listener) => bus.subscribe(listener),
    watchTasks: (signal, onOpen) => parts.clusterEvents.watchTasks(signal, onOpen),
    history: (sinceMs) => bus.history(sinceMs),
    swarmHeaders: () => ({ Swarm: swarmHeader(swarm), ...managerHeaders(swarm) }),
    now: () => clock.wallMs(),
  }
}

/**
 * Reads what `docker commit` needs from a container. A running container is paused during the action if `pause` is set.
 */
async function withCommitSource<T>(
  engine: ContainerEngine,
  reference: string,
  pause: boolean,
  action: (source: CommitSource) => Promise<T>,
): Promise<T> {
  const container = await engine.inspect(reference)
  const source: CommitSource = {
    containerId: container.Id,
    parentId: container.Image,
    config: toImageConfig(container.Config),
    createdBy: [container.Path, ...container.Args].join(' '),
  }
  const paused = pause && container.State.Running && !container.State.Paused
  if (!paused) return action(source)
  await engine.pause(container.Id).catch(ignoreEnd)
  try {
    return await action(source)
  } finally {
    await engine.unpause(container.Id).catch(ignoreEnd)
  }
}

/** A container may end before or during its pause. Its files are still there, and no longer change. */
function ignoreEnd(error: unknown): void {
  const codes = ['container-not-running', 'pause-interrupted', 'container-not-paused']
  if (!codes.some((code) => hasCode(error, code))) throw error
}

/** Returns the part of a container's config that an image keeps. Leaves out undefined fields. */
function toImageConfig(config: ContainerConfig): ImageConfig {
  return Object.fromEntries(Object.entries(config).filter(([, value]) => value !== undefined))
}
