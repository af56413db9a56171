/** Lists what the nodes must keep for the stored releases, and which nodes can take a copy. */
import type { KeptImages } from '../../../../proto/gen/builds.ts'
import { ReleaseOrigin, type Release, type ReleaseImages, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { ADMIN, imagesIn } from '../../../shared/access/index.ts'
import { toUploadScope } from '../../../shared/base/built-images.ts'
import type { ReadView } from '../../store/index.ts'
import { listKeepingManagers, listKeepingWorkers, listRunners } from './nodes.ts'
import { toWorkKey } from './work.ts'

export function listKeptImages(view: ReadView): KeptImages {
  const releases = [...view.list('release')].sort((a, b) => b.createdAtMs - a.createdAtMs)
  const carriedOut = releases.filter(({ origin }) => origin !== ReleaseOrigin.SERVICES)
  const works = [...view.list('releaseImages')]
  const builds = works.flatMap((work) => work.builds)
  return {
    references: unique(releases.flatMap((release) => listReleaseImages(view, release))),
    ofServices: unique(listServiceSpecs(view).flatMap(listPinnedImages)),
    stacks: unique(releases.map(({ stack }) => stack)),
    uploadScopes: unique(works.flatMap(listUploadScopes)),
    workKeys: works.map(toWorkKey),
    keeperIds: listKeepingManagers(view),
    workers: listNodesByImage(view, releases, listKeepingWorkers),
    runners: listNodesByImage(view, carriedOut, listRunners),
    building: builds.filter(({ spec }) => spec !== undefined).map(({ name }) => name),
  }
}

const unique = (values: readonly string[]): readonly string[] => [...new Set(values)]

const listPinnedImages = (spec: ServiceSpec | undefined): readonly string[] =>
  imagesIn(spec?.task).filter((image) => image.includes('@'))

const listUploadScopes = ({ stack, builds }: ReleaseImages): readonly string[] =>
  builds.map(({ author = ADMIN }) => toUploadScope(stack, author))

const listReleaseSpecs = (view: ReadView, { id }: Release): readonly ServiceSpec[] =>
  view.get('releaseContent', id)?.services.flatMap(({ spec }) => spec ?? []) ?? []

/** Returns the images of the release's services, the results of its builds, and their base images. */
function listReleaseImages(view: ReadView, release: Release): readonly string[] {
  const builds = view.get('releaseImages', release.id)?.builds ?? []
  const ofBuilds = builds.flatMap(({ image, bases }) => [image, ...Object.values(bases)])
  return [...listReleaseSpecs(view, release).flatMap(listPinnedImages), ...ofBuilds.filter((image) => image !== '')]
}

/** Returns the specs of all services, and those to which they can return. */
function listServiceSpecs(view: ReadView): readonly (ServiceSpec | undefined)[] {
  const current = [...view.list('service')].flatMap(({ spec, previousSpec }) => [spec, previousSpec])
  const versions = [...view.list('serviceVersions')].flatMap((each) => each.versions)
  return [...current, ...versions.map(({ spec }) => spec)]
}

/** @param releases newest first. The newest one with an image decides its nodes */
function listNodesByImage(
  view: ReadView,
  releases: readonly Release[],
  listNodes: (view: ReadView, spec: ServiceSpec) => readonly string[],
): KeptImages['workers'] {
  const specs = new Map<string, ServiceSpec>()
  for (const spec of releases.toReversed().flatMap((release) => listReleaseSpecs(view, release)))
    for (const image of listPinnedImages(spec)) specs.set(image, spec)
  return Object.fromEntries([...specs].map(([image, spec]) => [image, { ids: listNodes(view, spec) }]))
}
