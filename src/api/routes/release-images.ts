/** Pins the images of a release, with the permissions of its user. See docs/design/releases.md#images. */
import pLimit from 'p-limit'
import type { BuildSpec, ReleaseService, Service, ServiceSpec } from '../../../proto/gen/objects.ts'
import type { DesiredStack, FailedLookup } from '../../../proto/gen/releases.ts'
import { nameOf } from '../../shared/access/index.ts'
import type { Release, ReleaseContent, SentRelease } from '../../shared/api-types/releases.ts'
import { failedPrecondition, hasClass, messageOf, withSubject } from '../../shared/base/errors.ts'
import { IMAGE_LABEL, STACK_LABEL } from '../../shared/base/stack-labels.ts'
import { isPlaceholder, SHIPPED_DOCKERFILE } from '../../shared/releases/built-images.ts'
import { PULL } from '../../shared/releases/choices.ts'
import { isSameImage } from '../../shared/syntax/image-reference.ts'
import { badRelease } from '../convert/releases.ts'
import { serviceSpecFromJson } from '../convert/services.ts'
import { NEWEST_API_VERSION } from '../router.ts'
import { Query, type RouteContext } from '../route.ts'
import type { DataCheckDeps } from './data-checks.ts'
import { findRunningVersion, withImage, type PinnedImage, type PinnedSpec, type PinRequest } from './image-pinning.ts'
import { findKeptVersion, imageOf, type EarlierService, type SentService } from './kept-images.ts'
import type { FoundConfig, ImageConfigLookup } from './route-ports.ts'
import type { ServiceRouteDeps } from './services.ts'

export interface ReleaseImageDeps extends Pick<ServiceRouteDeps, 'control' | 'pinImages'> {
  readonly peers: DataCheckDeps['peers']
  /** Returns undefined if the image cannot be read. It checks no permission, so pin the image first. */
  findImageConfig(image: string, registryAuth: string, signal: AbortSignal): Promise<FoundConfig | undefined>
}

export type ReleaseCaller = Pick<RouteContext, 'user' | 'version' | 'signal'>

interface PinnedService extends PinnedSpec {
  readonly failure?: FailedLookup
  /** The service's tag, if that has moved and the service keeps its version. */
  readonly outdatedImage?: string
}

/** Registries limit the requests of one client. */
const MAX_CONCURRENT_LOOKUPS = 6
const FIND_TIMEOUT_MS = 5_000

export const rethrowFor =
  (subject: string) =>
  (error: unknown): never => {
    throw withSubject(subject, error)
  }

/**
 * Returns the stack with pinned images.
 * @throws invalid-argument `bad-release`, `route-port`; failed-precondition `image-unavailable`; the errors of
 * `pinImages`
 */
