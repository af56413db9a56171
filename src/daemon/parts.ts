/**
 * Creates the parts of the node daemon, and lists them in the order of their start.
 *
 * Each part declares what it needs, so the compiler checks the order. A part that calls back into a later one
 * receives a function, which it must not call before its start.
 */
import { join } from 'node:path'
import { createBuilder } from '../engine/build/index.ts'
import { createStartProbe } from '../engine/start-probe.ts'
import { EventLog } from '../monitoring/history/event-log.ts'
import type { ManagerHistoryStore } from '../monitoring/history/index.ts'
import { DeviceCatalog } from '../runtime/cdi/index.ts'
import { WriteProbe } from '../shared/base/write-probe.ts'
import { httpRoutes, pressureRelief, taskLinks, taskLogs, usageReports } from '../worker/index.ts'
import { NodeConditions } from './conditions/node-conditions.ts'
import { NodeProbes } from './conditions/node-probes.ts'
import type { Space } from '../shared/base/disk-limits.ts'
import { Losses } from './disk/losses.ts'
import { PlaceWatch } from './disk/places.ts'
import { createPreviewGuard } from './disk/previews.ts'
import { createNodePrune } from './disk/prune.ts'
import { watchShortages } from './disk/shortages.ts'
import { createEventBus, type EventBus } from './events/event-bus.ts'
import { createHistoryPart } from './events/history-part.ts'
import { Features } from './features.ts'
import { createMoveChecks } from './move-checks.ts'
import { collectWarnings, loopPart, type Basics, type NodePart, type Stages } from './node-part.ts'
import { untilSettled } from './node/settling.ts'
import { createApi } from './serve-api/server.ts'
import { createStatusPart } from './status/index.ts'
import { createBackupPart } from './wiring/backups.ts'
import * as cluster from './wiring/cluster.ts'
import { createDatabaseUpgrades } from './wiring/databases.ts'
import * as local from './wiring/engine.ts'
import { createLogPart } from './wiring/logs.ts'
import type { MachineFacts } from './wiring/machine.ts'
import { createMachinesPart } from './wiring/machines.ts'
import { createDependentsPart } from './wiring/node-dependents.ts'
import { createPortResponder } from './wiring/open-ports.ts'
import { createReleaseImagesPart } from './wiring/release-images.ts'
import { createUsagePart } from './wiring/metrics.ts'
import {
  createDataResponder,
  createDirectoryResponder,
  createVolumeComponents,
  createVolumeMoves,
} from './wiring/volumes.ts'
import { createReplicator, FAILOVER_USER, replicationFeature, restartAnnouncement } from './wiring/replication.ts'
import { createRestorePoints } from './wiring/restore-points.ts'
import { createVolumeHistory } from './wiring/volume-history.ts'

/** The dependencies of a single machine's parts on parts that are created later. */
interface LaterParts {
  readonly node: cluster.NodeAccess
  /** Sends the node's description to the managers again. */
  readonly describe: () => void
  readonly keepsForFailover: (imageId: string) => boolean
  readonly engineHooks: Pick<
    Parameters<typeof local.createEngine>[1],
    'beforeStart' | 'keepLog' | 'isNodeImpaired' | 'onAction'
  >
  readonly measurePool: () => Space | undefined
}

type LocalParts = ReturnType<typeof createLocalParts>
type MemberParts = LocalParts & ReturnType<typeof createMemberParts>
type AllParts = MemberParts & ReturnType<typeof createFeatures>

export function createParts(basics: Basics, machine: MachineFacts): { stages: Stages; bus: EventBus } {
  const features = new Features(basics)
  const localParts = createLocalParts(basics, features, machine, {
    node: { identity: () => all.swarm.identity(), worker: () => all.agent.worker },
    describe: () => all.agent.describe(),
    keepsForFailover: (imageId) => all.standby.keeps(imageId),
    measurePool: () => all.replicator.points.measure(),
    engineHooks: {
      beforeStart: (containerId) => all.replicator.beforeStart(containerId),
      isNodeImpaired: (options) => all.probes.isImpaired(options),
      keepLog: (log, file) => all.logs.keep(log, file),
      onAction: (action, seconds) => all.metrics.recordAction(action, seconds),
    },
  })
  const member = { ...localParts, ...createMemberParts(basics, localParts, () => all.features) }
  const ofApi = features.guardTimers('API')
  const all: AllParts = { ...member, ...createFeatures(features, member) }
  const api = createApi(ofApi, { ...all, clusterLogs: all.logs.cluster, upload: all.releaseImages.upload })
  return { stages: listStages(basics, all, api), bus: all.bus }
}

