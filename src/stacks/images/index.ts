/**
 * Builds the images of releases, brings them to the nodes, and keeps them. docs/design/builds.md describes the design.
 *
 * The leader's essaimd coordinates: `coordinator.ts` asks the store for the next step, and `remote-build.ts`,
 * `delivery.ts` and `keeper.ts` carry it out. Every node serves the calls of `node-builds.ts`, `node-images.ts` and
 * `files.ts`.
 *
 * Promises:
 * - No file, step or cache mount of one stack's build reaches the build of another.
 * - A build reads only the files that its own user has uploaded, and a worker can name only an image that it has.
 * - A build's secrets are only in the memory of its node, and its log does not show them.
 * - A built image is on two nodes before a release uses it, unless no second node takes it within two minutes.
 *
 * The caller passes the store's open work to `ImageCoordinator.follow` while this node is the leader.
 */
import { join } from 'node:path'
import { FileStore } from '../file-trees/index.ts'
import { roomOn } from '../../shared/base/disk-reserve.ts'
import type { ImageComponents } from './contract.ts'
import type { ImageParts } from './parts.ts'
import { ImageCoordinator } from './coordinator.ts'
import { ProjectTrees } from './files.ts'
import { compareImages } from './hidden-files.ts'
import { Keeper } from './keeper.ts'
import { BuildLogs } from './logs.ts'
import { NodeBuilds } from './node-builds.ts'
import { HeldImages } from './node-images.ts'
import { PossessionProofs } from './possession.ts'

export type { ImageComponents } from './contract.ts'

export function createReleaseImages(components: ImageComponents) {
  const { clock, dataRoot } = components
  const store = new FileStore({
    root: join(dataRoot, 'build', 'files'),
    clock,
    roomBytes: async () => roomOn(dataRoot),
    makeRoom: (bytes) => components.disk.makeRoom(bytes),
  })
  const logs = new BuildLogs(components, join(dataRoot, 'build', 'logs'))
  const trees = new ProjectTrees(components, store)
  const parts: ImageParts = { ...components, store, logs, trees, proofs: new PossessionProofs(components) }
  return {
    store,
    logs,
    trees,
    builds: new NodeBuilds(parts),
    images: new HeldImages(parts),
    compareImages: compareImages.bind(undefined, parts),
    coordinator: new ImageCoordinator(parts),
    keeper: new Keeper(parts),
  }
}

export type ReleaseImageWork = ReturnType<typeof createReleaseImages>
