/** Looks up the tags of a stack, with the permissions and logins of the caller. See docs/design/tags.md. */
import { ServiceSpec, type Service } from '../../../../proto/gen/objects.ts'
import type { StackVersion } from '../../../../proto/gen/tags.ts'
import { imagesIn } from '../../../shared/service-spec/lookups.ts'
import { hasClass, messageOf } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { isPlaceholder } from '../../../shared/releases/built-images.ts'
import { tagIn } from '../../../shared/syntax/image-reference.ts'
import { Query, type RouteContext } from '../../route.ts'
import type { ImageLookup, PinnedImage, PinnedSpec, PinRequest } from '../image-pinning.ts'
import type { ServiceRouteDeps } from '../services.ts'

export type ReleaseCaller = Pick<RouteContext, 'user' | 'version' | 'signal'>
export type LookupDeps = Pick<ServiceRouteDeps, 'control' | 'pinImages'>

/** Pins the images of a spec. The login of `current` applies if the spec has none. */
export type Pin = (spec: ServiceSpec, current: Service | undefined) => Promise<PinnedSpec>

export interface TagLookup {
  /** Absent if the user may not use the tag. */
  readonly result?: PinnedSpec
  /** The version to which the tag points in its registry. */
  readonly newest?: PinnedImage
  /** Set if the registry may have a version that it has not named. */
  readonly failure?: { readonly problem: string; readonly isRefused: boolean }
}

/** Registries limit the requests of one client. */
export const MAX_CONCURRENT_LOOKUPS = 6

export const imageOf = (spec: ServiceSpec | undefined): string => imagesIn(spec?.task)[0] ?? ''

/** Returns false for a digest, and for an image that the release builds. */
export const isTag = (image: string): boolean => image !== '' && !image.includes('@') && !isPlaceholder(image)

/** Returns whether a user has built or loaded the image on a manager. */
export const isLocal = (lookup: TagLookup | undefined): boolean => lookup?.result?.lookup?.isPulled === false

export function createPin(
  { signal, version }: ReleaseCaller,
  deps: LookupDeps,
  { resolves = true, source }: { readonly resolves?: boolean; readonly source?: PinRequest['source'] } = {},
): Pin {
  const query = new Query(new URLSearchParams(resolves ? {} : { resolveImage: '0' }))
  const lookups = new Map<string, Promise<ImageLookup>>()
  return (spec, current) => {
    const request = { signal, version, headers: {}, query, source, lookups, params: { id: current?.id ?? '' } }
    return deps.pinImages(request, spec, current?.spec)
  }
}

/** Returns a spec that has only what the lookup of one image needs. */
export function toLookupSpec(stack: string, name: string, image: string, registryAuth = ''): ServiceSpec {
  return ServiceSpec.fromPartial({
    annotations: { name, labels: { [STACK_LABEL]: stack } },
    task: { runtime: { $case: 'container', value: { image, registryAuth } } },
  })
}

/**
 * Looks up the image of a spec.
 * @throws the errors of `pin`, except for refusals
 */
export async function lookUp(pin: Pin, spec: ServiceSpec, current: Service | undefined): Promise<TagLookup> {
  try {
    const result = await pin(spec, current)
    const { pinned, isPulled, isCopy, refusal, outage } = result.lookup ?? {}
    const reason = refusal ?? outage
    if (reason !== undefined) {
      const problem = `cannot look up the current version of ${imageOf(spec)} (${reason})`
      return { result, failure: { problem, isRefused: refusal !== undefined } }
    }
    if (pinned === undefined || isPulled !== true || isCopy === true) return { result }
    return { result, newest: { reference: imageOf(result.spec), platforms: pinned.platforms } }
  } catch (error) {
    if (!hasClass(error, 'permission-denied')) throw error
    return { failure: { problem: messageOf(error), isRefused: true } }
  }
}

export interface StackImages {
  readonly services: readonly Service[]
  /** By the result of `tagIn`. */
  readonly versions: ReadonlyMap<string, StackVersion>
}

/** @throws permission-denied `not-granted` */
export async function readStackImages(
  { control }: LookupDeps,
  stack: string,
  signal: AbortSignal,
): Promise<StackImages> {
  const ofStack = { filters: { label: { values: [`${STACK_LABEL}=${stack}`] } } }
  const [{ services }, reply] = await Promise.all([
    control.listServices(ofStack, signal),
    control.getStackVersions({ reference: stack }, signal),
  ])
  const versions = new Map(reply.tags.map((each) => [tagIn(each.version?.reference ?? ''), each]))
  return { services, versions }
}
