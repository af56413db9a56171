/** Turns an earlier release into the request of a new one. */
import {
  ReleaseOrigin,
  ReleaseState,
  StepState,
  type FileReference,
  type Release,
} from '../../../../../proto/gen/objects.ts'
import type { ReleaseContent, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { DesiredStack, type RollbackTarget } from '../../../../../proto/gen/releases.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import { isPlaceholder } from '../../../../shared/releases/built-images.ts'
import { failedPrecondition, notFound } from '../../../../shared/base/errors.ts'
import { ownerOf } from '../../../../shared/base/stack-labels.ts'
import { describeUnreadableFiles } from '../../../../shared/risks/effects/databases.ts'
import { loginFor } from '../../../control/registry-logins.ts'
import { isSameService } from '../../../task-rules/same-spec.ts'
import { isPaused } from '../../../task-rules/update-status.ts'
import { withRunningState } from '../../../task-rules/service-versions.ts'
import type { ReadView } from '../../../store/index.ts'
import { describeLostDatabase, runsDatabase } from '../../../volumes/index.ts'
import { hasImageBackup } from '../../../backup/index.ts'
import { isDeletedForSpace } from '../../images/index.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { listSchemaDifferences } from '../model/data-history.ts'
import { compareImages, formatImage, imageOf, isOtherServer, returnsToItsFiles } from '../model/databases.ts'
import type { Draft } from './draft.ts'
import { observe } from '../model/observe.ts'
import { findDataTarget, getsItsFiles, planDataRollback } from './data-rollback.ts'
import { baseNameOf, findCurrentVersion, referencesOf } from './files.ts'
import { withCurrentSlotVolumes } from './slot-volumes.ts'
import { contentOf, findService, isInProgress, isSameVersion, listReleases } from '../model/records.ts'
import { findDeployedCommit, isPreparatory, isVerified, isWrite, specLeftBy, stackOfSpec } from '../model/records.ts'
import { replicasOf, runsOnce, sharesData, withContainer, withManualScaling } from '../model/specs.ts'
import { hasLiveChanges, isVersion } from '../model/unverified.ts'
import { planRollbackValues } from './variables/keep.ts'
import { listFiles, type NewPayloads } from './variables/payloads.ts'
import { createValueCheck } from './variables/undo.ts'

type Entry = ReleaseService & { readonly spec: ServiceSpec }

export interface Rollback {
  readonly target: Release
  readonly desired: DesiredStack
  /** The target's images. They have run in this stack, so its deployers need no other proof of access. */
  readonly images: readonly string[]
}

/**
 * Chooses the release to roll back to, and builds the request that restores its services.
 * @throws not-found `release-not-found`; failed-precondition `no-rollback`; the errors of `planDataRollback` and
 * `planRollbackValues`
 */
export function planRollback(draft: Draft, request: RollbackTarget): Rollback {
  const { view, stack } = draft.writer
  const number = request.data && request.number === 0 ? findDataTarget(draft.writer) : request.number
  const oldVariables = request.oldVariables === true
  const chosen = chooseTarget(draft, number, oldVariables)
  const target = request.data ? planDataRollback(draft, chosen, request.keep) : chosen
  if (!request.data) draft.report(...listSchemaDifferences(view, target))

  const earlier = listRestored(draft, target)
  const { entries: restored, payloads } = planRollbackValues(draft, target, earlier, oldVariables)
  const restoresOnlyCode = !request.data && !oldVariables
  // The target differs from what runs, but no longer once it has the current values of the variables.
  if (restoresOnlyCode && differs(draft, earlier) && !differs(draft, restored))
    throw refuseSameCode(draft, target, earlier)

  const withCurrentFiles = request.olderDatabases ? restored : keepDatabaseFiles(draft, restored)
  const entries = planDatabases(draft, target, withCurrentFiles, request)
  askAboutIncomplete(draft, target)
  if (number === 0) askAboutSecondStep(draft, target)

  const images = entries.flatMap(({ spec }) => imagesIn(spec.task))
  requireImages(view, target, images)
  for (const { name, spec } of entries) {
    requireConfigs(draft, target, spec)
    if (runsOnce(spec) || isAtRest(view, findService(view, stack, name), spec)) draft.untouched.add(name)
  }
  return { target, images, desired: toDesiredStack(draft, target, entries, payloads) }
}

function requireImages(view: ReadView, target: Release, images: readonly string[]): void {
  if (images.some(isPlaceholder)) throw refuse(target, 'its images were never built')
  const isLost = (image: string): boolean =>
    isDeletedForSpace(view, target.stack, image) && !hasImageBackup(view, image)
  if (images.some(isLost))
    throw refuse(target, 'no node that responds has its images any more; deploy the files of that release instead')
}

/** Returns the request that deploys exactly these services, and recreates the networks that were removed since. */
function toDesiredStack(draft: Draft, target: Release, entries: readonly Entry[], payloads: NewPayloads): DesiredStack {
  const { view, stack } = draft.writer
  const content = contentOf(view, target)
  const services = entries.map((entry) => ({
    ...entry,
    spec: withNetworkNames(draft, content, entry.spec),
    dependsOn: entry.dependsOn.filter(({ service }) => entries.some(({ name }) => name === service)),
  }))
  const usedNetworks = new Set(services.flatMap(({ spec }) => spec.task?.networks.map(({ target }) => target) ?? []))
  const isMissing = (name: string): boolean => usedNetworks.has(name) && view.byName('network', name).length === 0
  const networks = Object.values(content.networks).filter(
    (spec) => stackOfSpec(spec) === stack && isMissing(nameOf({ spec })),
  )
  const specs = services.map(({ spec }) => spec)
  return {
    ...DesiredStack.create(),
    services,
    networks,
    ...listFiles(specs, payloads),
    ...describeProject(content),
    ...findDeployedCommit(view, target),
    prune: true,
  }
}

/** Returns the source files, build inputs and project that a new release with the same code inherits. */
export function describeProject({ sources, inputsJson, projectJson }: ReleaseContent) {
  return { sources, inputsJson, projectJson }
}

/** Returns true if the service has this spec, and no unfinished update. */
function isAtRest(view: ReadView, service: Service | undefined, spec: ServiceSpec): boolean {
  if (service === undefined || !isSameService(withRunningState(spec, service.spec ?? spec), service.spec)) return false
  return replicasOf(spec) === replicasOf(service.spec) && !isPaused(service) && observe(view, service).outdated === 0
}

const refuse = ({ stack, number }: Release, why: string): Error =>
  failedPrecondition('no-rollback', `cannot roll back to release ${number} of ${stack}: ${why}`)

function refuseSameCode(draft: Draft, target: Release, entries: readonly Entry[]): Error {
  const { view, stack } = draft.writer
  const listImages = (each: readonly Entry[]): string => each.flatMap(({ spec }) => imagesIn(spec.task)).join()
  const other = listReleases(view, stack).find(
    (each) => each.state === ReleaseState.COMPLETE && listImages(listRestored(draft, each)) !== listImages(entries),
  )
  const code = other
    ? `return to other code with "essaim stack rollback ${stack} ${other.number}"`
    : 'name another release'
  return refuse(target, `it differs only in the values of variables; add --old-variables to get these back, or ${code}`)
}

/** Asks before a rollback to an incomplete release, because users misread "rollback 5" as "undo release 5". */
function askAboutIncomplete(draft: Draft, target: Release): void {
  const { view } = draft.writer
  const { number, state } = target
  if (state === ReleaseState.COMPLETE) return
  if (hasLiveChanges(view, target) && !bringsFailureBack(view, target)) return
  draft.report({ kind: 'incomplete-release', release: number, hasFailed: state === ReleaseState.FAILED })
}

/** Returns true if a service that has failed or was held back in the release has another version now. */
function bringsFailureBack(view: ReadView, release: Release): boolean {
  const unproven = release.steps.filter((step) => isWrite(step) && step.state !== StepState.DONE)
  return contentOf(view, release)
    .services.filter(({ name }) => unproven.some((step) => step.name === name))
    .some(({ name, spec }) => !isSameVersion(spec, findService(view, release.stack, name)?.spec))
}

/**
 * Asks if the rollback would return to an older release than the user probably expects. After a failure, users often
 * run `rollback` although the release has already rolled back automatically.
 */
function askAboutSecondStep(draft: Draft, target: Release): void {
  const { view, stack } = draft.writer
  const [newest, ...earlier] = listReleases(view, stack).filter((release) => !isPreparatory(release))
  const running = earlier.find((release) => isVersion(view, release))
  const hasFailed = newest?.state === ReleaseState.FAILED || newest?.state === ReleaseState.CANCELLED
  const hasRolledBack = hasFailed && newest.skipsRollback !== true
  const hasOnlyNewValues = newest?.origin === ReleaseOrigin.VARIABLES
  if (!(hasRolledBack || hasOnlyNewValues) || running === undefined || running.number === target.number) return
  draft.report({
    kind: 'further-back',
    stack,
    newest: newest.number,
    running: running.number,
    target: target.number,
    hasRolledBack,
  })
}

/** With `oldVariables`, even the running release is a target, if the stack has stored other values since. */
function chooseTarget(draft: Draft, number: number, oldVariables: boolean): Release {
  const { view, stack } = draft.writer
  const releases = listReleases(view, stack)
  const hasOtherValues = oldVariables ? createValueCheck(view, stack) : () => false
  // A release without a rollback may have left the earlier specs, but stopped. They are still the ones to return to.
  const newest = releases.find((release) => !isPreparatory(release))
  const isLeftUnfinished = newest?.skipsRollback === true && newest.state !== ReleaseState.COMPLETE
  const isOther = (release: Release): boolean => differs(draft, listRestored(draft, release)) || hasOtherValues(release)
  const isEarlierVersion = (release: Release): boolean =>
    isVerified(release)
      ? isLeftUnfinished || isOther(release)
      : release !== newest && hasLiveChanges(view, release) && isOther(release)
  const found = releases.find((release) => (number === 0 ? isEarlierVersion(release) : release.number === number))
  if (found !== undefined && listRestored(draft, found).length === 0) throw refuse(found, 'it has no services')
  if (found !== undefined) return found
  if (releases.length === 0) throw notFound('release-not-found', `stack ${stack} has no releases`)
  if (number === 0)
    throw failedPrecondition('no-rollback', `stack ${stack} has no complete release that differs from what runs`)
  const kept = releases.map((each) => each.number).reverse()
  throw notFound('release-not-found', `stack ${stack} has no release ${number}; it has ${kept.join(', ')}`)
}

/** Returns whether these services differ from those that run. Jobs and autoscaled replica counts do not count. */
function differs(draft: Draft, entries: readonly Entry[]): boolean {
  const { view, stack } = draft.writer
  const desired = entries.filter(({ spec }) => !runsOnce(spec))
  const running = listServices(view, stack).filter(({ spec }) => !runsOnce(spec))
  const runs = ({ spec }: Entry): boolean =>
    running.some(
      (each) =>
        isSameVersion(spec, each.spec) && (each.scaling !== undefined || replicasOf(spec) === replicasOf(each.spec)),
    )
  return desired.length > 0 && (desired.length !== running.length || !desired.every(runs))
}

/**
 * Returns the target's services with the current secrets, registry credentials and manual scaling, which a rollback
 * preserves. Jobs keep their current specs.
 */
function listRestored(draft: Draft, target: Release): readonly Entry[] {
  const { view, stack } = draft.writer
  const newest = listReleases(view, stack).find((release) => !isInProgress(release))
  const deployed =
    newest && new Map(contentOf(view, newest).services.map((each) => [each.name, specLeftBy(newest, each)]))
  return contentOf(view, target).services.flatMap(({ spec, ...stored }) => {
    const entry = { ...stored, isLeftover: false }
    const current = findService(view, stack, entry.name)?.spec
    if (spec === undefined || entry.preStartOf !== '') return []
    if ([spec, current].some(runsOnce)) return current ? { ...entry, spec: current } : []
    if (current === undefined && hadFinishedAtRemoval(draft, entry.name)) return []
    const secrets = referencesOf('secret', spec).map((reference) => toCurrentSecret(draft, reference, current))
    const registryAuth = loginFor(imageOf(spec), current) || loginFor(imageOf(spec), spec)
    const restored = withCurrentSlotVolumes({ ...entry, spec: withContainer(spec, { secrets, registryAuth }) }, current)
    return { ...entry, spec: withManualScaling(restored, deployed?.get(entry.name), current) }
  })
}

/** Returns true if the history shows that a removed service had finished. It would run if it were created again. */
function hadFinishedAtRemoval({ writer: { view, stack } }: Draft, name: string): boolean {
  for (const release of listReleases(view, stack)) {
    const entry = contentOf(view, release).services.find((each) => each.name === name)
    const step = release.steps.find((each) => each.name === name && each.watched)
    const hasFinished = step ? step.hasFinished : entry?.hadFinished
    if (hasFinished === true) return true
    if (entry?.spec !== undefined) return false
  }
  return false
}

/**
 * Points a reference at the current secret, so that a rollback does not bring back a rotated key. The current secret
 * may be a newer version of the same file, or another secret at the same mount path.
 */
function toCurrentSecret(draft: Draft, reference: FileReference, current: ServiceSpec | undefined): FileReference {
  const mounted = referencesOf('secret', current).find(({ file }) => file?.name === reference.file?.name)
  if (mounted !== undefined) return { ...reference, objectId: mounted.objectId, objectName: mounted.objectName }
  const old = draft.writer.view.get('secret', reference.objectId)
  const bases = old ? [baseNameOf(old)] : [reference.objectName, reference.objectName.replace(/_v\d+$/, '')]
  // The replacement must have the same owner, because a deployer may have chosen a name that matches another stack's
  // secret.
  const owner = old ? ownerOf(old.spec?.annotations?.labels) : draft.writer.stack
  const found = bases
    .flatMap((base) => findCurrentVersion(draft, 'secret', base) ?? [])
    .find(({ spec }) => ownerOf(spec?.annotations?.labels) === owner)
  return found ? { ...reference, objectId: found.id, objectName: nameOf(found) } : reference
}

/**
 * Keeps a database's current spec if the target release stored its files elsewhere. The database would otherwise start
 * with stale data, or empty.
 */
function keepDatabaseFiles(draft: Draft, entries: readonly Entry[]): readonly Entry[] {
  const { view, stack } = draft.writer
  return entries.map((entry) => {
    if (getsItsFiles(draft, entry)) return entry
    const service = findService(view, stack, entry.name)
    const loss = service && describeLostDatabase(view, service, entry.spec)
    if (service?.spec === undefined || loss === undefined) return entry
    draft.report({ kind: 'kept-database', service: entry.name, reason: `it ${loss}` })
    return { ...entry, spec: service.spec }
  })
}

/**
 * Keeps a database's current spec if the target release had an older server, or the versions cannot be compared. With
 * `olderDatabases`, asks for consent instead.
 */
function planDatabases(
  draft: Draft,
  target: Release,
  entries: readonly Entry[],
  { olderDatabases }: RollbackTarget,
): readonly Entry[] {
  const { view, stack } = draft.writer
  const running = listServices(view, stack).flatMap(({ spec }) => spec ?? [])
  // Include the specs of later releases, because the files of a removed database still exist.
  const since = listReleases(view, stack)
    .filter(({ number }) => number > target.number)
    .flatMap((release) => contentOf(view, release).services.flatMap((each) => specLeftBy(release, each) ?? []))
  return entries.map((entry) => {
    if (getsItsFiles(draft, entry)) return entry
    const service = findService(view, stack, entry.name)
    const isOther = (spec: ServiceSpec): boolean =>
      isOtherServer(entry.spec, spec, entry.wasDatabase || (service !== undefined && runsDatabase(view, service)))
    // Compare with the server that opened the files last.
    const last = [...running, ...since].find(
      (spec) => isOther(spec) || (nameOf({ spec }) === entry.name && sharesData(entry.spec, spec)),
    )
    if (last === undefined || !isOther(last) || compareImages(entry.spec, last) === 'newer') return entry
    if (returnsToItsFiles(view, entry.spec, last)) return entry
    const image = formatImage(entry.spec)
    const lastImage = formatImage(last)
    if (olderDatabases) {
      draft.report({ kind: 'rolled-back-database', service: entry.name, image, lastImage })
      return entry
    }
    const reason = describeUnreadableFiles(image, lastImage)
    const canKeepRunning = nameOf({ spec: last }) === entry.name && running.includes(last)
    if (!canKeepRunning) throw refuse(target, `${reason}; --older-databases starts ${entry.name} all the same`)
    draft.report({ kind: 'kept-database', service: entry.name, reason })
    return { ...entry, spec: last }
  })
}

/**
 * Checks that the spec's configs still exist. A recreated config is refused if it belongs to a stack, because a
 * deployer may have given it different data.
 */
function requireConfigs({ writer: { view } }: Draft, target: Release, spec: ServiceSpec): void {
  // A config without an id gets new content.
  for (const { objectId, objectName } of referencesOf('config', spec).filter((each) => each.objectId !== '')) {
    const [found] = view.byName('config', objectName)
    if (found === undefined || (found.id !== objectId && ownerOf(found.spec?.annotations?.labels) !== ''))
      throw refuse(target, `its config ${objectName} was removed; deploy the files of that release instead`)
  }
}

/** Refers to networks by name instead of by id, because a network may have been recreated since. */
export function withNetworkNames({ writer }: Draft, content: ReleaseContent, spec: ServiceSpec): ServiceSpec {
  const networks = (spec.task?.networks ?? []).map((config) => {
    const known = writer.view.get('network', config.target)?.spec ?? content.networks[config.target]
    return { ...config, target: nameOf({ spec: known }) || config.target }
  })
  return { ...spec, task: spec.task && { ...spec.task, networks } }
}
