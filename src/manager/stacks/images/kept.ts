/** Lists the images and uploads that nodes must keep for the stored releases, and the nodes that can hold them. */
import type { KeptImages } from '../../../../proto/gen/builds.ts'
import {
  ReleaseOrigin,
  ReleaseState,
  TaskState,
  type Release,
  type ReleaseImages,
  type Service,
  type ServiceSpec,
} from '../../../../proto/gen/objects.ts'
import { ADMIN } from '../../../shared/access/index.ts'
import { findTaskCause } from '../../../shared/causes/tasks.ts'
import { imagesIn } from '../../../shared/service-spec/lookups.ts'
import { toUploadScope } from '../../../shared/releases/built-images.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { listUploadDigests } from '../../../shared/releases/uploads.ts'
import { isEffective } from '../../facts/effective-releases.ts'
import type { ReadView } from '../../store/index.ts'
import type { ReleaseInputs } from '../../../shared/api-types/releases.ts'
import { digestIn } from '../../../shared/syntax/image-reference.ts'
import { listKeepingManagers, listKeepingWorkers, listRunners } from './nodes.ts'
import { toWorkKey } from './work.ts'

/** Keeps the requests to the nodes small. Trees beyond this number can be deleted an hour after their last use. */
const MAX_SPARE_TREES = 1_000

export function listKeptImages(view: ReadView): KeptImages {
  const releases = listNewestFirst(view)
  const carriedOut = releases.filter(({ origin }) => origin !== ReleaseOrigin.SERVICES)
  const services = [...view.list('service')]
  const listSpecs = (of: readonly Release[]) => of.flatMap((release) => listReleaseSpecs(view, release))
  const stackSpecs = services.flatMap(({ spec }) => (spec?.annotations?.labels[STACK_LABEL] ? spec : []))
  const works = [...view.list('releaseImages')]
  const builds = works.flatMap((work) => work.builds)
  return {
    references: unique(releases.flatMap((release) => listReleaseImages(view, release))),
    ofServices: unique(listServiceSpecs(view).flatMap(listPinnedImages)),
    stacks: unique(releases.map(({ stack }) => stack)),
    uploadScopes: unique(works.flatMap(listUploadScopes)),
    workKeys: works.map(toWorkKey),
    keeperIds: listKeepingManagers(view),
    workers: listNodesByImage(view, listSpecs(releases), listKeepingWorkers),
    runners: listNodesByImage(view, [...stackSpecs, ...listSpecs(carriedOut)], listRunners),
    awaited: unique(services.flatMap((service) => (awaitsImage(view, service) ? listPinnedImages(service.spec) : []))),
    ...listSpare(view),
    building: builds.filter(({ spec }) => spec !== undefined).map(({ name }) => name),
  }
}

/** Failed tasks stay in the history, so they count only while the service lacks a task. */
function awaitsImage(view: ReadView, { id }: Service): boolean {
  const tasks = [...view.tasks({ serviceId: id })]
  return (
    tasks.some(
      ({ desiredState, status }) => desiredState <= TaskState.RUNNING && status?.state !== TaskState.RUNNING,
    ) && tasks.some(({ status }) => findTaskCause(status)?.code === 'no-such-image')
  )
}

const listNewestFirst = (view: ReadView): readonly Release[] =>
  [...view.list('release')].sort((a, b) => (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0))

/** Returns the images and uploaded trees that nodes may delete when disk space is low. */
export function listSpare(view: ReadView): Pick<KeptImages, 'spareImages' | 'spareTrees'> {
  const releases = listNewestFirst(view)
  const stacks = [...Map.groupBy(releases, ({ stack }) => stack).values()]
  const needed = stacks.flatMap((ofStack) => listNeededReleases(view, ofStack))
  const neededSpecs = [...view.list('service')].flatMap(({ spec, previousSpec }) => [spec, previousSpec])
  const listImages = (of: readonly Release[], specs: readonly (ServiceSpec | undefined)[]): ReadonlySet<string> => {
    const references = [
      ...of.flatMap((release) => listReleaseImages(view, release)),
      ...specs.flatMap(listPinnedImages),
    ]
    return new Set(references.map(digestIn))
  }
  const listTrees = (of: readonly Release[]): ReadonlySet<string> =>
    new Set(of.flatMap((release) => listUploads(view, release)))
  return {
    spareImages: [
      ...listImages(releases, listServiceSpecs(view)).difference(listImages(needed, neededSpecs)),
    ].reverse(),
    spareTrees: [...listTrees(releases).difference(listTrees(needed))].slice(0, MAX_SPARE_TREES).reverse(),
  }
}