/** Creates the parts that run containers on this machine, even without a swarm. */
function createLocalParts(basics: Basics, features: Features, machine: MachineFacts, later: LaterParts) {
  const { node, describe } = later
  const { clock, configuration } = basics
  const { dataRoot } = configuration
  const eventLog = new EventLog(basics, join(dataRoot, 'events'))
  const bus = createEventBus(basics, eventLog)
  const conditions = new NodeConditions({ ...basics, report: (list) => node.worker()?.reportConditions(list) })
  const devices = new DeviceCatalog(configuration.cdiDirectories)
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
    usersOf: (imageId) => [
      ...engine.imageUsers(imageId),
      ...builder.usersOf(imageId),
      ...(later.keepsForFailover(imageId) ? [FAILOVER_USER] : []),
    ],
  })
  const attachments = cluster.createAttachments(basics, { node, engine: () => engine })
  const engine = local.createEngine(basics, {
    machine,
    images,
    snapshots,
    volumes,
    plane,
    devices,
    attachments,
    // Until the worker has loaded its tasks, any of them may be a stopped replica.
    mayTaskRunAgain: (taskId) => node.worker() === undefined || node.worker()?.replica(taskId) !== undefined,
    ...later.engineHooks,
  })
  const losses = new Losses(clock, join(dataRoot, 'deleted-points.json'))
  const collection = local.createCollection(basics, { engine, images, volumes, losses, measurePool: later.measurePool })
  const builder = createBuilder({
    dataRoot,
    clock: features.guardTimers('builder').clock,
    engine,
    images: steps,
    library: images,
    snapshots,
    disk: collection,
  })
  collection.register('caches', builder.spareCaches)
  const buildkit = local.createBuildkit(basics, { machine, builder })
  const disk = local.createDiskWatch(features.guardTimers('disk watch'), { machine, bus, describe })
  const proxy = cluster.createProxy(features.guardTimers('HTTP proxy'), { node, engine, plane, images, describe })

  const events = { eventLog, bus }
  const containers = { devices, plugins, plane, volumes, images, snapshots, attachments, engine }
  const space = { collection, losses, disk }
  return { machine, node, describe, ...events, ...containers, ...space, builder, buildkit, conditions, proxy }
}

/** Creates the parts that make the machine a member of a swarm. */
function createMemberParts(basics: Basics, parts: LocalParts, features: () => readonly NodePart[]) {
  const { clock } = basics
  const { node, bus, plugins, conditions } = parts
  const swarm = cluster.createSwarm(basics, {
    inspectDataPath: (address) => parts.plane.inspectDataPath(address),
    findsTwin: (query) => peers.twins.finds(query),
    settled: (identity, signal) => untilSettled({ clock, control, agent, clusterEvents }, identity, signal),
  })
  const control = cluster.createControl(basics, { swarm })
  const peers = cluster.createPeers(basics, { node, control })
  const dataRootProbe = new WriteProbe(clock, join(basics.configuration.dataRoot, 'write-probe'))
  const { replicator, standby } = createReplicator(basics, { ...parts, swarm, peers, dataRootProbe })
  const probeStart = createStartProbe(parts)
  const probes = new NodeProbes({ clock, conditions, dataRootProbe, poolProbe: () => replicator.poolProbe, probeStart })
  const agent = cluster.createAgent(basics, {
    ...parts,
    swarm,
    peers,
    probes,
    describeNode: () => cluster.describeThisNode(basics, { ...parts, replicator, swarm, peers }),
    features: () => features().flatMap((part) => part.workerFeature ?? []),
    volumes: createVolumeComponents({
      ...parts,
      extensions: () => features().flatMap((part) => part.volumeExtension ?? []),
    }),
  })
  const globalNetworks = cluster.createGlobalNetworks(basics, { control, plugins, swarm })
  const clusterEvents = cluster.createClusterEvents(basics, { bus, control, swarm, globalNetworks })
  return { swarm, control, peers, replicator, standby, probes, probeStart, agent, globalNetworks, clusterEvents }
}

