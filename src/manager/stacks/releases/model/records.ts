/** Reads and writes the stored releases of a stack. */
import { isDeepStrictEqual } from 'node:util'
import {
  ReleaseContent,
  ReleaseOrigin,
  ReleaseState,
  ReleaseStep,
  StepKind,
  StepState,
} from '../../../../../proto/gen/objects.ts'
import { memoize } from '../../../../shared/base/memoize.ts'
import type { Release, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../../../shared/base/stack-labels.ts'
import { listSlotPaths, withoutSlotVolumes } from '../../../../shared/service-spec/slot-volumes.ts'
import { isSameService } from '../../../task-rules/same-spec.ts'
import { isPreparatory, isVerified } from '../../../facts/release-state.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { withRunningState } from '../../../task-rules/service-versions.ts'
import { MAX_TRANSACTION_BYTES, type ReadView, type WriteView } from '../../../store/index.ts'

const KEPT_RELEASES = 10
/** Leaves room for the `Release` object, which is written in the same transaction. */
export const MAX_CONTENT_BYTES = (MAX_TRANSACTION_BYTES * 3) / 4

export const releaseId = (stack: string, number: number): string => `${stack}/${number}`

export const stackOfSpec = (spec: Pick<ServiceSpec, 'annotations'> | undefined): string =>
  spec?.annotations?.labels[STACK_LABEL] ?? ''

export const isInProgress = ({ state }: Release): boolean =>
  state === ReleaseState.RUNNING || state === ReleaseState.REVERTING

/** Returns true while the leader is executing the release. Recorded releases are only watched, so they never count. */
export const isDrivenByLeader = (release: Release): boolean =>
  isInProgress(release) && release.origin !== ReleaseOrigin.SERVICES

export { isPreparatory, isVerified }

export const hasEnded = ({ state }: ReleaseStep): boolean => state !== StepState.PENDING && state !== StepState.RUNNING

/** Returns true for a step that creates or updates a service. */
export const isWrite = ({ kind }: ReleaseStep): boolean => kind === StepKind.JOB || kind === StepKind.UPDATE

/** Returns true for a step that creates, updates or removes a service. Revert steps do not count. */
export const isChange = (step: ReleaseStep): boolean => isWrite(step) || step.kind === StepKind.REMOVE

export const hasChanged = (step: ReleaseStep): boolean => isChange(step) && step.startedAtMs > 0

const hasReverted = ({ steps }: Release, service: string): boolean =>
  steps.some(({ kind, name, startedAtMs }) => kind === StepKind.REVERT && name === service && startedAtMs > 0)

export const newStep = (kind: StepKind, name = '', fields: Partial<ReleaseStep> = {}): ReleaseStep => ({
  ...ReleaseStep.create({ kind, name }),
  ...fields,
})

/** Returns the releases of a stack, newest first. */
export function listReleases(view: ReadView, stack: string): readonly Release[] {
  return view.byName('release', stack).toSorted((a, b) => b.number - a.number)
}

export function contentOf(view: ReadView, { id }: Pick<Release, 'id'>): ReleaseContent {
  return view.get('releaseContent', id) ?? ReleaseContent.create()
}

export const sizeOf = (content: ReleaseContent): number => ReleaseContent.encode(content).finish().length

export function findService(view: ReadView, stack: string, name: string): Service | undefined {
  return view.byName('service', name).find(({ spec }) => stackOfSpec(spec) === stack)
}

/** Returns whether two specs are equivalent, ignoring scaling, forced restarts and adopted volumes. */
export function isSameVersion(left: ServiceSpec | undefined, right: ServiceSpec | undefined): boolean {
  if (left === undefined || right === undefined) return left === right
  return versionComparisonOf(left)(right)
}

/** While a release runs, the leader compares the same pairs of specs in every round. */
const versionComparisonOf = memoize((left: ServiceSpec) =>
  memoize((right: ServiceSpec) => compareVersions(left, right)),
)

function compareVersions(left: ServiceSpec, right: ServiceSpec): boolean {
  if (left.mode?.mode?.$case !== right.mode?.mode?.$case) return false
  const paths = [left, right].flatMap(listSlotPaths)
  const toVersion = (spec: ServiceSpec): ServiceSpec => withRunningState(withoutSlotVolumes(spec, paths), right)
  return isSameService(toVersion(left), toVersion(right))
}

/**
 * Returns a service's spec after the release and any rollback of it, or undefined if the service did not exist then.
 */
export function specLeftBy(
  release: Release,
  { name, spec, before, preStartOf }: ReleaseService,
): ServiceSpec | undefined {
  const change = release.steps.find((step) => step.name === name && isChange(step))
  if (preStartOf !== '') return undefined
  return change === undefined || (change.startedAtMs > 0 && !hasReverted(release, name)) ? spec : before
}

/** Returns the names of the services that a failed or cancelled release has written, and that have not rolled back. */
export function listLeftServices(view: ReadView, release: Release): readonly string[] {
  const { state, origin, stack, number, steps } = release
  const hasFailed = state === ReleaseState.FAILED || state === ReleaseState.CANCELLED
  if (!hasFailed || origin === ReleaseOrigin.SERVICES) return []
  const later = listReleases(view, stack).filter((each) => each.number > number)
  const isLeft = ({ name, spec }: ReleaseService): boolean => {
    const service = findService(view, stack, name)
    if (service === undefined || !steps.some((step) => step.name === name && isWrite(step) && hasChanged(step)))
      return false
    // A service that stays has a revert step if it has given back a port.
    if (hasReverted(release, name) && service.unverified === undefined) return false
    // The rollback of a later release may go further back than to this one.
    const mayBeUndone = [release, ...later].some((each) => hasReverted(each, name))
    return !mayBeUndone || isDeepStrictEqual(containerOf(service.spec), containerOf(spec))
  }
  return contentOf(view, release)
    .services.filter(isLeft)
    .map(({ name }) => name)
}

/** Returns true for a complete release, and for a failed one whose specs some services have kept. */
export const hasTakenEffect = (view: ReadView, release: Release): boolean =>
  release.state === ReleaseState.COMPLETE || listLeftServices(view, release).length > 0

/** Returns the commit with which the services ran after a release. A build or a command has a commit of its own. */
export function findDeployedCommit(
  view: ReadView,
  release: Release,
): Pick<Release, 'commit' | 'commitSubject' | 'commitAuthor'> {
  const isDeployed = (each: Release): boolean =>
    each.number < release.number &&
    !isPreparatory(each) &&
    each.origin !== ReleaseOrigin.SERVICES &&
    hasTakenEffect(view, each)
  const deployed = isPreparatory(release) ? listReleases(view, release.stack).find(isDeployed) : release
  return {
    commit: deployed?.commit ?? '',
    commitSubject: deployed?.commitSubject,
    commitAuthor: deployed?.commitAuthor,
  }
}

/** Returns true for a release from a directory or a commit. Image updates and the dashboard make other ones. */
const isFromProject = (view: ReadView, release: Release): boolean =>
  release.commit !== '' || contentOf(view, release).projectJson !== undefined

/**
 * Stores a new release, and removes the oldest ones. The newest complete release always stays, and so do those that
 * have the current variables and the names of the Compose files.
 */
export function addRelease(view: WriteView, release: Release, content: ReleaseContent): void {
  const earlier = listReleases(view, release.stack)
  const running = earlier.find((each) => hasTakenEffect(view, each))
  const fromProject = earlier.find((each) => isVerified(each) && isFromProject(view, each))
  const needed = new Set([earlier.find(isVerified), running, fromProject].filter((each) => each !== undefined))
  // Otherwise a user who builds before each deployment would have half as many releases to roll back to.
  const superseded = earlier.filter((each, index) => isSupersededBuild(view, each, earlier.slice(0, index)))
  const others = [...earlier.filter((each) => !needed.has(each) && !superseded.includes(each)), ...superseded]
  for (const old of others.slice(KEPT_RELEASES - needed.size - 1)) removeRelease(view, old)
  view.create('release', { ...release, retention: earlier[0]?.retention })
  view.create('releaseContent', { ...content, id: release.id })
}

/** Returns true for a release that has only built images, if newer releases have taken or replaced all of them. */
function isSupersededBuild(view: ReadView, release: Release, newer: readonly Release[]): boolean {
  if (release.origin !== ReleaseOrigin.BUILD) return false
  const listImageNames = ({ id }: Release): readonly string[] =>
    view.get('releaseImages', id)?.builds.flatMap(({ name, image }) => (image === '' ? [] : name)) ?? []
  const ofNewer = newer.filter(({ state }) => state === ReleaseState.COMPLETE).flatMap(listImageNames)
  return listImageNames(release).every((name) => ofNewer.includes(name))
}

export function removeRelease(view: WriteView, { id }: Release): void {
  view.remove('release', id)
  view.remove('releaseContent', id)
  if (view.get('releaseImages', id) !== undefined) view.remove('releaseImages', id)
}

/** Returns the specs to which the stack can roll back, from the releases that have left them or are in progress. */
export function listKeptSpecs(view: ReadView, releases: Iterable<Release>): readonly ServiceSpec[] {
  return [...releases].flatMap((release) => {
    const { services } = contentOf(view, release)
    if (isInProgress(release)) return services.flatMap(({ spec, before }) => [spec ?? [], before ?? []].flat())
    const hasLeftSpecs = release.state === ReleaseState.COMPLETE || release.skipsRollback === true
    return hasLeftSpecs ? services.flatMap(({ spec }) => spec ?? []) : []
  })
}
