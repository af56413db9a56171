/**
 * Tracks the images of releases in the store. docs/design/builds.md describes the design.
 *
 * A release calls `startImages`, and waits until `imagesState` is no longer `running`. Meanwhile the leader's essaimd
 * builds and delivers the images (src/stacks/images). It stores each result through `handlers.ts`, so a new leader
 * continues with the first missing image.
 *
 * Callers must call `endImages` when a release fails, and remove a `ReleaseImages` object together with its release.
 */
export { listMissingBuilders } from './builders.ts'
export { startImages } from './delivery.ts'
export { createBuildHandlers, type BuildHandlers } from './handlers.ts'
export {
  endImages,
  isDeletedForSpace,
  imagesOfStack,
  imagesState,
  listContextNeeds,
  provenImages,
  withBuiltImages,
  withImages,
  type ImagesState,
} from './images.ts'
export { findPresentBuild } from './present.ts'
export { planBuilds, seemsLost } from './reuse.ts'
