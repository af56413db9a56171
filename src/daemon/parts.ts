/**
 * Creates the parts of the node daemon, and lists them in the order of their start.
 *
 * Each part receives only what it needs, so the compiler checks the order. A part that calls back into a later one
 * receives a function, which it must not call before its start.
 */
import { join } from 'node:path'
import { createBuilder } from '../engine/build/index.ts'
import { EventLog } from '../monitoring/history/event-log.ts'
import { DeviceCatalog } from '../runtime/cdi/index.ts'
import { httpRoutes, taskLogs, usageReports } from '../worker/index.ts'
import { remappingOf } from './config/part-settings.ts'
import { PlaceWatch } from './disk/places.ts'
import { createEventBus, type EventBus } from './events/event-bus.ts'
import { createHistoryPart } from './events/history-part.ts'
import { collectWarnings, loopPart, type Basics, type NodePart, type Stages } from './node-part.ts'
import { untilSettled } from './node/settling.ts'
import { createApi } from './serve-api/server.ts'
import { createStatusPart } from './status/index.ts'
import { createBackupPart } from './wiring/backups.ts'
import * as cluster from './wiring/cluster.ts'
import * as local from './wiring/engine.ts'
import { createLogPart } from './wiring/logs.ts'
import type { MachineFacts } from './wiring/machine.ts'
import { createMachinesPart } from './wiring/machines.ts'
import { createReleaseImagesPart } from './wiring/release-images.ts'
import { createUsagePart } from './wiring/metrics.ts'
import { createDataAnswers, createVolumeComponents, createVolumeMoves } from './wiring/volumes.ts'
import { createReplicator, FAILOVER_USER, replicationFeature, restartAnnouncement } from './wiring/replication.ts'

