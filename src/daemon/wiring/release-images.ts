/** Connects src/stacks/images to the daemon. Its code is loaded when the node first takes part in a release. */
import { join } from 'node:path'
import { localNetworkRequest } from '../../api/convert/networks.ts'
import { releaseBuildRoutes, type ReleaseBuildDeps } from '../../api/routes/stacks/release-builds.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { Lazy } from '../../shared/base/lazy.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { NetworkPlane } from '../../overlay/index.ts'
import { OPTION_INTER_CONTAINER } from '../../overlay/plan/model.ts'
import type { PeerLayer } from '../../shared/peer/index.ts'
import type { ImageComponents, ReleaseImageWork } from '../../stacks/images/index.ts'
import { readKept } from '../../stacks/images/kept-file.ts'
import type { DiskCollection } from '../disk/collection.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { TermLoop } from '../node/term-loop.ts'
import { createBlobSources } from '../node/node-routes.ts'
import type { SwarmNode } from '../node/swarm.ts'
import { otherNodes } from '../serve-api/api-routes.ts'
import { createImageNames } from '../users/image-names.ts'

interface ReleaseImageNeeds extends Pick<ImageComponents, 'control' | 'builder' | 'images' | 'snapshots'> {
  readonly peers: PeerLayer
  readonly swarm: SwarmNode
  readonly plane: NetworkPlane
  readonly collection: DiskCollection
}

type Upload = ReleaseBuildDeps['upload']
type Load = () => Promise<ReleaseImageWork>

const RECONNECT_MS = 1_000
/** An image that has lost a copy gets a new one within this time. */
const KEEP_PERIOD_MS = 60_000
const BUILD_NETWORK = 'essaim-builds'

/** The images of old releases come last, because a rollback needs them. */
function registerCaches(
  { collection, images }: ReleaseImageNeeds,
  { dataRoot, hasFiles, load }: { dataRoot: string; hasFiles: () => boolean; load: Load },
): void {
  collection.register('caches', { deleteOne: async () => hasFiles() && (await load()).store.deleteIdle() })
  collection.register('caches', {
    deleteOne: async () => hasFiles() && (await load()).images.removeOldestStage(),
    measure: async () => (hasFiles() ? (await load()).images.measureStages() : 0),
  })
  collection.register('caches', {
    deleteOne: () => untilDiskResponds(dataRoot).then(() => images.spare.removeOldest()),
    measure: () => images.spare.measure(),
  })
}

interface ReleaseImagesPart extends NodePart {
  readonly upload: Upload
  /** Protects the images that the node keeps for releases. Call it before anything may delete images. */
  protect(): void
}

export function createReleaseImagesPart(basics: Basics, needs: ReleaseImageNeeds): ReleaseImagesPart {
  const { clock, configuration, faults } = basics
  const { control, peers, swarm, images, plane, collection } = needs
  const { dataRoot } = configuration
  const logger = basics.logger.child({ part: 'builds' })
  const networkChanges = new SerialQueue()
  const components: ImageComponents = {
    ...needs,
    ...{ clock, logger, faults, dataRoot },
    names: createImageNames(images, otherNodes({ peers, swarm, clock })),
    nodeId: () => swarm.identity()?.nodeId ?? '',
    blobSources: createBlobSources(peers, clock),
    disk: collection,
    isolatedNetwork: () => networkChanges.run(() => ensureBuildNetwork(plane)),
    onNeedsChanged: () => keeping.kick(),
  }
  const releaseImages = new Lazy<ReleaseImageWork>(() =>
    import('../../stacks/images/index.ts').then(({ createReleaseImages }) => createReleaseImages(components)),
  )
  const { load } = releaseImages
  const { watching, keeping } = createLoops(components, swarm, load)
  serveCalls(peers, load)
  const hasFiles = (): boolean => pathExists(join(dataRoot, 'build', 'files'))
  registerCaches(needs, { dataRoot, hasFiles, load })
  const upload: Upload = async (tree, pack) => (await load()).trees.upload(tree, pack)
  return {
    upload,
    protect: () => images.protect(readKept(dataRoot)),
    workerFeature: () => ({
      async leave() {
        if (hasFiles() || readKept(dataRoot).length > 0) await (await load()).images.leave()
      },
    }),
    start() {
      watching.start()
      keeping.start()
    },
    async stop() {
      await Promise.all([watching.stop(), keeping.stop()])
      await (await releaseImages.ifLoaded())?.builds.stop()
    },
    routes: releaseBuildRoutes({
      control,
      upload,
      readLog: async (key, offset, signal) => (await load()).logs.read(key, offset, signal),
    }),
  }
}

