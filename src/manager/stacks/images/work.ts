/**
 * Hands out the steps for a release's images, one at a time: each build, and then the delivery. Stores their results.
 */
import { hash } from 'node:crypto'
import type {
  BuildStep,
  ImageResult,
  ImageStep,
  ImageStepRequest,
  ImageWork,
  OpenImageWork,
} from '../../../../proto/gen/builds.ts'
import type { BuildSpec, ImageBuild, ReleaseImages, StoredUser } from '../../../../proto/gen/objects.ts'
import {
  ADMIN,
  findAccount,
  findAdminsAccess,
  findBuildContainment,
  findDeployer,
} from '../../../shared/access/index.ts'
import { inStack, mayDeploy } from '../../../shared/access/index.ts'
import { toUploadScope } from '../../../shared/releases/built-images.ts'
import { permissionDenied } from '../../../shared/base/errors.ts'
import { listAddressesOf } from '../../facts/node-addresses.ts'
import { isPreview } from '../../facts/previews.ts'
import { defineSelection, type ReadView, type WriteView } from '../../store/index.ts'
import { chooseBuildNode, type BuildPlace } from './builders.ts'
import { planDelivery } from './delivery.ts'
import { noteHiddenFiles } from './hidden-files.ts'
import { endImages, imagesOfStack, listParents } from './images.ts'
import { architectureOf, listKeepingManagers, listKeepingWorkers } from './nodes.ts'
import { containerOf } from '../../facts/service-state.ts'

/** Once a release has this many notes, the warnings of its builds are only in their log. */
const MAX_NOTES = 30

/** Returns `ImageWork.key`. It includes the creation time, because release ids repeat when a stack is recreated. */
export const toWorkKey = ({ id, meta }: ReleaseImages): string =>
  hash('sha256', `${id} ${meta?.createdAtMs ?? 0}`).slice(0, 32)

const listOpenImages = defineSelection('releaseImages', ({ ended }) => !ended)

export function findOpenWork(view: ReadView): OpenImageWork {
  return { works: listOpenImages(view).map((images) => ({ releaseId: images.id, key: toWorkKey(images) })) }
}

function findOpenImages(view: ReadView, { releaseId, key }: ImageWork): ReleaseImages | undefined {
  const images = view.get('releaseImages', releaseId)
  if (images === undefined || images.ended) return undefined
  return toWorkKey(images) === key ? images : undefined
}

/**
 * Returns the next step: the first unfinished build, or the delivery after all builds. Records the node that it chooses
 * for a build. Returns no step once the work has ended.
 * @throws permission-denied `not-granted` if the release's user may no longer deploy; the errors of `chooseBuildNode`
 */
export function startNextStep(view: WriteView, request: ImageStepRequest, leaderId: string): ImageStep {
  const images = findOpenImages(view, request)
  if (images === undefined) return {}
  const build = images.builds.find(({ image }) => image === '')
  if (build?.spec === undefined) return { step: { $case: 'delivery', value: planDelivery(view, images.id) } }
  const attempt = { failedNodeIds: request.failedNodeIds, leaderId }
  return { step: { $case: 'build', value: assignBuild(view, images, { ...build, spec: build.spec }, attempt) } }
}

function assignBuild(
  view: WriteView,
  images: ReleaseImages,
  build: ImageBuild & { readonly spec: BuildSpec },
  attempt: Pick<BuildPlace, 'failedNodeIds' | 'leaderId'>,
): BuildStep {
  const { id, stack } = images
  const { spec, key, uploaderId = ADMIN } = build
  const deployer = requirePermissions(view, images)
  const deployerId = view.get('release', id)?.deployerId ?? ADMIN
  const service = view.get('releaseContent', id)?.services.find(({ name }) => name === build.service)?.spec
  const node = chooseBuildNode(view, {
    ...attempt,
    ...readEarlierBuilds(view, stack, build.name),
    stack,
    spec,
    service,
    workersOnly: deployer?.spec?.workersOnly === true,
  })
  if (node.id !== build.nodeId) updateBuild(view, images, key, { nodeId: node.id })
  const containment = findBuildContainment(view, { stack, spec, service, isAdminOnly: deployer === undefined })
  return {
    stack,
    spec,
    key,
    node,
    deployer,
    isOfAdmin: deployerId === ADMIN,
    containment,
    nodeAddresses: containment?.blocksNodePorts === true ? [...view.list('node')].flatMap(listAddressesOf) : [],
    isPreview: isPreview(view, stack),
    uploadScope: toUploadScope(stack, uploaderId),
    parents: Object.fromEntries(listParents(spec, images.builds).map(({ name, image }) => [name, image])),
    hasBegun: images.builds.some(({ nodeId }) => nodeId !== ''),
    knownBases: listKnownBases(view, stack, deployerId),
    chosenBases: build.bases,
    isDatabase: isForDatabase(view, images, build),
    keeperIds: [...listKeepingManagers(view), ...listKeepingWorkers(view, service)],
    architecture: architectureOf(node),
  }
}

