/** Inserts a release's built images into its service specs, and reports the progress of the builds. */
import {
  Placement,
  type BuildSpec,
  type ImageBuild,
  type Mount,
  type ReleaseImages,
  type ServiceSpec,
} from '../../../../proto/gen/objects.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { isBasePlaceholder, isShippedPlaceholder } from '../../../shared/releases/built-images.ts'

export interface ImagesState {
  readonly state: 'running' | 'done' | 'failed'
  readonly error: string
  /** True if a full disk caused the error. */
  readonly lacksSpace: boolean
  /** The builds run one after another, in this order. The delivery runs when all are `done`. */
  readonly builds: readonly {
    readonly service: string
    readonly state: 'pending' | 'running' | 'done' | 'failed'
    /** True if the build failed because a base image reads files that were not uploaded. */
    readonly lacksFiles: boolean
    /** Such as `on manager2`. */
    readonly progress: string
  }[]
}

const numberOf = ({ id }: ReleaseImages): number => Number(id.slice(id.lastIndexOf('/') + 1))

/** Returns the `ReleaseImages` of a stack's releases, newest first. */
export function imagesOfStack(view: ReadView, stack: string): readonly ReleaseImages[] {
  return view.byName('releaseImages', stack).toSorted((a, b) => numberOf(b) - numberOf(a))
}

/** Replaces the placeholders of the images that the release has built so far. */
export function withBuiltImages(view: ReadView, releaseId: string, spec: ServiceSpec): ServiceSpec {
  return withImages(spec, view.get('releaseImages', releaseId)?.builds ?? [])
}

/** Replaces the image placeholders in a spec with the results of the finished builds. */
export function withImages(spec: ServiceSpec, builds: readonly ImageBuild[]): ServiceSpec {
  const { task } = spec
  if (task?.runtime?.$case !== 'container' || builds.length === 0) return spec
  const find = (name: string) => builds.find((build) => build.name === name && isForServices(build))
  const container = task.runtime.value
  const own = find(container.image)
  const mounts = container.mounts.map((mount) => withMountedImages(mount, (name) => find(name)?.image ?? name))
  const runtime = { $case: 'container', value: { ...container, image: own?.image ?? container.image, mounts } } as const
  if (own === undefined) return { ...spec, task: { ...task, runtime } }
  const platforms = [{ os: 'linux', architecture: own.architecture }]
  return { ...spec, task: { ...task, runtime, placement: { ...(task.placement ?? Placement.create()), platforms } } }
}

function withMountedImages(mount: Mount, replace: (name: string) => string): Mount {
  const { source, volume } = mount
  if (volume?.seed === undefined) return { ...mount, source: replace(source) }
  const seed = { ...volume.seed, image: replace(volume.seed.image), copyImage: replace(volume.seed.copyImage) }
  return { ...mount, volume: { ...volume, seed } }
}

/** Marks the image work as failed. Deletes the specs of unfinished builds, because they contain secrets. */
export function endImages(view: WriteView, releaseId: string, error: string, lacksSpace = false): void {
  const images = view.get('releaseImages', releaseId)
  if (images === undefined || images.ended) return
  const builds = images.builds.map((build) => ({ ...build, spec: undefined }))
  view.update('releaseImages', { ...images, builds, ended: true, error, ...(lacksSpace && { lacksSpace }) })
}

/** Returns the progress of a release's builds and delivery. A release that has neither is `done`. */
export function imagesState(view: ReadView, releaseId: string): ImagesState {
  const images = view.get('releaseImages', releaseId)
  if (images === undefined) return { state: 'done', error: '', lacksSpace: false, builds: [] }
  const builds = images.builds.map((build) => {
    const hostname = view.get('node', build.nodeId)?.description?.hostname
    const progress = hostname === undefined ? '' : `on ${hostname}`
    return {
      service: build.service,
      state: toBuildState(images, build),
      progress,
      lacksFiles: build.image === '' && build.hasTriggers === true,
    }
  })
  return { state: toWorkState(images), error: images.error, lacksSpace: images.lacksSpace === true, builds }
}

function toWorkState({ ended, error }: ReleaseImages): ImagesState['state'] {
  if (!ended) return 'running'
  return error === '' ? 'done' : 'failed'
}

function toBuildState(images: ReleaseImages, build: ImageBuild): ImagesState['state'] | 'pending' {
  if (build.image !== '') return 'done'
  const current = images.builds.find(({ image }) => image === '')
  return build === current ? toWorkState(images) : 'pending'
}

/** Returns the images that were built for the stack's kept releases. Every deployer of the stack may use them. */
export function provenImages(view: ReadView, releaseId: string): readonly string[] {
  const stack = releaseId.slice(0, releaseId.lastIndexOf('/'))
  const builds = imagesOfStack(view, stack).flatMap((images) => images.builds)
  return builds.filter(isForServices).map(({ image }) => image)
}

/**
 * Returns whether services may use the build's image. An image that is only a base for other builds is excluded,
 * because it may contain files that its user never gave to a service.
 */
const isForServices = ({ name, image }: ImageBuild): boolean => image !== '' && !isBasePlaceholder(name)

/** Returns the builds whose images this build uses as contexts. */
export function listParents({ contexts }: BuildSpec, builds: readonly ImageBuild[]): readonly ImageBuild[] {
  const names = Object.values(contexts).flatMap(({ source }) => (source?.$case === 'build' ? source.value : []))
  return names.sort().flatMap((name) => builds.find((build) => build.name === name) ?? [])
}

/**
 * Returns `ReleaseContent.NeedsWholeContext`. A build from before `hasTriggers` was recorded received its whole
 * context, and keeps receiving it until its files change.
 */
export function listContextNeeds(view: ReadView, releaseId: string): Readonly<Record<string, boolean>> {
  const builds = view.get('releaseImages', releaseId)?.builds.filter(({ name }) => !isShippedPlaceholder(name)) ?? []
  const needs = new Map<string, boolean>()
  for (const [service, own] of Map.groupBy(builds, (build) => build.service)) {
    if (own.some(({ hasTriggers, image }) => hasTriggers ?? image !== '')) needs.set(service, true)
    else if (own.every(({ image }) => image !== '')) needs.set(service, false)
  }
  return Object.fromEntries(needs)
}

/** Returns true if the image was built for an old release, and no node has it any more. */
export function isDeletedForSpace(view: ReadView, stack: string, image: string): boolean {
  return imagesOfStack(view, stack).some(({ builds }) => builds.some((build) => build.lost && build.image === image))
}