async function ensureBuildNetwork(plane: NetworkPlane): Promise<string> {
  const request = { Name: BUILD_NETWORK, Options: { [OPTION_INTER_CONTAINER]: 'false' } }
  const present = plane.networks().find(({ name, scope }) => name === BUILD_NETWORK && scope === 'local')
  return (present ?? (await plane.createNetwork(localNetworkRequest(request)))).id
}

function serveCalls(peers: PeerLayer, load: Load): void {
  const done = (): Record<string, never> => ({})
  peers.onCall('files.has', async (request) => (await load()).trees.has(request))
  peers.onCall('files.send', async (request, { signal }) => (await load()).trees.send(request, signal).then(done))
  peers.onStream('files.receive', async (request, context) => (await load()).trees.receive(request, context))
  peers.onStream('build.run', async (request, context) => (await load()).builds.serve(request, context))
  peers.onCall('build.cancel', ({ key }) =>
    load()
      .then(({ builds }) => builds.cancel(key))
      .then(done),
  )
  peers.onCall('build.log', async ({ key, offset }) => (await load()).logs.readOwn(key, offset).toString('base64'))
  peers.onCall('build.copy-log', async ({ key }, { signal }) => (await load()).logs.copy(key, signal).then(done))
  peers.onCall('images.find', async ({ reference }) => (await load()).images.find(reference))
  peers.onCall('images.compare', async (request, { signal }) => (await load()).compareImages(request, signal))
  peers.onCall('images.fetch', async (source, { signal }) => (await load()).images.fetch(source, signal).then(done))
  peers.onCall('images.list', async () => (await load()).images.list())
  peers.onStream('images.keep', async (_, context) => (await load()).images.keep(context))
}

/** Returns the loops that run the coordinator and the keeper while this node is the leader. */
function createLoops({ clock, logger, faults, control }: ImageComponents, swarm: SwarmNode, load: Load) {
  const createLoop = (periodMs: number, run: (signal: AbortSignal) => Promise<void>): TermLoop =>
    new TermLoop({ clock, logger, faults }, swarm, {
      part: 'work on the images of releases',
      failed: 'cannot work on the images of releases',
      periodMs,
      // The calls fail whenever the manager stops or has no majority, so this is no warning.
      round: (signal) =>
        run(signal).catch((error: unknown) =>
          logger.debug({ reason: messageOf(error) }, 'the work on the images of releases is interrupted'),
        ),
    })
  const watching = createLoop(RECONNECT_MS, async (signal) => {
    let work: ReleaseImageWork | undefined
    try {
      for await (const { works } of control.watchImageWork({}, signal)) {
        if (works.length > 0) work ??= await load()
        work?.coordinator.follow(works)
      }
    } finally {
      await work?.coordinator.resign()
    }
  })
  /** After the last release is gone, the nodes still have to remove its leftovers. */
  let hasSeenReleases = false
  const keeping = createLoop(KEEP_PERIOD_MS, async (signal) => {
    if (!hasSeenReleases) {
      const { stacks, awaited } = await control.listKeptImages({}, signal)
      hasSeenReleases = stacks.length > 0
      if (!hasSeenReleases && awaited.length === 0) return
    }
    await (await load()).keeper.round(signal)
  })
  return { watching, keeping }
}