/** Creates the features that no other part needs, except the API. A new feature of the node adds one line. */
function createFeatures(features: Features, parts: MemberParts) {
  const { engine, images, plugins, volumes } = parts
  // These decide whether a task may start, or get an address.
  for (const part of [parts.attachments, parts.conditions, parts.probes]) features.addEssential(part)
  for (const [name, part] of Object.entries({ volumes, engine, images, plugins: plugins.managed.quarantine }))
    features.add(name, () => ({ warnings: () => part.warnings() }))
  features.add('events of the cluster', () => parts.clusterEvents)
  const usage = features.add('usage samples', (basics) => createUsagePart(basics, parts))
  const ofCluster = () => usage.prometheus()
  const metrics = features.add('metrics', (basics) => cluster.createMetrics(basics, { ...parts, ofCluster }))
  const historyStore = cluster.createHistoryStore(features.guardTimers('history store'), parts)
  features.add('history', (basics) => createHistoryPart(basics, { ...parts, historyStore }))
  const logs = features.add('log archive', (basics) => createLogPart(basics, parts))
  const { points, releaseImages } = addDataFeatures(features, parts, historyStore)
  features.add('routes for managers', (basics) => cluster.createNodeRoutes(basics, parts))
  features.add('check of open ports', () => createPortResponder(parts))
  features.add('check of dependents', ({ clock }) => createDependentsPart({ ...parts, clock }))
  const moveChecks = features.add('checks of moves', (basics) => createMoveChecks(basics, engine))
  const status: NodePart = features.add('status', (basics) =>
    createStatusPart(basics, {
      ...parts,
      historyStore,
      places: new PlaceWatch({
        ...parts,
        pointSpace: points.space,
        dataRoot: basics.configuration.dataRoot,
        clock: basics.clock,
      }),
      strains: () => [...usage.samples.saturation.listStrains(), ...engine.listStrains(), ...moveChecks.listStrains()],
      lostPoints: () => parts.losses.list(),
      missingPoints: () => points.periodic.listMissing(),
      warnings: async () => [
        ...(await collectWarnings(features.list({ except: status }))),
        ...parts.plane.notices().flatMap(({ code, message }) => (code === 'record-quarantined' ? message : [])),
      ],
      networkProblems: () => parts.agent.worker?.networkProblems() ?? [],
    }),
  )
  for (const part of watchShortages(features.guardTimers('disk cleanup'), parts.collection)) features.addEssential(part)
  features.add('upgrades and reboots', (basics) => createMachinesPart(basics, parts))
  features.add('task logs', () => ({ workerFeature: taskLogs }))
  const listMovable = () => moveChecks.list()
  features.add('usage reports', () => ({ workerFeature: usageReports(parts.proxy, usage.samples, listMovable) }))
  features.add('pressure relief', () => ({ workerFeature: pressureRelief(engine) }))
  features.add('links of tasks', () => ({ workerFeature: taskLinks(parts.plane) }))
  features.add('HTTP routes', () => ({ workerFeature: httpRoutes(parts.proxy) }))
  addPluginsAndQueries(features, parts)
  return { features: features.list(), metrics, historyStore, logs, releaseImages, points }
}

function addDataFeatures(features: Features, parts: MemberParts, historyStore: ManagerHistoryStore) {
  const { replicator, volumes } = parts
  features.add('backups', (basics) =>
    createBackupPart(basics, {
      ...parts,
      historyStore,
      snapshot: (names) => replicator.snapshot(names),
      makeRoom: (directory, bytes, purpose) => points.space.makeRoomIn(directory, bytes, purpose),
    }),
  )
  const { points } = features.add('restore points', (basics) => createRestorePoints(basics, parts))
  const settlePool = () => replicator.points.settle()
  features.add('guard of previews', (basics) => createPreviewGuard(basics, { ...parts, settlePool }))
  features.add('pruning of nodes', () => createNodePrune(parts))
  features.add('history of volumes', (basics) => createVolumeHistory(basics, { ...parts, points }))
  features.addEssential({ start: () => releaseImages.protect() })
  const releaseImages = features.add('images of releases', (basics) => createReleaseImagesPart(basics, parts))
  features.add('replication', () => replicationFeature(replicator, parts.standby))
  features.add('moves of volumes', (basics) =>
    createVolumeMoves(basics, {
      ...parts,
      makeRoom: (directory, bytes) => points.space.makeRoomIn(directory, bytes, 'move'),
    }),
  )
  features.add('check of data', (basics) => createDataResponder(basics, parts))
  features.add('check of directories', (basics) => createDirectoryResponder(basics, parts))
  features.add('database upgrades', (basics) =>
    createDatabaseUpgrades(basics, {
      ...parts,
      disk: volumes.cluster,
      makeRoom: (directory, bytes) => points.space.makeRoomIn(directory, bytes),
    }),
  )
  return { points, releaseImages }
}

function addPluginsAndQueries(features: Features, parts: MemberParts): void {
  const { devices, describe, globalNetworks } = parts
  features.add('devices', ({ clock }) => ({ start: () => devices.watch(clock, describe), stop: () => devices.stop() }))
  features.add('global networks', () => ({ stop: () => globalNetworks.stop() }))
  features.add('tag queries', (basics) => loopPart(cluster.createTagQueryLoop(basics, parts)))
  features.add('page queries', (basics) => loopPart(cluster.createPageQueryLoop(basics, parts)))
  features.add('port queries', (basics) => loopPart(cluster.createPortQueryLoop(basics, parts)))
  features.add('IPAM queries', (basics) => loopPart(cluster.createIpamQueryLoop(basics, parts)))
}

function listStages(basics: Basics, parts: AllParts, api: NodePart): Stages {
  const { eventLog, plugins, plane, images, volumes, disk, builder, buildkit } = parts
  const { peers, replicator, proxy, features } = parts
  return [
    [eventLog, local.forwardEvents(parts)],
    [{ start: () => plugins.managed.start() }],
    [plane, images, volumes, { stop: () => peers.stop() }],
    [{ stop: (options) => plugins.stop(options) }, replicator],
    [local.enginePart(basics, parts)],
    [{ start: () => plugins.follow() }, { stop: (options) => proxy.stop(options) }],
    [
      disk,
      { start: () => builder.start(), stop: () => builder.stop().then(() => buildkit.stop()) },
      cluster.membershipPart(parts),
      ...features,
      api,
    ],
    [restartAnnouncement(replicator)],
    [cluster.shutdownAnnouncement(parts)],
  ]
}
