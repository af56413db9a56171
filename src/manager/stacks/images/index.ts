/**
 * The images of releases, as the store sees them. docs/design/builds.md describes the design.
 *
 * The loop of releases calls `startImages`, and waits until `imagesState` has ended. The leader's essaimd does the work
 * in between (src/stacks/images), and stores each result through the calls of `handlers.ts`. So the next leader continues
 * with the first image that is missing.
 *
 * Callers must call `endImages` when a release fails, and remove a `ReleaseImages` object together with its release.
 */
export { listMissingBuilders } from './builders.ts'
export { startImages } from './delivery.ts'
export { createBuildHandlers, type BuildHandlers } from './handlers.ts'
export {
  endImages,
  hasYielded,
  imagesState,
  listContextNeeds,
  provenImages,
  withBuiltImages,
  withImages,
  type ImagesState,
} from './images.ts'
export { planBuilds } from './reuse.ts'
