/**
 * Creates the parts of the node daemon and connects them. `essaimd.ts` starts and stops them.
 *
 * Each `xOf` function creates one part. Its first line takes the parts that already exist. Parts that are created later
 * are read as `parts.x`, and only inside callbacks.
 */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { WebhooksService } from '../../proto/gen/control.ts'
import type { NodeDescription } from '../../proto/gen/objects.ts'
import { EVENT_HISTORY_LIMIT } from '../api/routes/system.ts'
import { NEWEST_API_VERSION, OLDEST_API_VERSION } from '../api/router.ts'
import { createControlClient, type ControlClient } from '../api/control-client.ts'
import { createApiServer } from '../api/server.ts'
import type { Clock } from '../base/clock.ts'
import { systemRandom } from '../base/ids.ts'
import type { Logger } from '../base/logger.ts'
import { Buildkit } from '../build/buildkit/index.ts'
import { createBuilder, type Builder } from '../build/index.ts'
import { createContainerEngine, type ContainerEngine } from '../engine/index.ts'
import { mountMemory } from '../engine/files/volumes.ts'
import { HttpProxy } from '../ingress/index.ts'
import { detachMount } from '../runtime/container/index.ts'
import { nodeHttpRoutes } from '../api/routes/http.ts'
import { createNetworkPlane, type NetworkPlane } from '../overlay/index.ts'
import { DeviceCatalog } from '../runtime/cdi/index.ts'
import { answerIpamQuery, volumePlugins, withNetworkPlugins } from '../plugins/index.ts'
import { createImages } from '../runtime/image/index.ts'
import { LOG_DRIVERS } from '../runtime/log/index.ts'
import type { Remapping } from '../runtime/userns/index.ts'
import { Volumes } from '../runtime/volume/index.ts'
import { fromServiceError } from '../manager/rpc/index.ts'
import { containerExecutor, describeNode } from '../worker/index.ts'
import { servedToManagers } from '../api/routes/remote-containers.ts'
import type { ReconcileLoop } from '../base/reconcile-loop.ts'
import { ownContainerRoutes } from './serve-api/api-routes.ts'
import { ownImageRoute } from './serve-api/image-resolver.ts'
import { BlobExchange, memberCheck } from './node/exchange.ts'
import { callManager } from './node/call-manager.ts'
import { ClusterWorker } from './node/agent.ts'
import { nodeTlsInfo } from './node/tls-info.ts'
import { untilSettled } from './node/settling.ts'
import { ClusterEvents } from './events/cluster-events.ts'
import type { Configuration } from './config/configuration.ts'
import { DiskCollection, percentInUse } from './disk/collection.ts'
import { DiskWatch, diskSpace } from './disk/watch.ts'
import { engineId, findRuntimes, productVersion } from './serve-api/info.ts'
import { createEventBus, type EventBus } from './events/event-bus.ts'
import { NetworkAttachments } from './node/network-attachments.ts'
import { readHostInfo, type HostInfo } from './serve-api/host-info.ts'
import {
  checkDefaultRuntime,
  engineSettings,
  networkSettings,
  registryOptions,
  remappingOf,
} from './config/part-settings.ts'
import { programFile, PRODUCT_ROOT } from './paths.ts'
import { MetricsServer } from './metrics/server.ts'
import { answerLoop } from './queries/answer-loop.ts'
import { concernsPlugins, globalNetworks } from './plugins/global-networks.ts'
import { NodePlugins } from './plugins/node-plugins.ts'
import { tagAnswers } from './queries/tag-answers.ts'
import { SwarmNode } from './node/swarm.ts'

type ImageParts = ReturnType<typeof createImages>

export class Parts {
  /** The current configuration. SIGHUP replaces it. */
  configuration: Configuration
  readonly version = {
    product: productVersion(PRODUCT_ROOT),
    api: `1.${String(NEWEST_API_VERSION)}`,
    minApi: `1.${String(OLDEST_API_VERSION)}`,
  }
  readonly clock: Clock
  readonly logger: Logger
  readonly id: string
  readonly hostInfo: HostInfo
  readonly runtimes: ReadonlyMap<string, string>
  readonly remapping: Remapping | undefined
  readonly bus: EventBus
  readonly images: ImageParts['images']
  readonly snapshots: ImageParts['snapshots']
  readonly plugins: NodePlugins
  readonly volumes: Volumes
  readonly devices: DeviceCatalog
  readonly builder: Builder
  readonly plane: NetworkPlane
  readonly attachments: NetworkAttachments
  readonly engine: ContainerEngine
  readonly proxy: HttpProxy
  readonly collection: DiskCollection
  readonly disk: DiskWatch
  readonly buildkit: Buildkit
  readonly swarm: SwarmNode
  readonly blobs: BlobExchange
  readonly agent: ClusterWorker
  readonly metrics: MetricsServer
  readonly control: ControlClient
  readonly clusterEvents: ClusterEvents
  readonly tagAnswers: ReconcileLoop
  readonly ipamAnswers: ReconcileLoop
  readonly globalNetworks: ReconcileLoop

