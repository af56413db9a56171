/**
 * Plans what a release does to the volumes that stand for directories of its project. The nodes have compared the
 * files, and the request has their reports. See docs/design/volumes.md#seeds.
 */
import type {
  Mount,
  Mount_Seed as Seed,
  ReleaseService,
  Service,
  ServiceSpec,
} from '../../../../../proto/gen/objects.ts'
import { RebuildPolicy, type DesiredStack, type SeedChange } from '../../../../../proto/gen/releases.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import type { ReleaseFieldChange } from '../../../../shared/api-types/releases.ts'
import { clientTooOld } from '../../../../shared/api-types/outdated-client.ts'
import { isPlaceholder, isShippedPlaceholder } from '../../../../shared/releases/built-images.ts'
import { isPreview } from '../../../facts/previews.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { hasFinished } from '../../../task-rules/ended.ts'
import { isDeletedForSpace, seemsLost } from '../../images/index.ts'
import { hasDisplacedSeeds } from '../model/commands.ts'
import { runsOnce, seedsOf, withContainer } from '../model/specs.ts'
import type { Draft } from './draft.ts'
import { lacksGitFacts, protectsUntracked } from './untracked.ts'

/** A volume that gets another version of the project's files. */
interface ChangedVolume {
  readonly volume: string
  readonly seed: Seed
  /** One for each copy of the volume. */
  readonly reports: readonly SeedChange[]
}

export interface PlannedServices {
  readonly services: readonly ReleaseService[]
  /** The stack's services before the release. */
  readonly existing: readonly Service[]
}

const mountsOf = (spec: ServiceSpec | undefined): readonly Mount[] => containerOf(spec)?.mounts ?? []

/**
 * Returns the deployment with the running image for each seed that would change nothing in its volume. So a fresh
 * clone, or another line in `.gitignore`, restarts no task.
 */
export function keepRunningSeeds(draft: Draft, desired: DesiredStack, reports: readonly SeedChange[]): DesiredStack {
  // A copy from another stack replaces the files that the nodes have compared.
  if (reports.length === 0 || desired.dataFrom !== '') return desired
  const images = new Map<string, string>()
  for (const [volume, seed] of new Map(desired.services.flatMap(({ spec }) => [...seedsOf(spec)]))) {
    const changed = { volume, seed, reports: reports.filter((report) => report.volume === volume) }
    const image = findEquivalentImage(draft, changed)
    if (image === undefined) continue
    images.set(volume, image)
    reportKeptFiles(draft, changed)
  }
  draft.images.push(...images.values())

  const withImage = (mount: Mount): Mount => {
    const image = images.get(mount.source)
    if (image === undefined || mount.volume?.seed === undefined) return mount
    return { ...mount, volume: { ...mount.volume, seed: { ...mount.volume.seed, image } } }
  }
  const services = desired.services.map(({ spec, ...entry }) => ({
    ...entry,
    spec: spec && withContainer(spec, { mounts: mountsOf(spec).map(withImage) }),
  }))
  const used = new Set(services.flatMap(({ spec }) => imagesIn(spec?.task)))
  const builds = desired.builds.filter(({ name }) => used.has(name) || !isShippedPlaceholder(name))
  return { ...desired, services, builds }
}

function findEquivalentImage({ writer }: Draft, { volume, seed, reports }: ChangedVolume): string | undefined {
  const image = reports[0]?.equivalentImage ?? ''
  const isAgreed = reports.every((report) => report.isExact && report.equivalentImage === image)
  // `planBuilds` finds the image of exactly the same files.
  const hasOtherFiles = isPlaceholder(seed.image) && !image.startsWith(`${seed.image}:`)
  if (image === '' || !isAgreed || !hasOtherFiles) return undefined
  // Tasks can write any image's name into the volume's record.
  const specs = listServices(writer.view, writer.stack).flatMap(({ spec }) => spec ?? [])
  const users = specs.filter((spec) => seedsOf(spec).get(volume)?.image === image)
  const isLost = isDeletedForSpace(writer.view, writer.stack, image) || seemsLost(writer.view, { image }, users)
  return users.length === 0 || isLost ? undefined : image
}

