/** Pins the images of a release, with the permissions of its user. See docs/design/tags.md. */
import pLimit from 'p-limit'
import { MountType } from '../../../../proto/gen/objects.ts'
import type { BuildSpec, Mount, ReleaseService, Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../proto/gen/releases.ts'
import { nameOf, imagesIn } from '../../../shared/service-spec/lookups.ts'
import type { SentRelease } from '../../../shared/api-types/releases.ts'
import { failedPrecondition, withSubject } from '../../../shared/base/errors.ts'
import { IMAGE_LABEL } from '../../../shared/base/stack-labels.ts'
import { isPlaceholder, SHIPPED_DOCKERFILE } from '../../../shared/releases/built-images.ts'
import { PULL } from '../../../shared/releases/choices.ts'
import { isSameImage, isVersionOf } from '../../../shared/syntax/image-reference.ts'
import { badRelease } from '../../convert/releases.ts'
import type { DataCheckDeps } from './data-checks.ts'
import { findRunningVersion, withImage, type ImageLookup, type PinnedImage, type PinnedSpec } from '../image-pinning.ts'
import type { FoundConfig, ImageConfigLookup } from './route-ports.ts'
import { chooseVersions, type SentService, type TagChoices, type TagMode, type TagUse } from './tag-choices.ts'
import { createPin, imageOf, isTag, lookUp, MAX_CONCURRENT_LOOKUPS } from './tag-lookups.ts'
import { readStackImages, toLookupSpec, type LookupDeps, type Pin, type ReleaseCaller } from './tag-lookups.ts'

export interface ReleaseImageDeps extends LookupDeps {
  readonly peers: DataCheckDeps['peers']
  /** Returns undefined if the image cannot be read. It checks no permission, so pin the image first. */
  findImageConfig(image: string, registryAuth: string, signal: AbortSignal): Promise<FoundConfig | undefined>
}

/** What all services of a request have in common. */
interface Pinning {
  readonly stack: string
  readonly pin: Pin
  readonly resolve: NonNullable<SentRelease['ResolveImage']>
}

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
  const { ResolveImage: resolve = 'always' } = sent
  const mode = chooseMode(sent)
  if (mode === 'pull' && resolve !== 'always')
    throw badRelease('ResolveImage', `(--resolve-image) must be always with --pull, and not ${resolve}`)
  const source = sent.ApplyVariables === true ? 'templates' : undefined
  const pinning = { stack, resolve, pin: createPin(ctx, deps, { resolves: resolve !== 'never', source }) }
  const known = await readStackImages(deps, stack, ctx.signal)
  const existing = known.services

  const all = desired.services.map((service) => toSentService(service, existing, sent))
  const limit = pLimit(MAX_CONCURRENT_LOOKUPS)
  const unresolved = all.flatMap((service) => (service ? listUses(pinning, service) : []))
  const uses = await limit.map(unresolved, (use) => withLookup(pinning, use).catch(rethrowForService(use.service)))
  const choices = chooseVersions(uses, known, mode)
  const pinned = await limit.map(all, async (service) => {
    const own = uses.filter((use) => use.service === service)
    return service && (await pinService(pinning, service, own, choices).catch(rethrowForService(service)))
  })

  const services = desired.services.map((service, index) => ({ ...service, spec: pinned[index]?.spec }))
  const builds = desired.builds.map((build) => (mode === 'pull' ? withNewestBases(build) : build))
  const running = existing.map(({ spec }) => imageOf(spec))
  const expectsNewest = mode === 'deploy' && sent.KeepsImages !== true
  const namesNewer = expectsNewest || sent.NamesNewerImages === true
  const warnings = [...pinned.flatMap((each) => each?.warnings ?? []), ...describeKeptTags(choices, namesNewer)]
  // An image that the stack names already has had its warning. It must not block the repair of something else.
  const unknown = new Map(pinned.flatMap((each) => (each?.unknownImage ? [[each.unknownImage, each.lookup]] : [])))
  for (const [image, lookup] of unknown)
    if (!running.includes(image)) warnings.push(await checkUnknownImage(ctx, deps, image, lookup))
  const { failedLookups, foundVersions } = choices
  const missedImages = expectsNewest ? choices.missedImages : []
  const read = await readImages(ctx, deps, { stack, existing, builds }, services)
  return { services: read, builds, lookups: { failedLookups, foundVersions, missedImages }, warnings }
}