  constructor(configuration: Configuration, clock: Clock, logger: Logger) {
    const { dataRoot } = configuration
    this.configuration = configuration
    this.clock = clock
    this.logger = logger
    this.hostInfo = readHostInfo(logger)
    this.runtimes = findRuntimes(configuration.runtimes)
    checkDefaultRuntime(configuration, this.runtimes)
    this.remapping = remappingOf(configuration)
    this.bus = createEventBus(clock, EVENT_HISTORY_LIMIT)
    this.plugins = createPlugins(this)
    this.plane = createPlane(this)
    const { images, snapshots, steps } = imagesOf(this)
    this.images = images
    this.snapshots = snapshots
    this.attachments = createAttachments(this)
    this.volumes = createVolumes(this)
    this.devices = new DeviceCatalog(configuration.cdiFolders)
    this.engine = createEngine(this)
    this.proxy = createProxy(this)
    this.collection = createCollection(this)
    this.disk = createDisk(this)
    this.builder = createBuilder({ dataRoot, clock, engine: this.engine, images: steps, library: images, snapshots })
    this.buildkit = createBuildkit(this)
    this.swarm = createSwarm(this)
    this.blobs = createBlobs(this)
    this.agent = createAgent(this)
    this.id = engineId(dataRoot)
    this.metrics = createMetrics(this)
    this.control = createControl(this)
    this.clusterEvents = createClusterEvents(this)
    this.tagAnswers = createTagAnswers(this)
    this.ipamAnswers = createIpamAnswers(this)
    this.globalNetworks = createGlobalNetworks(this)
  }
}

function createPlugins(parts: Parts): NodePlugins {
  const { clock, logger, bus } = parts
  const { dataRoot, execRoot } = parts.configuration
  return new NodePlugins({
    dataRoot,
    execRoot,
    clock,
    bus,
    logger: logger.child({ part: 'plugins' }),
    registry: registryOptions(parts),
    host: () => parts.engine.host(join(execRoot, 'plugins', 'runtime')),
    volumes: () => parts.volumes,
    networks: () => parts.plane.networks(),
    authorizers: () => parts.configuration.authorizationPlugins,
    onChange: () => parts.agent.describe(),
  })
}

function createVolumes({ configuration: { dataRoot }, clock, logger, plugins }: Parts): Volumes {
  return new Volumes({
    dataRoot,
    clock,
    logger: logger.child({ part: 'volumes' }),
    plugins: volumePlugins(plugins.directory),
  })
}

function createPlane(parts: Parts): NetworkPlane {
  const { configuration, clock, logger } = parts
  const { dataRoot, execRoot } = configuration
  const plane = createNetworkPlane({
    execRoot,
    stateDir: join(dataRoot, 'network'),
    clock,
    logger: logger.child({ part: 'network' }),
    threadUrl: pathToFileURL(programFile('overlay-thread.js', '../overlay/thread.ts')),
    ...networkSettings(configuration),
  })
  return withNetworkPlugins(
    { plane, clock, logger: logger.child({ part: 'plugins' }), directory: () => parts.plugins.directory },
    join(dataRoot, 'network-plugins'),
  )
}

function imagesOf(parts: Parts): ImageParts {
  const { clock, logger, remapping } = parts
  const { dataRoot } = parts.configuration
  return createImages({
    dataRoot,
    clock,
    logger: logger.child({ part: 'images' }),
    usersOf: (imageId) => [...parts.engine.imageUsers(imageId), ...parts.builder.usersOf(imageId)],
    registry: registryOptions(parts),
    trustedRoot: parts.configuration.sigstoreTrustedRoot,
    ...(remapping && { place: (path: string) => remapping.mapped(path) }),
  })
}

