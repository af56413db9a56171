/** Decides which version a stack has of each registry tag, and records pulls. See docs/design/tags.md. */
import { isDeepStrictEqual } from 'node:util'
import { MountType, ReleaseState, StackTags } from '../../../../../proto/gen/objects.ts'
import type { Service, ServiceSpec, TagRecord, TagVersion } from '../../../../../proto/gen/objects.ts'
import type { FoundVersion, StackVersion } from '../../../../../proto/gen/tags.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import { MAX_RELEASE_SERVICES } from '../../../../shared/api-types/releases.ts'
import { IMAGE_LABEL } from '../../../../shared/base/stack-labels.ts'
import { hasData } from '../../../../shared/service-spec/service-data.ts'
import { digestIn, isClusterImage, tagIn } from '../../../../shared/syntax/image-reference.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { ReadView, WriteView } from '../../../store/index.ts'
import { hasFinished } from '../../../task-rules/ended.ts'
import { contentOf, listReleases } from './records.ts'
import { runsOnce } from './specs.ts'

/** Beyond this number, the tags that were used least recently are forgotten. */
const MAX_RECORDS = MAX_RELEASE_SERVICES

/** The version of a tag in one service's spec. */
export interface HeldVersion extends TagVersion {
  readonly service: string
}

/** Everything that the store knows about one tag of a stack. */
interface TagState {
  /** The versions of the services that keep running. */
  readonly servers: readonly HeldVersion[]
  /** Those in the last complete release that had any. They apply after a removal, which leaves the volumes. */
  readonly released: readonly HeldVersion[]
  /** A rollback leaves jobs as they are, so their versions count only if there is no other. */
  readonly jobs: readonly HeldVersion[]
  readonly record: TagRecord | undefined
}

const UNKNOWN_TAG: TagState = { servers: [], released: [], jobs: [], record: undefined }

const digestOf = (version: TagVersion | undefined): string => digestIn(version?.reference ?? '')
const tagOf = (version: TagVersion | undefined): string => tagIn(version?.reference ?? '')
const listRecords = (view: ReadView, stack: string): readonly TagRecord[] => view.get('stackTags', stack)?.records ?? []

/** Returns the versions of a service's image and mounted images. A digest that the Compose file names is left out. */
export function listHeldVersions(spec: ServiceSpec | undefined): readonly HeldVersion[] {
  const { image = '', mounts = [] } = containerOf(spec) ?? {}
  const namesDigest = spec?.annotations?.labels[IMAGE_LABEL]?.includes('@') === true
  const own = namesDigest ? [] : [{ reference: image, platforms: spec?.task?.placement?.platforms ?? [] }]
  const imageMounts = mounts.filter(({ type }) => type === MountType.IMAGE)
  const mounted = imageMounts.map(({ source }) => ({ reference: source, platforms: [] }))
  return [...own, ...mounted]
    .filter(({ reference }) => reference.includes('@') && !isClusterImage(reference))
    .map((version) => ({ ...version, service: nameOf({ spec }) }))
}

/** Within a tag, services with data come first: a new service or a job must match the schema of that data. */
function groupByTag(services: readonly Pick<Service, 'spec' | 'data'>[]): Map<string, HeldVersion[]> {
  const sorted = services.toSorted((a, b) => Number(hasData(b)) - Number(hasData(a)) || compareNames(a, b))
  const versions = sorted.flatMap(({ spec }) => listHeldVersions(spec))
  return Map.groupBy(versions, tagOf)
}

/** Returns the tags of which these services have different versions. */
export function listSplitTags(services: readonly Pick<Service, 'spec'>[]): readonly string[] {
  const byTag = Map.groupBy(
    services.flatMap(({ spec }) => listHeldVersions(spec)),
    tagOf,
  )
  return [...byTag].filter(([, held]) => new Set(held.map(digestOf)).size > 1).map(([tag]) => tag)
}

const compareNames = (a: Pick<Service, 'spec'>, b: Pick<Service, 'spec'>): number => (nameOf(a) < nameOf(b) ? -1 : 1)

const listCompleteReleases = (view: ReadView, stack: string) =>
  listReleases(view, stack).filter(({ state }) => state === ReleaseState.COMPLETE)

function readStates(view: ReadView, stack: string): ReadonlyMap<string, TagState> {
  const isOneShot = (service: Service): boolean => runsOnce(service.spec) || hasFinished(view, service)
  const oneShots = listServices(view, stack).filter(isOneShot)
  const oneShotNames = new Set(oneShots.map(nameOf))
  const released = new Map<string, readonly HeldVersion[]>()
  for (const release of listCompleteReleases(view, stack)) {
    const entries = contentOf(view, release).services.filter(
      ({ name, spec, preStartOf }) => preStartOf === '' && !runsOnce(spec) && !oneShotNames.has(name),
    )
    for (const [tag, held] of groupByTag(entries)) if (!released.has(tag)) released.set(tag, held)
  }

  const servers = groupByTag(listServices(view, stack).filter((service) => !oneShots.includes(service)))
  const jobs = groupByTag(oneShots)
  const records = new Map(listRecords(view, stack).map((record) => [tagOf(record.version), record]))
  const tags = new Set([...servers.keys(), ...released.keys(), ...jobs.keys(), ...records.keys()])
  const toState = (tag: string): TagState => ({
    servers: servers.get(tag) ?? [],
    released: released.get(tag) ?? [],
    jobs: jobs.get(tag) ?? [],
    record: records.get(tag),
  })
  return new Map([...tags].map((tag) => [tag, toState(tag)]))
}

