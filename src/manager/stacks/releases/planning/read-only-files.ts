/**
 * Plans what a release does to the read-only directories and single files of its project. Each is an image, which a
 * release replaces as a whole. So the plan compares the listings that the releases have recorded for these images.
 */
import { MountType, type Mount, type ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import type { ReleaseInputs, ShippedListing } from '../../../../shared/api-types/releases.ts'
import { hasSameContent, type FileList } from '../../../../shared/api-types/seeds.ts'
import { formatNames } from '../../../../shared/api-types/stack-variables.ts'
import { toSafeText } from '../../../../shared/base/safe-text.ts'
import { ENV_CHOICES_LABEL, isDependency, isEnvFile } from '../../../../shared/compose/env-file-names.ts'
import { isShippedPlaceholder, toShippedPlaceholder } from '../../../../shared/releases/built-images.ts'
import { isPreview } from '../../../facts/previews.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { contentOf, listReleases } from '../model/records.ts'
import type { Draft } from './draft.ts'
import type { PlannedServices } from './seeds.ts'
import { protectsUntracked, runsFromCheckout } from './untracked.ts'

/** A mount whose files come from the project. */
interface MountedFiles {
  readonly service: string
  readonly mount: Mount
  /** The path in the project, such as `./keys`, if it is known. */
  readonly name: string | undefined
  /** Undefined for an image of version 0.4.0, and for a volume. */
  readonly listing: ShippedListing | undefined
  /** Whether the user has chosen what happens to the env files in the service's directories. */
  readonly hasEnvChoice: boolean
}

interface Replacement {
  readonly before: MountedFiles
  readonly after: MountedFiles
}

/** By the `toKey` of an image's name and its target. */
type Listings = ReadonlyMap<string, ShippedListing>

const MAX_SHOWN_PATH_LENGTH = 200
/** For all mounts together. A client sends far fewer, but a hostile request can use one listing in many services. */
const MAX_COMPARED_FILES = 50_000

/** The name of the image follows from its files, and is the same before and after the build. */
const toImageName = ({ source }: Mount): string => source.replace(/[:@].*/, '')
const isShipped = (mount: Mount): boolean => mount.type === MountType.IMAGE && isShippedPlaceholder(toImageName(mount))
const toKey = (name: string, target: string): string => `${name} ${target}`

/**
 * Names the files that the release changes in read-only mounts. Asks before production loses an untracked one, or gets
 * an env file that nobody has chosen to send.
 */
export function planReadOnlyFiles(draft: Draft, desired: DesiredStack, planned: PlannedServices): void {
  const replacements = listReplacements(draft, desired, planned)
  for (const replacement of replacements) nameFiles(draft, replacement)
  if (replacements.length === 0 || isPreview(draft.writer.view, draft.writer.stack)) return

  const isProtected = protectsUntracked(draft, desired)
  const mayHaveUntracked = runsFromCheckout(draft)
  // Several services may mount the same path.
  const distinct = new Map(replacements.map((each) => [`${each.before.mount.source} ${each.after.mount.source}`, each]))
  for (const replacement of distinct.values()) {
    const { before, after } = replacement
    const path = toShown(after.name ?? before.name ?? '')
    const envFiles = formatPaths(listUnchosenEnvFiles(replacement))
    if (envFiles !== '') draft.report({ kind: 'published-env-files', directory: path, files: envFiles })
    if (losesAllUntracked(replacement)) {
      const files = formatPaths([...toFileList(before.listing?.Untracked).keys()])
      draft.report({ kind: 'lost-read-only-files', directory: path, files })
    } else if (isProtected && before.listing !== undefined) {
      const loss = findLoss(before.listing, after.listing)
      if (loss !== undefined) draft.report({ kind: 'replaced-read-only-files', path, ...loss })
    } else if (isProtected && mayHaveUntracked && after.listing !== undefined && !isTrackedFile(after)) {
      draft.report({ kind: 'unlisted-read-only-files', path })
    }
  }
}

function listReplacements(draft: Draft, desired: DesiredStack, planned: PlannedServices): readonly Replacement[] {
  const { existing, services } = planned
  if (!existing.some(({ spec }) => containerOf(spec)?.mounts.some(isShipped))) return []
  const { view, stack } = draft.writer
  const history = listReleases(view, stack).map((release) => contentOf(view, release).inputsJson)
  const recorded = new Map(history.toReversed().flatMap((json) => [...parseListings(stack, json)]))
  const withSent = new Map([...recorded, ...parseListings(stack, desired.inputsJson)])
  const released = services.filter(({ isLeftover, isCommand }) => !isLeftover && !isCommand)
  const allRunning = existing.flatMap(({ spec }) => listMounted(spec, recorded)).filter(({ mount }) => isShipped(mount))
  const limit = (files: MountedFiles) => withFewerFiles(files, Math.ceil(MAX_COMPARED_FILES / allRunning.length))
  const running = allRunning.filter(({ service }) => !draft.omitted.has(service)).map(limit)
  const next = released.flatMap(({ spec }) => listMounted(spec, withSent))
  const byPlace = new Map(next.map((files) => [toKey(files.service, files.mount.target), files]))
  const byName = new Map(next.map((files) => [files.name, files]))
  return running.flatMap((before) => {
    const inSamePlace = byPlace.get(toKey(before.service, before.mount.target))
    // The release may also rename the service, or move the mount.
    const after = inSamePlace ?? (before.name === undefined ? undefined : byName.get(before.name))
    return after === undefined || toImageName(after.mount) === toImageName(before.mount)
      ? []
      : { before, after: limit(after) }
  })
}

function withFewerFiles(files: MountedFiles, limit: number): MountedFiles {
  const { listing } = files
  if (listing === undefined || listing.Untracked.length + listing.Tracked.length <= limit) return files
  const Untracked = listing.Untracked.slice(0, limit)
  return { ...files, listing: { ...listing, Untracked, Tracked: [], IsComplete: false } }
}

function parseListings(stack: string, inputsJson: string): Listings {
  const inputs = JSON.parse(inputsJson || '{}') as ReleaseInputs
  const listings = new Map<string, ShippedListing>()
  for (const { Context, Target, Listing } of Object.values(inputs).flatMap(({ Shipped = [] }) => Shipped))
    if (Listing !== undefined) listings.set(toKey(toShippedPlaceholder(stack, Context), Target), Listing)
  return listings
}

/** Includes the volumes of directories, because a read-only directory may become writable. */
function listMounted(spec: ServiceSpec | undefined, listings: Listings): readonly MountedFiles[] {
  const mounts = containerOf(spec)?.mounts.filter((mount) => isShipped(mount) || mount.volume?.seed !== undefined) ?? []
  const hasEnvChoice = spec?.annotations?.labels[ENV_CHOICES_LABEL] !== undefined
  return mounts.map((mount) => {
    const listing = listings.get(toKey(toImageName(mount), mount.target))
    const name = listing?.Name ?? mount.volume?.seed?.directory
    return { service: nameOf({ spec }), mount, name, listing, hasEnvChoice }
  })
}

const toFileList = (pairs: ShippedListing['Tracked'] = []): FileList =>
  new Map(pairs.map(([path = '', entry = '']) => [path, entry]))
const listAll = ({ Untracked, Tracked }: ShippedListing): FileList => toFileList([...Untracked, ...Tracked])

const isSingleFile = ({ mount }: MountedFiles): boolean => Boolean(mount.imageSubpath)
const isTrackedFile = (files: MountedFiles): boolean => isSingleFile(files) && files.listing?.Untracked.length === 0

/** Before 0.8.0, clients sent env files without asking. A rollback to such a release must not publish them again. */
function listUnchosenEnvFiles({ before, after }: Replacement): readonly string[] {
  if (after.hasEnvChoice || isSingleFile(after) || before.listing === undefined) return []
  const running = listAll(before.listing)
  const untracked = [...toFileList(after.listing?.Untracked).keys()]
  return untracked.filter((path) => !running.has(path) && isEnvFile(`/${path}`, []) && !isDependency(path))
}

/** This is what a fresh clone does, or a CI job that has skipped its build. So no standing consent covers it. */
function losesAllUntracked({ before, after }: Replacement): boolean {
  if (after.listing === undefined || after.listing.Untracked.length > 0 || isSingleFile(after)) return false
  const untracked = [...toFileList(before.listing?.Untracked).keys()]
  const remaining = listAll(after.listing)
  return untracked.length > 0 && !untracked.some((path) => remaining.has(path))
}

/** Returns the files that are deleted or get other content, where git lacks the old or the new version. */
function findLoss(before: ShippedListing, after: ShippedListing | undefined) {
  if (before.UntrackedDigest === after?.UntrackedDigest) return undefined
  const untracked = toFileList([...before.Untracked, ...(after?.Untracked ?? [])])
  const next = after && listAll(after)
  const lost = [...listAll(before)]
    .filter(([path, entry]) => untracked.has(path) && !hasSameContent(entry, next?.get(path)))
    .map(([path]) => path)
  // A listing has tracked files only if all untracked ones have fitted.
  const hasUnlisted = !before.IsComplete && before.Tracked.length === 0
  if (lost.length === 0 && !hasUnlisted) return undefined
  return { files: formatPaths(lost), isCertain: lost.length > 0 && after?.IsComplete === true }
}

/** Replaces the line about the mount's image in the change of a service. */
function nameFiles({ changes }: Draft, { before, after }: Replacement): void {
  const imageField = `volumes.${after.mount.target}.Source`
  const index = changes.findIndex(
    ({ Name, Fields }) => Name === after.service && Fields?.some(({ Field }) => Field === imageField),
  )
  const change = changes[index]
  if (change?.Fields === undefined || after.listing === undefined) return
  const fileFields = isSingleFile(after)
    ? [{ Field: `file ${toShown(after.listing.Name)}`, After: '(new content)' }]
    : toFileFields(before.listing, after.listing)
  changes[index] = { ...change, Fields: [...change.Fields.filter(({ Field }) => Field !== imageField), ...fileFields] }
}

function toFileFields(before: ShippedListing | undefined, after: ShippedListing) {
  const Field = `files in ${toShown(after.Name)}`
  const unnamed = [{ Field, After: '(those of this release)' }]
  if (before?.IsComplete !== true || !after.IsComplete) return unnamed
  const running = listAll(before)
  const next = listAll(after)
  const written = [...next.keys()].filter((path) => next.get(path) !== running.get(path))
  const deleted = [...running.keys()].filter((path) => !next.has(path))
  const fields = [
    ...(written.length > 0 ? [{ Field, After: formatPaths(written) }] : []),
    ...(deleted.length > 0 ? [{ Field, Before: formatPaths(deleted) }] : []),
  ]
  // Listings have no empty directories.
  return fields.length > 0 ? fields : unnamed
}

/** Any deployer may have written a listing. */
const toShown = (path: string): string => toSafeText(path.slice(0, MAX_SHOWN_PATH_LENGTH))
const formatPaths = (paths: readonly string[]): string => formatNames(paths.toSorted().map(toShown))