/**
 * Returns the releases of a stack whose images must not be deleted. A rollback may return to the last complete release,
 * or to one that only a side service has failed.
 */
function listNeededReleases(view: ReadView, releases: readonly Release[]): readonly Release[] {
  const open = releases.filter(({ state }) => state === ReleaseState.RUNNING || state === ReleaseState.REVERTING)
  const complete = releases.filter(({ state }) => state === ReleaseState.COMPLETE)
  return [...open, ...selectLastVersions(view, complete), ...selectLastVersions(view, releases.filter(isEffective))]
}

/** Returns the newest of the releases, and the earlier ones back to the last one with different images. */
function selectLastVersions(view: ReadView, releases: readonly Release[]): readonly Release[] {
  const newestFirst = releases.toSorted((a, b) => b.number - a.number)
  const [running, ...earlier] = newestFirst
  if (running === undefined) return []
  const listImages = (release: Release): readonly string[] => listReleaseSpecs(view, release).flatMap(listPinnedImages)
  // A rollback does not return to the release of a build or a command.
  const deployed = newestFirst.filter(({ origin }) => origin !== ReleaseOrigin.BUILD && origin !== ReleaseOrigin.RUN)
  const runningImages = listImages(deployed[0] ?? running)
  const lastGood = earlier.findIndex(
    (release) => deployed.includes(release) && listImages(release).some((image) => !runningImages.includes(image)),
  )
  // Keep the releases in between too. A release that only scaled a service has no builds, so the base images are
  // recorded in an earlier release.
  return [running, ...(lastGood === -1 ? earlier : earlier.slice(0, lastGood + 1))]
}

function listUploads(view: ReadView, { id }: Release): readonly string[] {
  const inputs = JSON.parse(view.get('releaseContent', id)?.inputsJson || '{}') as ReleaseInputs
  return listUploadDigests(inputs)
}

const unique = (values: readonly string[]): readonly string[] => [...new Set(values)]

const listPinnedImages = (spec: ServiceSpec | undefined): readonly string[] =>
  imagesIn(spec?.task).filter((image) => image.includes('@'))

const listUploadScopes = ({ stack, builds }: ReleaseImages): readonly string[] =>
  builds.map(({ uploaderId = ADMIN }) => toUploadScope(stack, uploaderId))

const listReleaseSpecs = (view: ReadView, { id }: Release): readonly ServiceSpec[] =>
  view.get('releaseContent', id)?.services.flatMap(({ spec }) => spec ?? []) ?? []

/** Returns the images of the release's services, the results of its builds, and their base images. */
function listReleaseImages(view: ReadView, release: Release): readonly string[] {
  const builds = view.get('releaseImages', release.id)?.builds ?? []
  const ofBuilds = builds.flatMap(({ image, bases }) => [image, ...Object.values(bases)])
  return [...listReleaseSpecs(view, release).flatMap(listPinnedImages), ...ofBuilds.filter((image) => image !== '')]
}

/** Returns the current specs of all services, and the earlier specs to which they can roll back. */
function listServiceSpecs(view: ReadView): readonly (ServiceSpec | undefined)[] {
  const current = [...view.list('service')].flatMap(({ spec, previousSpec }) => [spec, previousSpec])
  const versions = [...view.list('serviceVersions')].flatMap((each) => each.versions)
  return [...current, ...versions.map(({ spec }) => spec)]
}

/** Maps each image to the nodes that `listNodes` returns for the newest spec with that image. */
function listNodesByImage(
  view: ReadView,
  newestFirst: readonly ServiceSpec[],
  listNodes: (view: ReadView, spec: ServiceSpec) => readonly string[],
): KeptImages['workers'] {
  const specs = new Map<string, ServiceSpec>()
  for (const spec of newestFirst.toReversed()) for (const image of listPinnedImages(spec)) specs.set(image, spec)
  return Object.fromEntries([...specs].map(([image, spec]) => [image, { ids: listNodes(view, spec) }]))
}
