/** Reads and writes the stored releases of a stack. */
import {
  ReleaseContent,
  ReleaseOrigin,
  ReleaseState,
  ReleaseStep,
  StepKind,
  StepState,
} from '../../../../../proto/gen/objects.ts'
import type { Release, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../../../shared/base/stack-labels.ts'
import { listSlotPaths, withoutSlotVolumes } from '../../../../shared/service-spec/slot-volumes.ts'
import { isSameService } from '../../../task-rules/same-spec.ts'
import { withRunningState } from '../../../service-versions.ts'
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

/** Returns true for a release that only builds images or prepares a command. It is no version of the application. */
export const isPreparatory = ({ origin }: Release): boolean =>
  origin === ReleaseOrigin.BUILD || origin === ReleaseOrigin.RUN

/** Returns true for a complete release, unless it is preparatory and so says nothing about the services. */
export const isVerified = (release: Release): boolean =>
  release.state === ReleaseState.COMPLETE && !isPreparatory(release)

export const hasEnded = ({ state }: ReleaseStep): boolean => state !== StepState.PENDING && state !== StepState.RUNNING

/** Returns true for a step that creates or updates a service. */
export const isWrite = ({ kind }: ReleaseStep): boolean => kind === StepKind.JOB || kind === StepKind.UPDATE

/** Returns true for a step that creates, updates or removes a service. Revert steps do not count. */
export const isChange = (step: ReleaseStep): boolean => isWrite(step) || step.kind === StepKind.REMOVE

export const hasChanged = (step: ReleaseStep): boolean => isChange(step) && step.startedAtMs > 0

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
  if (left.mode?.mode?.$case !== right.mode?.mode?.$case) return false
  const paths = [left, right].flatMap(listSlotPaths)
  const toVersion = (spec: ServiceSpec): ServiceSpec => withRunningState(withoutSlotVolumes(spec, paths), right)
  return isSameService(toVersion(left), toVersion(right))
}

/**
 * Returns a service's spec after the release and any rollback of it, or undefined if the service did not exist then.
 */
export function specLeftBy(
  { steps }: Release,
  { name, spec, before, preStartOf }: ReleaseService,
): ServiceSpec | undefined {
  const own = steps.filter((step) => step.name === name)
  const change = own.find(isChange)
  const hasRolledBack = own.some(({ kind, startedAtMs }) => kind === StepKind.REVERT && startedAtMs > 0)
  if (preStartOf !== '') return undefined
  return change === undefined || (change.startedAtMs > 0 && !hasRolledBack) ? spec : before
}

/** Stores a new release, and removes the oldest ones. The newest complete release always stays. */
export function addRelease(view: WriteView, release: Release, content: ReleaseContent): void {
  const earlier = listReleases(view, release.stack)
  const good = earlier.find(isVerified)
  // Otherwise a user who builds before each deployment would have half as many releases to roll back to.
  const superseded = earlier.filter((each, index) => isSupersededBuild(view, each, earlier.slice(0, index)))
  const others = [...earlier.filter((each) => each !== good && !superseded.includes(each)), ...superseded]
  for (const old of others.slice(KEPT_RELEASES - (good ? 2 : 1))) removeRelease(view, old)
  view.create('release', release)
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

/** Returns the specs to which the stack can roll back, from its complete releases and its releases in progress. */
export function listKeptSpecs(view: ReadView, releases: Iterable<Release>): readonly ServiceSpec[] {
  return [...releases].flatMap((release) => {
    const { services } = contentOf(view, release)
    if (isInProgress(release)) return services.flatMap(({ spec, before }) => [spec ?? [], before ?? []].flat())
    return release.state === ReleaseState.COMPLETE ? services.flatMap(({ spec }) => spec ?? []) : []
  })
}
