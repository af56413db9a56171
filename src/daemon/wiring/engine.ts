/** Creates the parts that run the node's own containers. They work without a swarm. */
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Buildkit } from '../../engine/build/buildkit/index.ts'
import type { Builder } from '../../engine/build/index.ts'
import { createContainerEngine, type ContainerEngine, type EngineOptions } from '../../engine/index.ts'
import { createNetworkPlane, type NetworkPlane } from '../../overlay/index.ts'
import { volumePlugins, withNetworkPlugins } from '../../engine/plugins/index.ts'
import type { DeviceCatalog } from '../../runtime/cdi/index.ts'
import { createImages } from '../../runtime/image/index.ts'
import { Volumes } from '../../runtime/volume/index.ts'
import { engineSettings, findRemappedIds, networkSettings, registryOptions } from '../config/part-settings.ts'
import type { Space } from '../../shared/base/disk-limits.ts'
import { diskSpace, diskSpaceSync } from '../../shared/base/disk-reserve.ts'
import type { Place } from '../../shared/disk/plan.ts'
import { DiskCollection } from '../disk/collection.ts'
import type { Losses } from '../disk/losses.ts'
import { registerSpareImages } from '../disk/spare-images.ts'
import { DiskWatch } from '../disk/watch.ts'
import type { EventBus } from '../events/event-bus.ts'
import type { Basics, NodePart } from '../node-part.ts'
import type { NetworkAttachments } from '../node/network-attachments.ts'
import { programFile } from '../paths.ts'
import { NodePlugins } from '../plugins/node-plugins.ts'
import type { MachineFacts } from './machine.ts'

type ImageStores = ReturnType<typeof createImages>
export type NodeImages = ImageStores['images']

/** Sends the node's current description to the managers. */
export type Describe = () => void

export function createPlugins(
  basics: Basics,
  needs: { bus: EventBus; describe: Describe; engine(): ContainerEngine; volumes(): Volumes; plane(): NetworkPlane },
): NodePlugins {
  const { dataRoot, execRoot } = basics.configuration
  return new NodePlugins({
    dataRoot,
    execRoot,
    clock: basics.clock,
    bus: needs.bus,
    logger: basics.logger.child({ part: 'plugins' }),
    faults: basics.faults,
    registry: registryOptions(basics),
    host: () => needs.engine().host(join(execRoot, 'plugins', 'runtime')),
    volumes: needs.volumes,
    networks: () => needs.plane().networks(),
    authorizers: () => basics.configuration.authorizationPlugins,
    onChange: needs.describe,
  })
}

export function createVolumes(
  { configuration, clock, logger, faults }: Basics,
  needs: { plugins: NodePlugins },
): Volumes {
  return new Volumes({
    dataRoot: configuration.dataRoot,
    clock,
    logger: logger.child({ part: 'volumes' }),
    faults,
    plugins: volumePlugins(needs.plugins.catalog),
  })
}

export function createPlane(
  { configuration, clock, logger, faults }: Basics,
  needs: { plugins: NodePlugins },
): NetworkPlane {
  const { dataRoot, execRoot } = configuration
  const plane = createNetworkPlane({
    execRoot,
    stateDir: join(dataRoot, 'network'),
    clock,
    logger: logger.child({ part: 'network' }),
    faults,
    threadUrl: pathToFileURL(programFile('overlay-thread.js', '../overlay/thread.ts')),
    ...networkSettings(configuration),
  })
  return withNetworkPlugins(
    { plane, clock, logger: logger.child({ part: 'plugins' }), faults, catalog: () => needs.plugins.catalog },
    join(dataRoot, 'network-plugins'),
  )
}

export function createImageStores(
  basics: Basics,
  { usersOf }: Pick<Parameters<typeof createImages>[0], 'usersOf'>,
): ImageStores {
  return createImages({
    dataRoot: basics.configuration.dataRoot,
    clock: basics.clock,
    logger: basics.logger.child({ part: 'images' }),
    faults: basics.faults,
    usersOf,
    registry: registryOptions(basics),
    trustedRoot: basics.configuration.sigstoreTrustedRoot,
  })
}