const rethrowForService = (service: SentService) => rethrowFor(`service ${nameOf(service.current ?? service)}`)

function chooseMode({ Confirmed = [], ApplyVariables }: SentRelease): TagMode {
  if (Confirmed.includes(PULL)) return 'pull'
  return ApplyVariables === true ? 'apply' : 'deploy'
}

function toSentService(
  { name, spec, preStartOf }: ReleaseService,
  existing: readonly Service[],
  { Services = [] }: SentRelease,
): SentService | undefined {
  // A step of `pre_start` has the image and the login of its service, as a rule.
  const owner = preStartOf || name
  const current = existing.find((each) => nameOf(each) === owner)
  return spec && { spec, current, policy: Services.find(({ Spec }) => Spec['Name'] === owner)?.PullPolicy }
}

const withNewestBases = (build: BuildSpec): BuildSpec => ({ ...build, pull: build.dockerfile !== SHIPPED_DOCKERFILE })

/** @param namesNewer false for users who do not expect the newest versions. `status` tells them about those */
function describeKeptTags({ outdatedTags, refusedTags }: TagChoices, namesNewer: boolean): readonly string[] {
  const advice = 'add --pull to get them, or decide with the pull_policy "always" or "missing"'
  const warnings: string[] = []
  if (namesNewer && outdatedTags.length > 0)
    warnings.push(`newer versions are not deployed: ${outdatedTags.join(', ')}; ${advice}`)
  if (refusedTags.length > 0)
    warnings.push(
      `the registry refuses to show ${refusedTags.join(', ')}; if the download fails, log in and add --with-registry-auth`,
    )
  return warnings
}

const listMounts = ({ task }: ServiceSpec): readonly Mount[] =>
  task?.runtime?.$case === 'container' ? task.runtime.value.mounts : []

/** Returns the tags of a service whose version the stack decides. */
function listUses({ resolve }: Pinning, service: SentService): readonly TagUse[] {
  const { spec, current } = service
  const mounted = listMounts(spec).filter(({ type, source }) => type === MountType.IMAGE && isTag(source))
  const ofMounts = mounted.map(({ source: image }): TagUse => {
    const reference = imagesIn(current?.spec?.task).findLast((each) => isVersionOf(each, image))
    return {
      service,
      image,
      isMount: true,
      running: reference === undefined ? undefined : { reference, platforms: [] },
    }
  })

  const image = imageOf(spec)
  const running = findRunningVersion(image, current?.spec)
  const keepsOtherImage = resolve !== 'always' && running === undefined && findUnchangedImage(service) !== undefined
  return isTag(image) && !keepsOtherImage ? [{ service, image, isMount: false, running }, ...ofMounts] : ofMounts
}

async function withLookup({ stack, pin, resolve }: Pinning, use: TagUse): Promise<TagUse> {
  const { service, image, isMount, running } = use
  if (resolve === 'never' || (resolve === 'changed' && running !== undefined)) return use
  // A service's login is only for the registry of its own image.
  const lookup = isMount
    ? await lookUp(pin, toLookupSpec(stack, nameOf(service), image), undefined)
    : await lookUp(pin, service.spec, service.current)
  return { ...use, lookup }
}

/**
 * Gives a service the chosen versions. `pin` then proves that the user may read them.
 * @throws the errors of `pin`
 */
