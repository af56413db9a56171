/** Replaces the image names in a service's spec with digests, so that all nodes run the same version. */
import { isDeepStrictEqual } from 'node:util'
import { MountType, Placement, type Mount, type ServiceSpec } from '../../../proto/gen/objects.ts'
import type { ServiceSpec as ServiceSpecJson } from '../../shared/api-types/swarm.ts'
import { isPlaceholder } from '../../shared/releases/built-images.ts'
import { failedPrecondition, permissionDenied } from '../../shared/base/errors.ts'
import { IMAGE_LABEL } from '../../shared/base/stack-labels.ts'
import { imageArchitecture } from '../../shared/syntax/architecture.ts'
import { isClusterImage, isSameImage, isVersionOf, withImpliedTag } from '../../shared/syntax/image-reference.ts'
import type { ControlClient } from '../control-client.ts'
import type { RouteContext } from '../route.ts'

/** The parts of a request that pinning needs. `params` has the `id` of the service, if that exists. */
export type PinRequest = Pick<RouteContext, 'signal' | 'version' | 'headers' | 'query' | 'params'> & {
  /** Set for a spec from the stack's stored templates. */
  readonly source?: 'templates' | undefined
  /** Absent unless the body is the spec of one service. */
  readonly body?: RouteContext['body']
  /** The lookups so far, if the request pins several specs. */
  readonly lookups?: Map<string, Promise<ImageLookup>>
}

export interface PinnedImage {
  /** For example `name:tag@sha256:…`. */
  readonly reference: string
  readonly platforms: readonly { readonly architecture: string; readonly os: string }[]
}

export interface ImageLookup {
  /** The image in its registry, or else on this node or another manager. Absent if none of them has it. */
  readonly pinned?: PinnedImage
  /** Why the registry has refused to respond. `pinned` is then a copy that may be outdated. */
  readonly refusal?: string
  /** The refusal is a rate limit, and says nothing about the name or the login. */
  readonly isRateLimited?: boolean
  /** The same for a registry that is down, or cannot be reached. */
  readonly outage?: string
  /** `pinned` comes from a registry. It was not built or loaded on a manager. */
  readonly isPulled?: boolean
  /** The registry has not named `pinned` now, for whichever reason. A manager has it. */
  readonly isCopy?: boolean
}

export interface PinningDeps {
  readonly control: ControlClient
  /** @param registryAuth the header X-Registry-Auth, or '' */
  resolveImage(image: string, registryAuth: string, signal: AbortSignal): Promise<ImageLookup>
  /** Returns whether this node has an image of this name from its registry. */
  hasPulled(image: string): boolean
}

export interface PinnedSpec {
  readonly spec: ServiceSpec
  readonly warnings: readonly string[]
  /** The service's image, if neither its registry nor a manager has shown it. */
  readonly unknownImage?: string
  /** Absent if the service's image was not looked up. */
  readonly lookup?: ImageLookup
}

/**
 * First API version in which clients resolve the digest themselves, and warn the user if this fails. For older clients,
 * the daemon returns the warning.
 */
const CLIENT_PINS_SINCE = 30

/** The leader updates a service with this label whenever its tag moves. */
export const UPDATE_LABEL = 'essaim.update'

/**
 * Pins the images of a spec, as far as they can be resolved.
 *
 * @param current the current spec, for an update
 * @throws permission-denied `registry-refused`, failed-precondition `image-unavailable` if the service would otherwise
 * keep an old version of its image
 */
