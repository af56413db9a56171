/** Decides which images a release must build, and puts the results into the specs of its services. */
import { createHash } from 'node:crypto'
import {
  ImageBuild,
  Placement,
  type ReleaseImages,
  type BuildSpec,
  type ServiceSpec,
} from '../../../proto/gen/objects.ts'
import type { ReadView, WriteView } from '../store/index.ts'

export interface ImagesState {
  readonly state: 'running' | 'done' | 'failed'
  readonly error: string
  /** The builds run one after another, in this order. The delivery runs when all are `done`. */
  readonly builds: readonly {
    readonly service: string
    readonly state: 'pending' | 'running' | 'done' | 'failed'
    /** Such as `on manager2`. */
    readonly progress: string
  }[]
}

/** As in Docker, other values of secrets and other logins are no reason to build again. */
function computeKey(spec: BuildSpec): string {
  const { name, context, dockerfile, target, platform, extraHosts, noNetwork } = spec
  const pairs = [spec.args, spec.labels].map((values) => Object.entries(values).sort())
  const inputs = [name, context, dockerfile, target, platform, extraHosts, noNetwork, pairs]
  return createHash('sha256').update(JSON.stringify(inputs)).digest('hex')
}

const numberOf = ({ id }: ReleaseImages): number => Number(id.slice(id.lastIndexOf('/') + 1))

/** Returns the objects of a stack's releases, newest first. */
export function imagesOfStack(view: ReadView, stack: string): readonly ReleaseImages[] {
  return view.byName('releaseImages', stack).toSorted((a, b) => numberOf(b) - numberOf(a))
}

/**
 * Returns the newest build with the same inputs. Returns undefined if its release has failed to deliver the images,
 * because they may be lost.
 */
function findKnown(view: ReadView, stack: string, spec: BuildSpec): ImageBuild | undefined {
  if (spec.noCache || spec.pull) return undefined
  const key = computeKey(spec)
  const isBuilt = ({ image }: ImageBuild): boolean => image !== ''
  const isSame = (build: ImageBuild): boolean => build.key === key && isBuilt(build)
  const newest = imagesOfStack(view, stack).find(({ builds }) => builds.some(isSame))
  return newest?.error !== '' && newest?.builds.every(isBuilt) ? undefined : newest?.builds.find(isSame)
}

/** Replaces the placeholders of images that need no build, because a kept release has built them from the same inputs. */
export function withKnownImages(
  view: ReadView,
  stack: string,
  builds: readonly BuildSpec[],
  spec: ServiceSpec,
): ServiceSpec {
  return withImages(
    spec,
    builds.flatMap((build) => findKnown(view, stack, build) ?? []),
  )
}

/** Replaces the placeholders of the images that the release has built so far. */
export function withBuiltImages(view: ReadView, releaseId: string, spec: ServiceSpec): ServiceSpec {
  return withImages(spec, view.get('releaseImages', releaseId)?.builds ?? [])
}

function withImages(spec: ServiceSpec, builds: readonly ImageBuild[]): ServiceSpec {
  const { task } = spec
  if (task?.runtime?.$case !== 'container' || builds.length === 0) return spec
  const find = (name: string) => builds.find((build) => build.name === name && build.image !== '')
  const container = task.runtime.value
  const own = find(container.image)
  const mounts = container.mounts.map((mount) => ({ ...mount, source: find(mount.source)?.image ?? mount.source }))
  const runtime = { $case: 'container', value: { ...container, image: own?.image ?? container.image, mounts } } as const
  if (own === undefined) return { ...spec, task: { ...task, runtime } }
  const platforms = [{ os: 'linux', architecture: own.architecture }]
  return { ...spec, task: { ...task, runtime, placement: { ...(task.placement ?? Placement.create()), platforms } } }
}

/** Returns an earlier build with the same inputs, or else a new one. */
export function toImageBuild(view: ReadView, stack: string, spec: BuildSpec): ImageBuild {
  const { name, service } = spec
  return findKnown(view, stack, spec) ?? ImageBuild.fromPartial({ name, service, spec, key: computeKey(spec) })
}

/** Ends the work, and forgets the secrets of builds that have not run. @param error '' if it has succeeded */
export function endImages(view: WriteView, releaseId: string, error: string): void {
  const images = view.get('releaseImages', releaseId)
  if (images === undefined || images.ended) return
  const builds = images.builds.map((build) => ({ ...build, spec: undefined }))
  view.update('releaseImages', { ...images, builds, ended: true, error })
}

export function imagesState(view: ReadView, releaseId: string): ImagesState {
  const { builds = [], ended = true, error = '' } = view.get('releaseImages', releaseId) ?? {}
  const state = !ended ? 'running' : error === '' ? 'done' : 'failed'
  const current = builds.find(({ image }) => image === '')
  return {
    state,
    error,
    builds: builds.map((build) => {
      const hostname = view.get('node', build.nodeId)?.description?.hostname
      return {
        service: build.service,
        state: build.image !== '' ? 'done' : build === current ? state : 'pending',
        progress: hostname === undefined ? '' : `on ${hostname}`,
      }
    }),
  }
}

/** Returns the images that were built for the stack's kept releases. Every deployer of the stack may use them. */
export function provenImages(view: ReadView, releaseId: string): readonly string[] {
  const stack = releaseId.slice(0, releaseId.lastIndexOf('/'))
  return imagesOfStack(view, stack).flatMap(({ builds }) => builds.flatMap(({ image }) => image || []))
}