async function pinService(
  { pin, resolve }: Pinning,
  service: SentService,
  uses: readonly TagUse[],
  { versions }: TagChoices,
): Promise<PinnedSpec> {
  const own = uses.find(({ isMount }) => !isMount)
  const unchanged = resolve === 'always' ? undefined : findUnchangedImage(service)
  const version = own ? versions.get(own) : unchanged
  const mounted = uses.filter(({ isMount }) => isMount)

  const { result, failure } = own?.lookup ?? {}
  const isLookupFinal = version === undefined || (failure === undefined && imageOf(result?.spec) === version.reference)
  if (result !== undefined && isLookupFinal && mounted.length === 0) return result

  const spec = withMountedVersions(service.spec, new Map(mounted.map((use) => [use.image, versions.get(use)])))
  return await pin(version ? withImage(spec, version) : spec, service.current)
}

function withMountedVersions(spec: ServiceSpec, versions: ReadonlyMap<string, PinnedImage | undefined>): ServiceSpec {
  const { task } = spec
  if (task?.runtime?.$case !== 'container') return spec
  const mounts = listMounts(spec).map((mount) => {
    const version = mount.type === MountType.IMAGE ? versions.get(mount.source) : undefined
    return version ? { ...mount, source: version.reference } : mount
  })
  return { ...spec, task: { ...task, runtime: { $case: 'container', value: { ...task.runtime.value, mounts } } } }
}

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
  const configs = new Map<string, Promise<FoundConfig | undefined>>()
  const findOnce = (image: string, login: string): Promise<FoundConfig | undefined> =>
    configs.getOrInsertComputed(JSON.stringify([image, login]), () => deps.findImageConfig(image, login, signal))
  const findImageConfig: ImageConfigLookup['findImageConfig'] = async (image, registryAuth, current) => {
    if (registryAuth !== '' || current === undefined) return findOnce(image, registryAuth)
    const stored = await deps.control.getRegistryLogin({ reference: current.id, image }, signal)
    return findOnce(image, stored.registryAuth)
  }
  const lookup = { ...facts, findImageConfig }
  const read = async (service: ReleaseService) => await withImageVolumes(lookup, await withRoutePort(lookup, service))
  return await pLimit(MAX_CONCURRENT_LOOKUPS).map(services, read)
}

/**
 * Returns a warning if a worker has the image, or may have it.
 * @throws failed-precondition `image-unavailable`
 */
async function checkUnknownImage(
  { signal }: ReleaseCaller,
  { peers }: ReleaseImageDeps,
  reference: string,
  lookup: ImageLookup = {},
): Promise<string> {
  const responses = await peers.askAll('images.find', { reference }, { signal, timeoutMs: FIND_TIMEOUT_MS })
  const reason = lookup.refusal ?? lookup.outage
  const problem = `cannot find the image ${reference} in its registry${reason ? ` (${reason})` : ''} or on`
  const advice = adviseOnUnknownImage(lookup)
  if (responses.some(({ reply }) => reply === undefined || reply.image !== undefined))
    return `${problem} a manager; ${advice}, or load it on each node`
  throw failedPrecondition('image-unavailable', `${problem} any node; ${advice}`)
}

function adviseOnUnknownImage({ outage, isRateLimited }: ImageLookup): string {
  const logIn = 'log in and add --with-registry-auth'
  if (isRateLimited === true) return `try again later, or ${logIn} for a higher limit`
  // Some registries hide a private image behind "not found".
  if (outage === undefined) return `check its name; for a private image, ${logIn}`
  return 'check its name, and that the managers reach the registry; if only workers do, add --resolve-image never'
}

/** Returns the image that a service runs, if the file still names the image with which it was deployed. */
function findUnchangedImage({ spec, current }: SentService): PinnedImage | undefined {
  const sent = imageOf(spec)
  const running = imageOf(current?.spec)
  const written = current?.spec?.annotations?.labels[IMAGE_LABEL]
  if (running === '' || isPlaceholder(sent) || !isSameImage(sent, written)) return undefined
  return { reference: running, platforms: current?.spec?.task?.placement?.platforms ?? [] }
}