export async function pinImages(
  ctx: PinRequest,
  unshared: PinningDeps,
  sent: ServiceSpec,
  current?: ServiceSpec,
): Promise<PinnedSpec> {
  if (sent.task?.runtime?.$case !== 'container') return { spec: sent, warnings: [] }
  const deps = withSharedLookups(ctx, unshared)
  const { image, registryAuth } = sent.task.runtime.value
  const isPinned = image === '' || image.includes('@') || isPlaceholder(image)
  const storedAuth = isPinned || registryAuth !== '' || current === undefined ? '' : await fetchLogin(ctx, deps, image)
  const mayKnowMore = storedAuth !== '' || pinnedBefore(image, current) !== undefined || deps.hasPulled(image)
  if (!isPinned && (await staysUnpinned(ctx, deps, sent, mayKnowMore))) return { spec: sent, warnings: [] }
  // Mounted images are resolved without credentials: those are only for the registry of the service's image.
  const spec = await withPinnedMounts(sent, (source) => deps.resolveImage(source, '', ctx.signal))
  if (isPinned) return { spec, warnings: [] }
  const lookup = await deps.resolveImage(image, registryAuth || storedAuth, ctx.signal)
  const before = pinnedBefore(image, current)
  const { pinned, warnings } = chooseVersion(image, lookup, before)
  // A user who removes the digest wants the newest version. A stack's file names the tag in every deployment.
  if (before !== undefined && (await isEditedSpec(ctx))) requireNewestVersion(image, lookup)
  if (pinned !== undefined) {
    // With only a digest, lists would show no tag, and image updates would have none to follow.
    const reference = withImpliedTag(pinned.reference)
    return { spec: withImage(spec, { ...pinned, reference }, current), warnings, lookup }
  }
  return { spec, warnings: ctx.version < CLIENT_PINS_SINCE ? [digestWarning(image)] : [], unknownImage: image, lookup }
}

/** Asks once for each image and login. Registries count requests, and one that is down costs a timeout each time. */
function withSharedLookups({ lookups = new Map() }: PinRequest, deps: PinningDeps): PinningDeps {
  return {
    ...deps,
    resolveImage: (image, registryAuth, signal) =>
      lookups.getOrInsertComputed(JSON.stringify([image, registryAuth]), () =>
        deps.resolveImage(image, registryAuth, signal),
      ),
  }
}

/**
 * Returns whether the client has read the service's spec and sends it back, as `service update` does. Every response
 * has the field `Runtime`, and `docker stack deploy` never writes it.
 */
async function isEditedSpec(ctx: PinRequest): Promise<boolean> {
  const json = (await ctx.body?.()) as ServiceSpecJson | undefined
  return Boolean(json?.TaskTemplate?.Runtime)
}

/** @throws failed-precondition `image-unavailable` if an old version might keep running as if it were the new one */
function requireNewestVersion(image: string, { pinned, outage }: ImageLookup): void {
  if (pinned !== undefined && outage === undefined) return
  const reason = outage ?? 'neither its registry nor a manager has it'
  throw failedPrecondition(
    'image-unavailable',
    `cannot look up the current version of ${image} (${reason}); try again later, or name a digest`,
  )
}

function chooseVersion(
  image: string,
  { pinned, refusal, outage }: ImageLookup,
  before: PinnedImage | undefined,
): { readonly pinned: PinnedImage | undefined; readonly warnings: readonly string[] } {
  if (refusal === undefined) {
    const reason = outage === undefined ? '' : ` (${outage})`
    const stale = `image ${image} is neither in a registry that responds${reason} nor on a manager; the service keeps its version`
    if (pinned === undefined) return { pinned: before, warnings: [stale] }
    // The user of an update expects a newer version. A new service only needs one.
    if (outage === undefined || before === undefined) return { pinned, warnings: [] }
    const failed = `cannot look up the current version of ${image} (${outage})`
    return { pinned, warnings: [`${failed}; the service gets a manager's copy, which may be older`] }
  }
  const refused = `the registry refuses to name the current version of ${image} (${refusal})`
  if (before === undefined)
    return { pinned, warnings: [`${refused}; the service gets a manager's copy, which may be older`] }
  throw permissionDenied(
    'registry-refused',
    `${refused}; log in and add --with-registry-auth, or name a digest, or deploy with --resolve-image changed`,
  )
}

/** Returns the login that the service has for the registry of this image, or ''. */
async function fetchLogin(ctx: PinRequest, { control }: PinningDeps, image: string): Promise<string> {
  return (await control.getRegistryLogin({ reference: ctx.params['id'] ?? '', image }, ctx.signal)).registryAuth
}

/**
 * Sets the image of a spec, and its platforms unless the client has chosen some.
 *
 * @param current the current spec, for an update
 */