export async function pinAll(
  ctx: ReleaseCaller,
  deps: ReleaseImageDeps,
  { stack, desired }: { readonly stack: string; readonly desired: DesiredStack },
  sent: SentRelease,
) {
  const { ResolveImage: resolve = 'always', Confirmed = [] } = sent
  const pulls = Confirmed.includes(PULL)
  if (pulls && resolve !== 'always')
    throw badRelease('ResolveImage', `(--resolve-image) must be always with --pull, and not ${resolve}`)
  const ofStack = { filters: { label: { values: [`${STACK_LABEL}=${stack}`] } } }
  const { services: existing } = await deps.control.listServices(ofStack, ctx.signal)
  const source = sent.ApplyVariables === true ? 'templates' : undefined
  const earlier = pulls ? [] : existing.length > 0 ? existing : await readRemovedServices(ctx, deps, stack)
  const all = desired.services.map((service) => toSentService(service, sent))
  const pin = async (service: SentService): Promise<PinnedService | undefined> => {
    const { name, spec } = service
    const current = existing.find((each) => nameOf(each) === name)
    const order = { current, resolve, source, kept: findKeptVersion(service, all, earlier) } as const
    return spec && (await pinService(ctx, deps, { ...order, spec }).catch(rethrowFor(`service ${name}`)))
  }
  const pinned: (PinnedService | undefined)[] = []
  for (let from = 0; from < all.length; from += MAX_CONCURRENT_LOOKUPS)
    pinned.push(...(await Promise.all(all.slice(from, from + MAX_CONCURRENT_LOOKUPS).map(pin))))

  const services = desired.services.map((service, index) => ({ ...service, spec: pinned[index]?.spec }))
  const builds = desired.builds.map((build) => (pulls ? withNewestBases(build) : build))
  const running = existing.map(({ spec }) => imageOf(spec))
  const outdated = new Set(pinned.flatMap((each) => each?.outdatedImage ?? []))
  const warnings = [...pinned.flatMap((each) => each?.warnings ?? []), ...describeOutdated([...outdated])]
  for (const image of new Set(pinned.flatMap((each) => each?.unknownImage ?? [])))
    warnings.push(await checkUnknownImage(ctx, deps, image, running.includes(image)))
  const failedLookups = pinned.flatMap((each) => each?.failure ?? [])
  const read = await readImages(ctx, deps, { stack, existing, builds }, services)
  return { services: read, builds, failedLookups, warnings }
}

function toSentService({ name, spec, preStartOf }: ReleaseService, { Services = [] }: SentRelease): SentService {
  // A step of `pre_start` has the image and the login of its service, as a rule.
  const owner = preStartOf || name
  return { name: owner, spec, policy: Services.find(({ Spec }) => Spec['Name'] === owner)?.PullPolicy }
}

/** Returns the services that a removed stack had last. Its volumes still exist. */
async function readRemovedServices(
  { signal }: ReleaseCaller,
  { control }: ReleaseImageDeps,
  stack: string,
): Promise<readonly EarlierService[]> {
  const selector = { stack, number: 0, user: '' }
  const releases = JSON.parse((await control.listReleases(selector, signal)).json) as readonly Release[]
  const options = { version: NEWEST_API_VERSION, registryAuth: '', generateName: () => '' }
  for (const { Number: number } of releases.filter(({ State }) => State === 'complete')) {
    const { Specs } = JSON.parse(
      (await control.getReleaseContent({ ...selector, number }, signal)).json,
    ) as ReleaseContent
    if (Specs.length > 0) return Specs.map((json) => ({ spec: serviceSpecFromJson(json, options) }))
  }
  return []
}

const withNewestBases = (build: BuildSpec): BuildSpec => ({ ...build, pull: build.dockerfile !== SHIPPED_DOCKERFILE })

function describeOutdated(images: readonly string[]): readonly string[] {
  if (images.length === 0) return []
  const advice =
    'to update images and base images, add --pull to "stack deploy", or to "stack update --redeploy" for git'
  return [`newer versions are not deployed: ${images.join(', ')}; ${advice}`]
}

interface ServiceToPin {
  readonly spec: ServiceSpec
  readonly current: Service | undefined
  readonly source: PinRequest['source']
  readonly resolve: NonNullable<SentRelease['ResolveImage']>
  /** The version that the service keeps, unless a user has built or loaded another one on a manager. */
  readonly kept: PinnedImage | undefined
}

/** Falls back to the running version of the tag if the lookup fails. The leader may still refuse the release. */
async function pinService(
  { signal, version }: ReleaseCaller,
  deps: ReleaseImageDeps,
  { spec, current, source, resolve, kept }: ServiceToPin,
): Promise<PinnedService> {
  const query = new Query(new URLSearchParams(resolve === 'never' ? { resolveImage: '0' } : {}))
  const request = { signal, version, headers: {}, query, source, params: { id: current?.id ?? '' } }
  const pin = (sent: ServiceSpec): Promise<PinnedSpec> => deps.pinImages(request, sent, current?.spec)
  if (resolve !== 'always') return await pin(withCurrentImage(spec, current?.spec))
  const tag = imageOf(spec)
  const fallback = kept ?? findRunningVersion(tag, current?.spec)
  if (fallback === undefined) return await pin(spec)

  const result = await lookUp(pin, spec)
  if ('problem' in result) return { ...(await pin(withImage(spec, fallback))), ...(!kept && { failure: result }) }
  const isNewer = digestOf(imageOf(result.spec)) !== digestOf(fallback.reference)
  if (kept === undefined || !isNewer || result.lookup?.isPulled !== true) return result
  return { ...(await pin(withImage(spec, kept))), outdatedImage: tag }
}