interface EngineNeeds extends Pick<ImageStores, 'images' | 'snapshots'> {
  readonly machine: MachineFacts
  readonly volumes: Volumes
  readonly plane: NetworkPlane
  readonly devices: DeviceCatalog
  readonly attachments: NetworkAttachments
  readonly beforeStart: NonNullable<EngineOptions['beforeStart']>
  readonly isNodeImpaired: NonNullable<EngineOptions['isNodeImpaired']>
  readonly mayTaskRunAgain: NonNullable<EngineOptions['mayTaskRunAgain']>
  readonly keepLog: NonNullable<EngineOptions['keepLog']>
  readonly onAction: NonNullable<EngineOptions['onAction']>
}

export function createEngine(basics: Basics, { machine, attachments, ...needs }: EngineNeeds): ContainerEngine {
  const { configuration, clock, logger, faults } = basics
  return createContainerEngine({
    ...needs,
    dataRoot: configuration.dataRoot,
    execRoot: configuration.execRoot,
    clusterNetworks: attachments,
    remappedIds: findRemappedIds(configuration),
    clock,
    logger: logger.child({ part: 'engine' }),
    faults,
    runtimes: Object.fromEntries(machine.runtimes),
    ...engineSettings(configuration),
    apparmor: machine.hostInfo.apparmor,
    get defaultRuntime() {
      return basics.configuration.defaultRuntime
    },
  })
}

export function enginePart(basics: Basics, { engine }: { engine: ContainerEngine }): NodePart {
  return {
    start: () => engine.start(),
    async stop({ withMachine }) {
      if (withMachine) await engine.endContainers(basics.configuration.shutdownTimeoutSeconds * 1000)
      await engine.stop()
    },
  }
}

export function createBuildkit(
  { configuration, clock, logger }: Basics,
  { machine, builder }: { machine: MachineFacts; builder: Builder },
): Buildkit {
  return new Buildkit({
    builder,
    clock,
    logger: logger.child({ part: 'buildkit' }),
    historyDirectory: join(configuration.dataRoot, 'build', 'history'),
    version: machine.version.product,
  })
}

export function createCollection(
  { configuration, clock, logger }: Basics,
  needs: {
    engine: ContainerEngine
    images: NodeImages
    volumes: Volumes
    losses: Losses
    measurePool(): Space | undefined
  },
): DiskCollection {
  const { dataRoot, collectAt } = configuration
  const paths = { root: dataRoot, disk: join(dataRoot, 'volumes') }
  const measure = (place: Place): Space =>
    place === 'pool' ? (needs.measurePool() ?? { freeBytes: 0, totalBytes: 0 }) : diskSpaceSync(paths[place])
  const isOneDisk = (): boolean => statSync(paths.root).dev === statSync(paths.disk).dev
  const settle = async (): Promise<void> => {
    await Promise.all([needs.images.settleDeletions(), needs.volumes.settleDeletions()])
  }
  const alert = (what: string) => needs.losses.add(what)
  const collection = new DiskCollection(
    { measure, isOneDisk, settle, alert, logger: logger.child({ part: 'collection' }) },
    collectAt,
  )
  registerSpareImages(collection, { ...needs, clock, dataRoot })
  return collection
}

export function createDiskWatch(
  { configuration: { dataRoot }, clock, logger }: Basics,
  { machine, bus, describe }: { machine: MachineFacts; bus: EventBus; describe: Describe },
): DiskWatch {
  return new DiskWatch({
    space: () => diskSpace(dataRoot),
    clock,
    logger: logger.child({ part: 'disk' }),
    onChange(isNearlyFull, { freeBytes }) {
      logger.warn({ dataRoot, freeBytes }, isNearlyFull ? 'the disk is nearly full' : 'the disk has free space again')
      bus.emit('daemon', isNearlyFull ? 'disk_nearly_full' : 'disk_has_room', machine.id, {
        path: dataRoot,
        freeBytes: String(freeBytes),
      })
      describe()
    },
  })
}

/** Publishes the events of containers, images and volumes for `docker events`. */
export function forwardEvents(needs: {
  bus: EventBus
  engine: ContainerEngine
  images: NodeImages
  volumes: Volumes
  describe: Describe
}): NodePart {
  const { bus, engine, images, volumes, describe } = needs
  const subscriptions = [
    engine.events((event) => bus.publish(event)),
    images.onEvent((event) => bus.emit('image', event.action, event.id, event.attributes)),
    volumes.onEvent((event) => {
      bus.emit('volume', event.action, event.id, event.attributes)
      if (event.action === 'create' || event.action === 'destroy') describe()
    }),
  ]
  return {
    stop() {
      for (const unsubscribe of subscriptions) unsubscribe()
    },
  }
}