function createAttachments(parts: Parts): NetworkAttachments {
  const { clock, logger } = parts
  return new NetworkAttachments({
    clock,
    logger: logger.child({ part: 'attachments' }),
    identity: () => parts.swarm.identity(),
    worker: () => parts.agent.worker,
    isHeld: (containerId, taskId) => parts.engine.holdsAttachment(containerId, taskId),
  })
}

function createEngine(parts: Parts): ContainerEngine {
  const {
    configuration,
    clock,
    logger,
    hostInfo,
    runtimes,
    remapping,
    images,
    snapshots,
    volumes,
    plane,
    attachments,
  } = parts
  const { dataRoot, execRoot } = configuration
  return createContainerEngine({
    dataRoot,
    execRoot,
    images,
    snapshots,
    volumes,
    plane,
    devices: parts.devices,
    clusterNetworks: attachments,
    ...(remapping && { remapping }),
    clock,
    logger: logger.child({ part: 'engine' }),
    runtimes: Object.fromEntries(runtimes),
    onAction: (action, seconds) => parts.metrics.recordAction(action, seconds),
    ...engineSettings(configuration),
    apparmor: hostInfo.apparmor,
    get defaultRuntime() {
      return parts.configuration.defaultRuntime
    },
  })
}

function createProxy(parts: Parts): HttpProxy {
  const { configuration, clock, logger, engine, images } = parts
  const node = { identity: () => parts.swarm.identity(), worker: () => parts.agent.worker }
  return new HttpProxy(
    {
      clock,
      logger: logger.child({ part: 'http' }),
      engine,
      memory: { mount: mountMemory, unmount: detachMount },
      imageLabels: (imageId) => images.inspect(imageId).Config?.Labels ?? {},
      domainsChanged: () => parts.agent.describe(),
      triggerWebhook: (webhook, signal) => callManager(node, WebhooksService.trigger, webhook, signal),
    },
    configuration,
  )
}

function createCollection(parts: Parts): DiskCollection {
  const { configuration, clock, logger, engine, images } = parts
  const { dataRoot } = configuration
  return new DiskCollection(
    { engine, images, usage: () => percentInUse(dataRoot), clock, logger: logger.child({ part: 'collection' }) },
    configuration.collectAt,
  )
}

function createDisk(parts: Parts): DiskWatch {
  const { clock, logger, bus } = parts
  const { dataRoot } = parts.configuration
  return new DiskWatch({
    space: () => diskSpace(dataRoot),
    clock,
    logger: logger.child({ part: 'disk' }),
    onChange(isNearlyFull, { freeBytes }) {
      logger.warn({ dataRoot, freeBytes }, isNearlyFull ? 'the disk is nearly full' : 'the disk has free space again')
      bus.emit('daemon', isNearlyFull ? 'disk_nearly_full' : 'disk_has_room', parts.id, {
        path: dataRoot,
        freeBytes: String(freeBytes),
      })
      parts.agent.describe()
    },
  })
}

function createBuildkit(parts: Parts): Buildkit {
  const { clock, logger, version, builder } = parts
  return new Buildkit({
    builder,
    clock,
    logger: logger.child({ part: 'buildkit' }),
    historyFolder: join(parts.configuration.dataRoot, 'build', 'history'),
    version: version.product,
  })
}

function createSwarm(parts: Parts): SwarmNode {
  const { configuration, clock, logger } = parts
  const { dataRoot, execRoot } = configuration
  return new SwarmNode(
    {
      clock,
      random: systemRandom,
      logger: logger.child({ part: 'swarm' }),
      findsTwin: (query) => parts.blobs.twins.finds(query),
      settled: (identity, signal) => untilSettled(parts, identity, signal),
    },
    {
      dataRoot,
      execRoot,
      logLevel: configuration.logLevel,
      defaultAdvertiseAddr: configuration.defaultAdvertiseAddress,
    },
  )
}

function createBlobs(parts: Parts): BlobExchange {
  const { configuration, clock, logger, version, images, engine, swarm } = parts
  return new BlobExchange(
    {
      images,
      clock,
      logger: logger.child({ part: 'blobs' }),
      isMember: memberCheck({
        control: () => parts.control,
        isManager: () => swarm.status().manager,
        worker: () => parts.agent.worker,
      }),
      containers: () =>
        createApiServer(
          {
            routes: [
              ...servedToManagers(ownContainerRoutes(engine, clock), engine),
              ...nodeHttpRoutes(parts.proxy),
              ownImageRoute(images),
            ],
            logger: logger.child({ part: 'managers' }),
          },
          { version: version.product },
        ),
    },
    { port: configuration.nodePort },
  )
}