async function lookUp(
  pin: (spec: ServiceSpec) => Promise<PinnedSpec>,
  spec: ServiceSpec,
): Promise<PinnedSpec | FailedLookup> {
  const service = nameOf({ spec })
  try {
    const pinned = await pin(spec)
    const outage = pinned.lookup?.outage
    if (outage === undefined) return pinned
    return { service, problem: `cannot look up the current version of ${imageOf(spec)} (${outage})`, isRefused: false }
  } catch (error) {
    if (!hasClass(error, 'permission-denied')) throw error
    return { service, problem: messageOf(error), isRefused: true }
  }
}

const digestOf = (image: string): string => image.replace(/.*@/, '')

/** Adds what the images and Dockerfiles say: the ports of routes, and the volumes. */
async function readImages(
  { signal }: ReleaseCaller,
  deps: ReleaseImageDeps,
  facts: Omit<ImageConfigLookup, 'findImageConfig'>,
  services: readonly ReleaseService[],
): Promise<readonly ReleaseService[]> {
  // A node that gets no release does not need the parser of Dockerfiles.
  const { withRoutePort } = await import('./route-ports.ts')
  const { withImageVolumes } = await import('./image-volumes.ts')
  const findImageConfig: ImageConfigLookup['findImageConfig'] = async (image, registryAuth, current) => {
    if (registryAuth !== '' || current === undefined) return deps.findImageConfig(image, registryAuth, signal)
    const stored = await deps.control.getRegistryLogin({ reference: current.id, image }, signal)
    return deps.findImageConfig(image, stored.registryAuth, signal)
  }
  const lookup = { ...facts, findImageConfig }
  const read = async (service: ReleaseService) => await withImageVolumes(lookup, await withRoutePort(lookup, service))
  return await pLimit(MAX_CONCURRENT_LOOKUPS).map(services, read)
}

/**
 * Returns a warning if a worker has the image, or may have it.
 *
 * @param isInUse the stack names it already, so it must not block the release that repairs something else
 * @throws failed-precondition `image-unavailable`
 */
async function checkUnknownImage(
  { signal }: ReleaseCaller,
  { peers }: ReleaseImageDeps,
  reference: string,
  isInUse: boolean,
): Promise<string> {
  const responses = await peers.askAll('images.find', { reference }, { signal, timeoutMs: FIND_TIMEOUT_MS })
  const problem = `cannot find the image ${reference} in its registry or on`
  if (isInUse || responses.some(({ reply }) => reply === undefined || reply.image !== undefined))
    return `${problem} a manager; check its name, or load it on each node`
  const advice =
    'for a private image, log in and add --with-registry-auth; if only workers reach the registry, add --resolve-image never'
  throw failedPrecondition(
    'image-unavailable',
    `${problem} any node; check its name, and that the managers reach the registry; ${advice}`,
  )
}

/** Keeps the digest if the file still names the same image. */
function withCurrentImage(spec: ServiceSpec, current: ServiceSpec | undefined): ServiceSpec {
  const [sent, running] = [spec, current].map(imageOf)
  const written = current?.annotations?.labels[IMAGE_LABEL]
  if (!running || isPlaceholder(sent ?? '') || !isSameImage(sent, written)) return spec
  return withImage(spec, { reference: running, platforms: current?.task?.placement?.platforms ?? [] })
}