/**
 * Names the files that the release writes and deletes, and asks before production loses one of its own.
 * @throws failed-precondition `client-too-old`
 */
export function planSeeds(
  draft: Draft,
  desired: DesiredStack,
  reports: readonly SeedChange[],
  { services, existing }: PlannedServices,
): void {
  const { view, stack } = draft.writer
  const released = services.filter(({ name, isLeftover }) => !isLeftover && !draft.untouched.has(name))
  const undoesCommand = released.some(({ spec }) => hasDisplacedSeeds(view, stack, spec))
  for (const [volume, seed] of new Map(released.flatMap(({ spec }) => [...seedsOf(spec)]))) {
    const earlier = existing.flatMap(({ spec }) => seedsOf(spec).get(volume) ?? [])
    const isRunning = earlier.length > 0 && earlier.every(({ image }) => image === seed.image)
    if (isRunning && !undoesCommand) continue
    // A restored volume has the files of its time, which no report describes.
    const isRestored = draft.restored.some((point) => point.volume?.name === volume)
    const ofVolume = isRestored ? [] : reports.filter((report) => report.volume === volume)
    const changed = { volume, seed, reports: draft.isRollback ? selectVersion(ofVolume, seed) : ofVolume }
    for (const service of released) nameFiles(draft, service, changed)
    // The data of a preview is disposable.
    if (isPreview(view, stack)) continue
    if (lacksGitFacts(draft, desired)) requireNoDeletions(changed)
    askAboutFiles(draft, changed)
    if (protectsUntracked(draft, desired)) askAboutUntrackedFiles(draft, changed)
    reportKeptFiles(draft, changed)
    if (isRunning) continue
    if (isCommandWithoutBuild(desired)) askAboutLiveFiles(draft, changed, existing)
    const kind = desired.run === undefined ? 'returning-files' : 'files-of-command'
    for (const { name } of services.filter(({ isLeftover, spec }) => isLeftover && seedsOf(spec).has(volume)))
      draft.report({ kind, service: name, directory: seed.directory })
  }
}

/** For a rollback, each node reports on all versions that it has recorded, and on the worst case for any other. */
function selectVersion(reports: readonly SeedChange[], seed: Seed): readonly SeedChange[] {
  const exact = reports.filter(({ isExact, image }) => isExact && image === seed.image)
  const worstCases = reports.filter(({ isExact, isUnknown }) => !isExact && !isUnknown)
  const isKnownEverywhere = exact.length >= worstCases.length
  return [...exact, ...(isKnownEverywhere ? [] : worstCases), ...reports.filter(({ isUnknown }) => isUnknown)]
}

/** Replaces the line about the seed's image in the change of a service. */
function nameFiles({ changes }: Draft, { name, spec }: ReleaseService, changed: ChangedVolume): void {
  const targets = mountsOf(spec).filter(({ source }) => source === changed.volume)
  const imageFields = targets.map(({ target }) => `volumes.${target}.VolumeOptions.Seed.Image`)
  const isImageField = ({ Field }: ReleaseFieldChange): boolean => imageFields.includes(Field)
  for (const [index, change] of changes.entries()) {
    if (change.Name !== name || change.Fields?.some(isImageField) !== true) continue
    const otherFields = change.Fields.filter((field) => !isImageField(field))
    changes[index] = { ...change, Fields: [...otherFields, ...toFileFields(changed)] }
  }
}

function toFileFields({ seed, reports }: ChangedVolume): readonly ReleaseFieldChange[] {
  const Field = `files in ${seed.directory}`
  if (reports.length === 0 || reports.some(({ isExact }) => !isExact))
    return [{ Field, After: '(those of this release)' }]
  const written = formatPaths(reports, 'written')
  const deleted = formatPaths(reports, 'deleted')
  if (written === '' && deleted === '')
    return [{ Field, After: '(no content changes; the volume records what git tracks)' }]
  return [
    ...(written === '' ? [] : [{ Field, After: written }]),
    ...(deleted === '' ? [] : [{ Field, Before: deleted }]),
  ]
}