function createAgent(parts: Parts): ClusterWorker {
  const { clock, logger, images, engine, plane, collection, swarm, blobs } = parts
  const { dataRoot } = parts.configuration
  return new ClusterWorker(
    {
      blobs,
      swarm,
      plane,
      proxy: parts.proxy,
      clock,
      random: systemRandom,
      logger,
      executor: containerExecutor({
        engine,
        images: { ensure: (reference, options) => collection.withRoom(() => images.ensure(reference, options)) },
        peers: (nodes, ticket) => blobs.sources(nodes, ticket),
      }),
      describeNode: () => describeThisNode(parts),
      onLeave: () => engine.leaveClusterNetworks(),
    },
    { dataRoot },
  )
}

function describeThisNode(parts: Parts): Promise<NodeDescription> {
  const { configuration, version, plane, volumes, disk, swarm, blobs } = parts
  return describeNode(
    {
      dataPathAddress: () => swarm.identity()?.dataPathAddress ?? '',
      peerAddress: () => blobs.address,
      localSubnets: () => plane.localSubnets(),
      tunnelKey: () => plane.tunnelKey(),
      tls: () => nodeTlsInfo(swarm.identity()?.credentials),
      volumes: () => volumes.ownData(),
      devices: async () => (await parts.devices.list()).devices,
      diskNearlyFull: () => disk.isNearlyFull,
      httpDomains: () => parts.proxy.containerDomains(),
    },
    {
      engineVersion: version.product,
      engineLabels: Object.fromEntries(
        configuration.labels.map((label) => label.split(/=(.*)/s, 2) as [string, string]),
      ),
      genericResources: configuration.genericResources,
      plugins: [
        { type: 'Network', name: 'overlay' },
        { type: 'Network', name: 'bridge' },
        { type: 'Volume', name: 'local' },
        ...parts.plugins.described(),
        ...LOG_DRIVERS.map((name) => ({ type: 'Log', name })),
      ],
    },
  )
}

function createMetrics(parts: Parts): MetricsServer {
  const { configuration, clock, logger, id, hostInfo, version, bus, engine, swarm } = parts
  return new MetricsServer(
    {
      id,
      hostInfo,
      version,
      clock,
      logger: logger.child({ part: 'metrics' }),
      containers: () => engine.counts(),
      probes: () => engine.probeCounts(),
      events: () => ({ listeners: bus.listeners(), published: bus.published() }),
      swarm: () => ({
        nodeId: swarm.identity()?.nodeId ?? '',
        clusterId: swarm.identity()?.clusterId ?? '',
        manager: swarm.status().manager,
      }),
      manager: () => swarm.managerMetrics(),
    },
    { address: configuration.metricsAddress },
  )
}

function createControl(parts: Parts): ControlClient {
  const { clock, swarm } = parts
  return createControlClient({
    channel: () => swarm.controlChannel(),
    ready: (signal) => swarm.ready(signal),
    errorOf: fromServiceError,
    clock,
  })
}

function createGlobalNetworks({ clock, logger, control, plugins, swarm }: Parts): ReconcileLoop {
  const isLeader = (): boolean | undefined => (swarm.status().manager ? swarm.status().managerState?.leader : undefined)
  const loop = globalNetworks({ clock, logger, control, drivers: plugins.globalDrivers, isLeader })
  swarm.onManagerState(() => loop.kick())
  return loop
}

function createTagAnswers({ clock, logger, control, images, swarm }: Parts): ReconcileLoop {
  return tagAnswers({ clock, logger, control, images, isManager: () => swarm.status().manager })
}

function createIpamAnswers({ clock, logger, control, plugins, swarm }: Parts): ReconcileLoop {
  return answerLoop(
    { clock, logger, isManager: () => swarm.status().manager },
    {
      name: 'IPAM queries',
      watch: (signal) => control.watchIpamQueries({}, signal),
      answer: async (query, signal) => control.answerIpamQuery(await answerIpamQuery(plugins.directory, query), signal),
    },
  )
}

function createClusterEvents(parts: Parts): ClusterEvents {
  const { clock, logger, bus, control, swarm } = parts
  return new ClusterEvents({
    clock,
    logger: logger.child({ part: 'events' }),
    bus,
    control,
    isManager: () => swarm.status().manager,
    onChange: (event) => {
      if (concernsPlugins(event)) parts.globalNetworks.kick()
    },
  })
}