const isReplaced = (held: HeldVersion, record: TagRecord | undefined): boolean =>
  record?.replacedDigests.includes(digestOf(held)) === true

/** A pull replaces only the digests that it has seen. So it never undoes a later update, whoever has made that. */
function chooseVersion({ servers, released, jobs, record }: TagState): StackVersion {
  const holders = servers.length > 0 ? servers : released
  const current = holders.filter((held) => !isReplaced(held, record))
  const chosen = current[0] ?? record?.version ?? jobs[0]
  const deviating = current.filter((held) => digestOf(held) !== digestOf(chosen))
  return {
    version: chosen && { reference: chosen.reference, platforms: chosen.platforms },
    deviatingServices: deviating.map(({ service }) => service),
  }
}

/** Returns the version that the stack's next release gets of each tag that the stack knows. */
export function listStackVersions(view: ReadView, stack: string): readonly StackVersion[] {
  return [...readStates(view, stack).values()].map(chooseVersion)
}

/** Records pulled versions, and the first version of new tags. */
export function recordVersions(view: WriteView, stack: string, found: readonly FoundVersion[]): void {
  if (found.length === 0) return
  const states = readStates(view, stack)
  const lastRelease = listCompleteReleases(view, stack)[0]?.number ?? 0
  const byTag = new Map(found.map((each) => [tagOf(each.version), each]))
  const renewed = [...byTag].map(([tag, each]) => toRecord(states.get(tag) ?? UNKNOWN_TAG, each, lastRelease))
  const others = listRecords(view, stack).filter(({ version }) => !byTag.has(tagOf(version)))

  // A record is redundant once services run its tag, and it replaces no version that the stack could still get.
  const isNeeded = (record: TagRecord): boolean => {
    const { servers, released } = states.get(tagOf(record.version)) ?? UNKNOWN_TAG
    return servers.length === 0 || [...servers, ...released].some((held) => isReplaced(held, record))
  }
  writeRecords(view, stack, [...others, ...renewed].filter(isNeeded).slice(-MAX_RECORDS))
}

function toRecord(state: TagState, { version, isPull }: FoundVersion, lastRelease: number): TagRecord {
  const { servers, released, record } = state
  const known = chooseVersion(state).version
  if (known === undefined) return { version, replacedDigests: [], previous: undefined, afterRelease: lastRelease }

  const seen = new Set([known, ...servers, ...released].map(digestOf))
  const replacedDigests = [...seen].filter((digest) => digest !== digestOf(version))
  if (!isPull || replacedDigests.length === 0)
    return record ?? { version: known, replacedDigests: [], previous: undefined, afterRelease: lastRelease }

  // A rollback discards all pulls since a release, and not only the last one.
  const beforeEarlierPull = record?.afterRelease === lastRelease ? record.previous : undefined
  return { version, replacedDigests, previous: beforeEarlierPull ?? known, afterRelease: lastRelease }
}

/**
 * Discards the pulls that a service has yet to get, and those that were made after a release.
 * @param release the number of the release to which the stack returns
 */
export function discardPulls(view: WriteView, stack: string, release: number): void {
  const discard = (record: TagRecord): TagRecord => {
    const isLater = record.previous !== undefined && record.afterRelease >= release
    const restored = isLater ? { ...record, version: record.previous, previous: undefined } : record
    return { ...restored, replacedDigests: [] }
  }
  writeRecords(view, stack, listRecords(view, stack).map(discard))
}

/**
 * Discards all pulls if an automatic rollback takes a pulled version from a service. Otherwise every later release
 * would fail in the same way, or would upgrade only a part of the application.
 *
 * @returns whether it has discarded them
 */
export function discardFailedPulls(
  view: WriteView,
  stack: string,
  { failed, restored }: { readonly failed: ServiceSpec | undefined; readonly restored: ServiceSpec },
): boolean {
  const listDigests = (spec: ServiceSpec | undefined) => new Set(imagesIn(spec?.task).map(digestIn))
  const undone = listDigests(failed).difference(listDigests(restored))
  const pulls = listRecords(view, stack).filter(({ replacedDigests }) => replacedDigests.length > 0)
  if (!pulls.some(({ version }) => undone.has(digestOf(version)))) return false
  discardPulls(view, stack, listCompleteReleases(view, stack)[0]?.number ?? 0)
  return true
}

export function forgetTags(view: WriteView, stack: string): void {
  writeRecords(view, stack, [])
}

function writeRecords(view: WriteView, stack: string, records: readonly TagRecord[]): void {
  const stored = view.get('stackTags', stack)
  if (isDeepStrictEqual(stored?.records ?? [], records)) return
  if (stored === undefined) view.create('stackTags', { ...StackTags.create({ id: stack }), records })
  else if (records.length === 0) view.remove('stackTags', stack)
  else view.update('stackTags', { ...stored, records })
}