export function withImage(
  spec: ServiceSpec,
  { reference, platforms }: PinnedImage,
  current?: ServiceSpec,
): ServiceSpec {
  if (spec.task?.runtime?.$case !== 'container') return spec
  const placement = spec.task.placement ?? Placement.create()
  // An SDK sends back the spec that it has read, with the platforms of the old image.
  const isInherited = isDeepStrictEqual(placement.platforms, current?.task?.placement?.platforms)
  const isOutdated = isInherited && !supportsAll(platforms, placement.platforms)
  const task = {
    ...spec.task,
    placement: placement.platforms.length === 0 || isOutdated ? { ...placement, platforms } : placement,
    runtime: { $case: 'container', value: { ...spec.task.runtime.value, image: reference } } as const,
  }
  return { ...spec, task }
}

/** Compares architectures. An image whose platforms are unknown may support any, and an empty field matches any. */
function supportsAll(supported: PinnedImage['platforms'], required: PinnedImage['platforms']): boolean {
  const names = new Set(supported.map(({ architecture }) => imageArchitecture(architecture)))
  return (
    names.size === 0 ||
    required.every(({ architecture }) => architecture === '' || names.has(imageArchitecture(architecture)))
  )
}

/**
 * Returns whether the user wants an image without a digest (`--no-resolve-image`). `essaim` says so in the query.
 * Docker's client does not, but it pins images itself unless it has that option, or its lookup fails.
 *
 * @param mayKnowMore whether this daemon could find a version after the client's lookup has failed
 */
async function staysUnpinned(
  ctx: PinRequest,
  deps: PinningDeps,
  { task, annotations }: ServiceSpec,
  mayKnowMore: boolean,
): Promise<boolean> {
  // Image updates compare digests.
  if (task?.runtime?.$case !== 'container' || annotations?.labels[UPDATE_LABEL] !== undefined) return false
  if (!ctx.query.flag('resolveImage', true)) return true
  if (ctx.version < CLIENT_PINS_SINCE || ctx.headers['user-agent']?.startsWith('Docker-Client/') !== true) return false
  if (!mayKnowMore) return true
  const { image, registryAuth } = task.runtime.value
  const { pinned, refusal, outage } = await deps.resolveImage(image, registryAuth, ctx.signal)
  return pinned !== undefined && (refusal ?? outage) === undefined
}

/** Returns the service's image, if that is a version of the tag `image`. */
export function findRunningVersion(image: string, current: ServiceSpec | undefined): PinnedImage | undefined {
  const { runtime, placement } = current?.task ?? {}
  const reference = runtime?.$case === 'container' ? runtime.value.image : ''
  return isVersionOf(reference, image) ? { reference, platforms: placement?.platforms ?? [] } : undefined
}

/**
 * Returns the version of the image that the service has now. Without it, deploying a stack while its registry is down
 * would replace all tasks with ones that cannot start.
 */
function pinnedBefore(image: string, current: ServiceSpec | undefined): PinnedImage | undefined {
  return findRunningVersion(image, current) ?? findRenamedImage(image, current)
}

/**
 * Returns the service's image if the stack's file calls it `image`, but it runs under a name that no registry has: a
 * deployer has loaded it, or the cluster has built it.
 */
export function findRenamedImage(image: string, current: ServiceSpec | undefined): PinnedImage | undefined {
  const { runtime, placement } = current?.task ?? {}
  if (runtime?.$case !== 'container' || !isSameImage(current?.annotations?.labels[IMAGE_LABEL], image)) return undefined
  const reference = runtime.value.image
  return isClusterImage(reference) && reference.includes('@')
    ? { reference, platforms: placement?.platforms ?? [] }
    : undefined
}

/** Pins mounted images to their digests, so that all nodes use the same files and can fetch them from each other. */
async function withPinnedMounts(
  spec: ServiceSpec,
  resolve: (image: string) => Promise<ImageLookup>,
): Promise<ServiceSpec> {
  if (spec.task?.runtime?.$case !== 'container') return spec
  const container = spec.task.runtime.value
  const mounts: Mount[] = []
  for (const mount of container.mounts) {
    const resolved =
      mount.type === MountType.IMAGE && !isPlaceholder(mount.source) ? (await resolve(mount.source)).pinned : undefined
    mounts.push({ ...mount, source: resolved?.reference ?? mount.source })
  }
  return { ...spec, task: { ...spec.task, runtime: { $case: 'container', value: { ...container, mounts } } } }
}

function digestWarning(image: string): string {
  return (
    `image ${image} could not be accessed on a registry to record\nits digest. Each node will access ${image} independently,\n` +
    'possibly leading to different nodes running different\nversions of the image.\n'
  )
}