export function createParts(basics: Basics, machine: MachineFacts): { stages: Stages; bus: EventBus } {
  const { clock, configuration } = basics
  const { dataRoot } = configuration
  const eventLog = new EventLog(basics, join(dataRoot, 'events'))
  const bus = createEventBus(clock, eventLog)
  const describe = (): void => agent.describe()
  const node: cluster.NodeAccess = { identity: () => swarm.identity(), worker: () => agent.worker }

  const remapping = remappingOf(configuration)
  const devices = new DeviceCatalog(configuration.cdiFolders)
  const plugins = local.createPlugins(basics, {
    bus,
    describe,
    engine: () => engine,
    volumes: () => volumes,
    plane: () => plane,
  })
  const plane = local.createPlane(basics, { plugins })
  const volumes = local.createVolumes(basics, { plugins })
  const { images, snapshots, steps } = local.createImageStores(basics, {
    remapping,
    usersOf: (imageId) => [
      ...engine.imageUsers(imageId),
      ...builder.usersOf(imageId),
      ...(standby.keeps(imageId) ? [FAILOVER_USER] : []),
    ],
  })
  const attachments = cluster.createAttachments(basics, { node, engine: () => engine })
  const engine = local.createEngine(basics, {
    machine,
    remapping,
    images,
    snapshots,
    volumes,
    plane,
    devices,
    attachments,
    beforeStart: (containerId) => replicator.beforeStart(containerId),
    keepLog: (log, file) => logs.keep(log, file),
    onAction: (action, seconds) => metrics.recordAction(action, seconds),
  })
  const builder = createBuilder({ dataRoot, clock, engine, images: steps, library: images, snapshots })
  const buildkit = local.createBuildkit(basics, { machine, builder })
  const collection = local.createCollection(basics, { engine, images })
  const disk = local.createDiskWatch(basics, { machine, bus, describe })
  const proxy = cluster.createProxy(basics, { node, engine, plane, images, describe })

  const swarm = cluster.createSwarm(basics, {
    findsTwin: (query) => peers.twins.finds(query),
    settled: (identity, signal) => untilSettled({ clock, control, agent, clusterEvents }, identity, signal),
  })
  const control = cluster.createControl(basics, { swarm })
  const peers = cluster.createPeers(basics, { node, control })
  const { replicator, standby } = createReplicator(basics, {
    node,
    swarm,
    peers,
    bus,
    volumes,
    plane,
    engine,
    images,
    collection,
  })
  const agent = cluster.createAgent(basics, {
    images,
    engine,
    plane,
    collection,
    swarm,
    peers,
    describeNode: () =>
      cluster.describeThisNode(basics, {
        machine,
        plane,
        plugins,
        volumes,
        replicator,
        devices,
        disk,
        proxy,
        swarm,
        peers,
      }),
    features: () => features.flatMap((part) => part.workerFeature ?? []),
    volumes: createVolumeComponents({
      node,
      volumes,
      engine,
      extensions: () => features.flatMap((part) => part.volumeExtension ?? []),
    }),
  })
  const globalNetworks = cluster.createGlobalNetworks(basics, { control, plugins, swarm })
  const clusterEvents = cluster.createClusterEvents(basics, { bus, control, swarm, globalNetworks })
  const usage = createUsagePart(basics, { control, peers, swarm, engine, proxy, disk })
  const metrics = cluster.createMetrics(basics, { machine, bus, engine, swarm, ofCluster: () => usage.prometheus() })
  const historyStore = cluster.createHistoryStore(basics, { swarm, peers })
  const logs = createLogPart(basics, { control, peers, engine })
  const backups = createBackupPart(basics, {
    control,
    peers,
    swarm,
    engine,
    images,
    volumes,
    snapshot: (names) => replicator.snapshot(names),
    makeRoom: (folder, bytes) => replicator.makeRoom(folder, bytes),
  })
  const releaseImages = createReleaseImagesPart(basics, { control, peers, swarm, builder, images, plane, collection })
  const status: NodePart = createStatusPart(basics, {
    control,
    peers,
    swarm,
    proxy,
    engine,
    places: new PlaceWatch({ dataRoot, clock, engine, volumes, replicator }),
    faults: () => collectWarnings(features.filter((part) => part !== status)),
    networkProblems: () => agent.worker?.networkProblems() ?? [],
  })

  /** Nothing above needs these. A new feature of the node adds one line. */
  const features: readonly NodePart[] = [
    attachments,
    collection,
    clusterEvents,
    usage,
    metrics,
    createHistoryPart(basics, { control, swarm, historyStore }),
    logs,
    backups,
    releaseImages,
    cluster.createNodeRoutes(basics, { machine, node, peers, images, engine, proxy }),
    replicationFeature(replicator, standby),
    createVolumeMoves(basics, { peers, volumes, disk }),
    createDataAnswers(basics, { peers, volumes }),
    status,
    createMachinesPart(basics, { control, peers, swarm, proxy }),
    { workerFeature: taskLogs },
    { workerFeature: usageReports(proxy) },
    { workerFeature: httpRoutes(proxy) },
    { start: () => devices.watch(clock, describe), stop: () => devices.stop() },
    { stop: () => globalNetworks.stop() },
    loopPart(cluster.createTagAnswers(basics, { control, images, swarm })),
    loopPart(cluster.createIpamAnswers(basics, { control, plugins, swarm })),
  ]
  const api = createApi(basics, {
    machine,
    features,
    bus,
    images,
    builder,
    buildkit,
    volumes,
    plugins,
    disk,
    devices,
    engine,
    plane,
    proxy,
    swarm,
    agent,
    control,
    peers,
    metrics,
    historyStore,
    clusterLogs: logs.cluster,
    upload: releaseImages.upload,
  })

  const stages: Stages = [
    [eventLog, local.forwardEvents({ bus, engine, images, volumes, describe })],
    [{ start: () => remapping?.start() }, { start: () => plugins.managed.start() }],
    [plane, images, volumes, { stop: () => peers.stop() }],
    [{ stop: (options) => plugins.stop(options) }, replicator],
    [local.enginePart(basics, { engine })],
    [{ start: () => plugins.follow() }, { stop: (options) => proxy.stop(options) }],
    [
      disk,
      { start: () => builder.start(), stop: () => builder.stop().then(() => buildkit.stop()) },
      cluster.membershipPart({ agent, swarm, proxy }),
      ...features,
      api,
    ],
    [restartAnnouncement(replicator)],
  ]
  return { stages, bus }
}
