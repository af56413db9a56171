/** Puts the results of a release's builds into the specs of its services, and tells how far the builds are. */
import {
  Placement,
  type BuildSpec,
  type ImageBuild,
  type ReleaseImages,
  type ServiceSpec,
} from '../../../../proto/gen/objects.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { isBasePlaceholder, isShippedPlaceholder } from '../../../shared/base/built-images.ts'

export interface ImagesState {
  readonly state: 'running' | 'done' | 'failed'
  readonly error: string
  /** A full disk is to blame for the error. */
  readonly lacksSpace: boolean
  /** The builds run one after another, in this order. The delivery runs when all are `done`. */
  readonly builds: readonly {
    readonly service: string
    readonly state: 'pending' | 'running' | 'done' | 'failed'
    /** It has failed because a base image reads files that were not uploaded. */
    readonly lacksFiles: boolean
    /** Such as `on manager2`. */
    readonly progress: string
  }[]
}

const numberOf = ({ id }: ReleaseImages): number => Number(id.slice(id.lastIndexOf('/') + 1))

/** Returns the objects of a stack's releases, newest first. */
export function imagesOfStack(view: ReadView, stack: string): readonly ReleaseImages[] {
  return view.byName('releaseImages', stack).toSorted((a, b) => numberOf(b) - numberOf(a))
}

/** Replaces the placeholders of the images that the release has built so far. */
export function withBuiltImages(view: ReadView, releaseId: string, spec: ServiceSpec): ServiceSpec {
  return withImages(spec, view.get('releaseImages', releaseId)?.builds ?? [])
}

/** Replaces the placeholders of those builds that have an image. */
export function withImages(spec: ServiceSpec, builds: readonly ImageBuild[]): ServiceSpec {
  const { task } = spec
  if (task?.runtime?.$case !== 'container' || builds.length === 0) return spec
  const find = (name: string) => builds.find((build) => build.name === name && isForServices(build))
  const container = task.runtime.value
  const own = find(container.image)
  const mounts = container.mounts.map((mount) => ({ ...mount, source: find(mount.source)?.image ?? mount.source }))
  const runtime = { $case: 'container', value: { ...container, image: own?.image ?? container.image, mounts } } as const
  if (own === undefined) return { ...spec, task: { ...task, runtime } }
  const platforms = [{ os: 'linux', architecture: own.architecture }]
  return { ...spec, task: { ...task, runtime, placement: { ...(task.placement ?? Placement.create()), platforms } } }
}

/** Ends the work as failed, and forgets the secrets of builds that have not run. */
export function endImages(view: WriteView, releaseId: string, error: string, lacksSpace = false): void {
  const images = view.get('releaseImages', releaseId)
  if (images === undefined || images.ended) return
  const builds = images.builds.map((build) => ({ ...build, spec: undefined }))
  view.update('releaseImages', { ...images, builds, ended: true, error, ...(lacksSpace && { lacksSpace }) })
}

/** A release without builds and deliveries is `done`. */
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

/** An image that only other builds use may have files of its author that no service has got. */
const isForServices = ({ name, image }: ImageBuild): boolean => image !== '' && !isBasePlaceholder(name)

/** Returns those of a release's builds from whose images this one is made. */
export function listParents({ contexts }: BuildSpec, builds: readonly ImageBuild[]): readonly ImageBuild[] {
  const names = Object.values(contexts).flatMap(({ source }) => (source?.$case === 'build' ? source.value : []))
  return names.sort().flatMap((name) => builds.find((build) => build.name === name) ?? [])
}

/** Returns `ReleaseContent.NeedsWholeContext`. An old build had its whole context, and keeps it until its files change. */
export function listContextNeeds(view: ReadView, releaseId: string): Readonly<Record<string, boolean>> {
  const builds = view.get('releaseImages', releaseId)?.builds.filter(({ name }) => !isShippedPlaceholder(name)) ?? []
  const needs = new Map<string, boolean>()
  for (const [service, own] of Map.groupBy(builds, (build) => build.service)) {
    if (own.some(({ hasTriggers, image }) => hasTriggers ?? image !== '')) needs.set(service, true)
    else if (own.every(({ image }) => image !== '')) needs.set(service, false)
  }
  return Object.fromEntries(needs)
}

/** Returns true for a built image of an old release that no node has any more. */
export function hasYielded(view: ReadView, stack: string, image: string): boolean {
  return imagesOfStack(view, stack).some(({ builds }) => builds.some((build) => build.lost && build.image === image))
}