/** On a new base image, even an unchanged step such as `apt-get install postgresql` may install another server. */
function isForDatabase(view: ReadView, { id, builds }: ReleaseImages, build: ImageBuild): boolean {
  // Each build comes after its parents, so one pass finds all that are made from this one.
  const derived = new Set([build.name])
  for (const { name, spec } of builds)
    if (spec && listParents(spec, builds).some((parent) => derived.has(parent.name))) derived.add(name)
  // A release that only builds has the services as they run, and not with their new images.
  const users = builds.filter(({ name }) => derived.has(name)).map(({ service }) => service)
  const entries = view.get('releaseContent', id)?.services ?? []
  return entries.some(
    ({ name, spec, wasDatabase }) =>
      wasDatabase && (users.includes(name) || derived.has(containerOf(spec)?.image ?? '')),
  )
}

function readEarlierBuilds(
  view: ReadView,
  stack: string,
  name: string,
): Pick<BuildPlace, 'cacheNodeIds' | 'architecture'> {
  const builds = imagesOfStack(view, stack).flatMap((each) => each.builds)
  const ofImage = builds.filter((build) => build.name === name)
  // The stack's other images often share base images and steps with this one.
  const others = builds.filter((build) => build.name !== name)
  return {
    cacheNodeIds: [...ofImage, ...others].map(({ nodeId }) => nodeId).filter((nodeId) => nodeId !== ''),
    architecture: ofImage.find(({ image }) => image !== '')?.architecture ?? '',
  }
}

/**
 * Returns the newest version of each base image in this user's builds. Other users' base images are excluded, because
 * pulling them may have required those users' credentials.
 */
function listKnownBases(view: ReadView, stack: string, deployerId: string): BuildStep['knownBases'] {
  const own = imagesOfStack(view, stack).filter(({ id }) => view.get('release', id)?.deployerId === deployerId)
  const oldestFirst = own.toReversed().flatMap(({ builds }) => builds)
  return Object.fromEntries(oldestFirst.flatMap(({ bases }) => Object.entries(bases)))
}

/** Returns the current permissions of a release's builds, or undefined if they have those of an admin. */
function requirePermissions(view: ReadView, { id, stack }: ReleaseImages): StoredUser | undefined {
  const release = view.get('release', id)
  if (release === undefined) return undefined
  if (release.deployerId === ADMIN) return findAdminsAccess(view, stack)?.user
  const user = findDeployer(view, release.deployerId)
  if (user !== undefined && mayDeploy(user, stack)) return inStack(user, findAccount(view, stack))
  throw permissionDenied('not-granted', `user ${release.user} may no longer deploy the stack ${stack}`)
}

/** Stores the result of a build or delivery. Does nothing if the work has already ended. */
export function recordResult(view: WriteView, { result, hiddenFiles, warning, ...work }: ImageResult): void {
  const images = findOpenImages(view, work)
  if (images === undefined || result === undefined) return
  switch (result.$case) {
    case 'built':
      recordBuild(view, images, result.value)
      if (warning !== undefined) noteWarning(view, images.id, warning)
      break
    case 'delivered':
      view.update('releaseImages', { ...images, ended: true })
      noteHiddenFiles(view, images.id, hiddenFiles)
      break
    case 'noSpace':
      endImages(view, images.id, result.value, true)
      break
    case 'error':
      endImages(view, images.id, result.value)
  }
}

/**
 * Stores a build's report. A build reports its base images before it runs, and its image when it finishes. The second
 * report deletes the build's spec, which contains secrets.
 */
function recordBuild(view: WriteView, images: ReleaseImages, result: ImageBuild): void {
  const { key, image, architecture, bases, hasTriggers, volumes } = result
  const spec = images.builds.find((build) => build.key === key)?.spec
  if (spec === undefined) return
  const parents = listParents(spec, images.builds).map((parent) => parent.image)
  if (image === '') updateBuild(view, images, key, { bases, hasTriggers })
  else updateBuild(view, images, key, { image, architecture, bases, hasTriggers, parents, volumes, spec: undefined })
}

function noteWarning(view: WriteView, releaseId: string, warning: string): void {
  const release = view.get('release', releaseId)
  if (release === undefined || release.notes.length >= MAX_NOTES) return
  view.update('release', { ...release, notes: [...new Set([...release.notes, warning])] })
}

function updateBuild(view: WriteView, images: ReleaseImages, key: string, change: Partial<ImageBuild>): void {
  const builds = images.builds.map((build) => (build.key === key ? { ...build, ...change } : build))
  view.update('releaseImages', { ...images, builds })
}
