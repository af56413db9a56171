/** Decides which version of its tag each service of a release gets. Pure. See docs/design/tags.md. */
import type { Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { FailedLookup } from '../../../../proto/gen/releases.ts'
import type { FoundVersion, StackVersion } from '../../../../proto/gen/tags.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { ReleaseService } from '../../../shared/api-types/releases.ts'
import { hasData } from '../../../shared/service-spec/service-data.ts'
import { digestIn, tagIn } from '../../../shared/syntax/image-reference.ts'
import { UPDATE_LABEL, type PinnedImage } from '../image-pinning.ts'
import { isLocal, type StackImages, type TagLookup } from './tag-lookups.ts'

export interface SentService {
  readonly spec: ServiceSpec
  /** For a step of `pre_start`, these two belong to its service. */
  readonly current: Service | undefined
  readonly policy: ReleaseService['PullPolicy']
}

/** A tag that a service runs or mounts. */
export interface TagUse {
  readonly service: SentService
  /** As the request spells it. */
  readonly image: string
  readonly isMount: boolean
  /** The version of the tag that the service has now. */
  readonly running: PinnedImage | undefined
  /** Absent if `--resolve-image` prevents it. */
  readonly lookup?: TagLookup
}

/**
 * - `pull`: every tag gets its newest version.
 * - `deploy`: only tags with a policy do. The others get the stack's version.
 * - `apply`: services keep what they run. New variables reach only some services, and must not upgrade those alone.
 */
export type TagMode = 'pull' | 'deploy' | 'apply'

export interface TagChoices {
  /** A use without an entry gets whatever its lookup finds. */
  readonly versions: ReadonlyMap<TagUse, PinnedImage>
  readonly foundVersions: readonly FoundVersion[]
  readonly failedLookups: readonly FailedLookup[]
  /** The tags that have a newer version than the release uses, although a service may be meant to get that. */
  readonly outdatedTags: readonly string[]
  /** The tags whose version a service has yet to download, from a registry that refuses its login. */
  readonly refusedTags: readonly string[]
  /** See `ReleaseRequest.missed_images`. */
  readonly missedImages: readonly string[]
}

interface TagChoice {
  readonly tag: string
  readonly isPull: boolean
  readonly newest: PinnedImage | undefined
  readonly chosen: readonly { readonly use: TagUse; readonly version: PinnedImage }[]
}

export const isSameDigest = (a: PinnedImage | undefined, b: PinnedImage | undefined): boolean =>
  a !== undefined && b !== undefined && digestIn(a.reference) === digestIn(b.reference)

export function chooseVersions(uses: readonly TagUse[], stack: StackImages, mode: TagMode): TagChoices {
  // As in Compose, an image that a user has just built or loaded needs no pull.
  const ofRegistries = uses.filter(({ lookup }) => !isLocal(lookup))
  const byTag = Map.groupBy(ofRegistries, ({ image }) => tagIn(image))
  const choices = [...byTag].map(([tag, users]) => ({ tag, ...chooseForTag(users, stack.versions.get(tag), mode) }))
  const listTags = (matches: (choice: TagChoice) => boolean) => choices.filter(matches).map(({ tag }) => tag)
  return {
    versions: new Map(choices.flatMap(({ chosen }) => chosen.map(({ use, version }) => [use, version] as const))),
    foundVersions: choices.flatMap(({ newest, isPull }) => (newest ? { version: newest, isPull } : [])),
    failedLookups: choices.filter(({ isPull }) => isPull).flatMap(listFailedLookups),
    outdatedTags: listTags((choice) => listOutdated(selectExpecting(choice)).length > 0),
    refusedTags: listTags(needsLogin),
    missedImages: choices.filter(({ isPull }) => !isPull).flatMap(describeMissed),
  }
}

function chooseForTag(
  uses: readonly TagUse[],
  ofStack: StackVersion | undefined,
  mode: TagMode,
): Omit<TagChoice, 'tag'> {
  // One response applies to all services: the tag may move between two lookups, and only one may have a login.
  const newest = uses.map(({ lookup }) => lookup?.newest).find((version) => version !== undefined)
  const isPull = mode === 'pull' || (mode === 'deploy' && uses.some(followsTag))
  const chosen = uses.flatMap((use) => {
    const kept = findKeptVersion(use, ofStack, mode)
    const preferred = isPull ? (newest ?? kept) : (kept ?? newest)
    // An unchanged version keeps its spelling and platforms, so that the spec does not change.
    const version = isSameDigest(preferred, use.running) ? use.running : preferred
    return version ? { use, version } : []
  })
  return { isPull, newest, chosen }
}

const followsTag = ({ service: { spec, policy } }: TagUse): boolean =>
  policy === 'always' || spec.annotations?.labels[UPDATE_LABEL] !== undefined

function findKeptVersion({ service, running }: TagUse, ofStack: StackVersion | undefined, mode: TagMode) {
  const keepsOwn = mode === 'apply' || ofStack?.deviatingServices.includes(nameOf(service.current ?? service)) === true
  return keepsOwn ? (running ?? ofStack?.version) : (ofStack?.version ?? running)
}

function listFailedLookups({ newest, chosen }: TagChoice): readonly FailedLookup[] {
  if (newest !== undefined) return []
  return chosen.flatMap(({ use }) =>
    use.lookup?.failure ? { ...use.lookup.failure, service: nameOf(use.service) } : [],
  )
}

function listOutdated({ newest, chosen }: TagChoice): readonly TagUse[] {
  if (newest === undefined) return []
  return chosen.filter(({ version }) => !isSameDigest(version, newest)).map(({ use }) => use)
}

/** A pull uses the login of its user, and does not store it. */
function needsLogin({ newest, chosen }: TagChoice): boolean {
  const isRefused = newest === undefined && chosen.some(({ use }) => use.lookup?.failure?.isRefused === true)
  return isRefused && chosen.every(({ use, version }) => !isSameDigest(version, use.running))
}

/** Users expect a deployment to keep the image of a service with data, and of a service whose policy says so. */
const mayExpectNewest = ({ service }: TagUse): boolean =>
  service.policy === undefined && !hasData(service.current ?? service)

const selectExpecting = (choice: TagChoice): TagChoice => ({
  ...choice,
  chosen: choice.chosen.filter(({ use }) => mayExpectNewest(use)),
})

function describeMissed(choice: TagChoice): readonly string[] {
  const expecting = selectExpecting(choice)
  if (listOutdated(expecting).length > 0) return [`${choice.tag} has a newer version`]
  const [failed] = listFailedLookups(expecting)
  return failed ? [failed.problem] : []
}