/** A node takes a version without a manifest for a rollback, so it cannot tell `git rm --cached` from `git rm`. */
function requireNoDeletions({ seed, reports }: ChangedVolume): void {
  if (reports.every(({ isExact, deletedCount }) => isExact && deletedCount === 0)) return
  const files = formatPaths(reports, 'deleted') || 'files'
  const problem = `this client does not say what git ignores, so it could delete ${files} from ${seed.directory} by mistake`
  throw clientTooOld(problem)
}

function askAboutFiles(draft: Draft, { volume, seed: { directory }, reports }: ChangedVolume): void {
  const conflicts = formatPaths(reports, 'conflicts')
  const isCertain = reports.every(({ isExact }) => isExact)
  if (conflicts !== '') draft.report({ kind: 'changed-files', volume, directory, files: conflicts, isCertain })
  if (reports.some(({ isUnknown }) => isUnknown)) draft.report({ kind: 'unchecked-files', volume, directory })
  // A directory without any file may only be missing on this client, as in a sparse checkout.
  const deleted = formatPaths(
    reports.filter(({ isEmpty }) => isEmpty),
    'deleted',
  )
  if (deleted !== '' && !draft.isRollback) draft.report({ kind: 'deleted-files', volume, directory, files: deleted })
}

/** With `run --build`, the user has asked for the code of this machine. */
const isCommandWithoutBuild = ({ run, rebuild }: DesiredStack): boolean =>
  run !== undefined && rebuild !== RebuildPolicy.CHANGED

/** A console must not publish a laptop's unfinished edits, because nothing verifies them or rolls them back. */
function askAboutLiveFiles(draft: Draft, { volume, seed, reports }: ChangedVolume, existing: readonly Service[]): void {
  const running = existing.filter(
    (each) => !runsOnce(each.spec) && !each.stop?.isWhole && !hasFinished(draft.writer.view, each),
  )
  const services = running.filter(({ spec }) => seedsOf(spec).has(volume)).map(nameOf)
  const files = [formatPaths(reports, 'written'), formatPaths(reports, 'deleted')].filter(Boolean).join(', ')
  const mayChange = files !== '' || reports.some(({ isUnknown }) => isUnknown)
  if (services.length > 0 && mayChange)
    draft.report({ kind: 'live-files', volume, directory: seed.directory, services: services.sort(), files })
}

function askAboutUntrackedFiles(draft: Draft, { volume, seed, reports }: ChangedVolume): void {
  const files = formatPaths(reports, 'replaced')
  const isCertain = reports.every(({ isExact }) => isExact)
  if (files !== '' || (!isCertain && seed.untracked === 'ship'))
    draft.report({ kind: 'replaced-files', volume, directory: seed.directory, files, isCertain })
}

function reportKeptFiles(draft: Draft, { seed, reports }: ChangedVolume): void {
  const files = formatPaths(reports, 'kept')
  if (files !== '') draft.report({ kind: 'kept-files', directory: seed.directory, files })
}

const COUNTS = {
  written: 'writtenCount',
  deleted: 'deletedCount',
  conflicts: 'conflictCount',
  replaced: 'replacedCount',
  kept: 'keptCount',
} as const

/** Merges a list of several reports. Each has only its first paths, and their full number. */
function formatPaths(reports: readonly SeedChange[], list: keyof typeof COUNTS): string {
  const paths = [...new Set(reports.flatMap((report) => report[list]))].sort()
  const more = Math.max(0, ...reports.map((report) => report[COUNTS[list]] - report[list].length))
  return paths.join(', ') + (more > 0 ? ` and ${more} more` : '')
}
