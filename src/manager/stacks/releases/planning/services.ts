/** Plans the changes of a stack's services, by making them on the draft in the order of the release. */
import { PublishMode, ReleaseService, StepKind } from '../../../../../proto/gen/objects.ts'
import type { ImageBuild } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { findAdminsAccess, keepAdminSettings } from '../../../../shared/access/index.ts'
import { nameOf, imagesIn } from '../../../../shared/service-spec/lookups.ts'
import type { ReleaseChange } from '../../../../shared/api-types/releases.ts'
import { isPlaceholder } from '../../../../shared/releases/built-images.ts'
import { naming } from '../../../../shared/base/errors.ts'
import { planBuilds, provenImages, withImages } from '../../images/index.ts'
import { hasRoutes } from '../../../http-routes/http-services.ts'
import { isSameEndpoint, isSameService, isSameTask } from '../../../task-rules/same-spec.ts'
import { listLastingWarnings } from '../../../control/service-changes.ts'
import { hasFinished, listEndedServers } from '../../../task-rules/ended.ts'
import { staysFinished } from '../../../task-rules/exit-marks.ts'
import { mayFinish } from '../../../task-rules/servers.ts'
import { isPaused, isStartFirst } from '../../../task-rules/update-status.ts'
import { containerOf } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { formatRun, isAwaited, listMissingRuns, listStackVolumes, runsDatabase } from '../../../volumes/index.ts'
import { warnOfNoVolume } from '../../../volumes/warnings.ts'
import { askAboutStopped, planStart, reportUnrepeated } from './stops.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { regainsClaims } from '../model/claims.ts'
import { bringsNewCode, hasDisplacedSeeds } from '../model/commands.ts'
import { isDeployment } from '../model/data-history.ts'
import type { Draft } from './draft.ts'
import { observe } from '../model/observe.ts'
import { toWriteSteps, withJointStarts, withRemovals } from '../model/order.ts'
import { withoutNeedlessUserns } from './containment.ts'
import { withFiles, type ChosenFiles } from './files.ts'
import { collectGrants } from './grants.ts'
import { askAboutUsedServices } from './prunes.ts'
import { planSlotVolumes } from './slot-volumes.ts'
import { findService, isSameVersion, listReleases, newStep, releaseId } from '../model/records.ts'
import { isScheduled, listFieldChanges, replicasOf, runsOnce } from '../model/specs.ts'
import { findWorkingSpec, readEarlierState } from '../model/unverified.ts'
import {
  changesMode,
  deployService,
  dropService,
  keepFinished,
  readTraits,
  chooseForceUpdate,
} from '../model/writes.ts'
import { planOrder, sortServices, type DesiredService, type Movers, type ServiceOrder } from './service-order.ts'
import { checkPlacement, listIgnoredPasswords, warnOfFailures } from './service-effects.ts'
import { toOmittedEntry } from './partial.ts'

/** A service as the release would write it. */
interface Outcome {
  readonly entry: DesiredService
  readonly current: Service | undefined
  /** True if the spec must be written, even if only the registry credentials have changed. */
  readonly differs: boolean
  readonly replacesTasks: boolean
  readonly startsTasks: boolean
  /** True if the release only starts replicas that are stopped or have ended. */
  readonly onlyStarts?: boolean
  readonly change: ReleaseChange | undefined
}

export interface ServicePlan {
  readonly services: readonly ReleaseService[]
  readonly steps: readonly ReleaseStep[]
  readonly builds: readonly ImageBuild[]
  /** The services that the release starts, but does not change. */
  readonly started?: readonly string[]
}

/**
 * Writes the requested services to the draft, and returns the entries, steps and builds of the release.
 * @throws invalid-argument `compose-file`; failed-precondition `move-with-job`; the errors of `deployService`
 */
export function planServices(draft: Draft, desired: DesiredStack, files: ChosenFiles): ServicePlan {
  const { view, stack } = draft.writer
  const all = desired.services.flatMap(({ spec, ...rest }): DesiredService[] => (spec ? [{ ...rest, spec }] : []))
  const existing = listServices(view, stack)
  const unrequested = existing.filter((service) => all.every(({ name }) => name !== nameOf(service)))
  const omitted = unrequested.filter((service) => draft.omitted.has(nameOf(service)))
  const notInFile = unrequested.filter((service) => !omitted.includes(service))
  const pruned = desired.prune ? notInFile : []
  const dropped = notInFile.map((service) => toDroppedEntry(view, service, desired.prune))
  const order = planOrder(view, withoutOmittedNeeds(draft, all), existing, pruned)

  // The draft changes in the same order as the cluster will, so that it finds the same conflicts.
  for (const service of order.predecessors) remove(draft, service)
  const specs = all.map(({ spec }) => withFiles(spec, files))
  const builds = planBuilds(draft.writer, desired.builds, specs, desired)
  const outcomes = tryAll(draft, sortServices(all, order.needs), builds, files)
  const written = chooseWritten(draft, desired, outcomes)
  checkMovingJobs(draft, written, order.movers)
  askAboutStopped(
    draft,
    written.map(({ entry }) => entry),
  )
  draft.changes.push(...written.flatMap(({ change }) => change ?? []))

  const restarted = written.filter(({ startsTasks }) => startsTasks).map(({ entry }) => entry.name)
  askAboutUsedServices(draft, order.removedBeforeWatch, [...restarted, ...pruned.map(nameOf)])
  for (const service of notInFile) {
    if (!desired.prune) draft.reportLeftover({ type: 'service', id: service.id, name: nameOf(service) })
    else if (!order.predecessors.includes(service)) remove(draft, service)
  }

  const { commands = [], others = [] } = Object.groupBy(written, ({ entry }) =>
    entry.isCommand ? 'commands' : 'others',
  )
  const hadRoutes = existing.some((service) => hasRoutes(service, view))
  return {
    builds,
    started: written.filter(({ onlyStarts }) => onlyStarts).map(({ entry }) => entry.name),
    services: [
      ...outcomes.flatMap((outcome) => toEntry(outcome, written.includes(outcome))),
      ...omitted.map((service) => toOmittedEntry(draft, service)),
      ...dropped,
    ],
    steps: [
      ...toImageSteps(desired, written),
      ...toServiceSteps(outcomes, others, order),
      ...toFinalSteps(others, order, hadRoutes),
      // A command comes last, so that its restore points are as recent as they can be.
      ...commands.map(({ entry }) => newStep(StepKind.JOB, entry.name)),
    ],
  }
}

/** No step waits for an omitted service. The stored entries keep such dependencies, for stops and rollbacks. */
function withoutOmittedNeeds({ omitted }: Draft, all: readonly DesiredService[]): readonly DesiredService[] {
  return all.map((entry) => ({ ...entry, dependsOn: entry.dependsOn.filter(({ service }) => !omitted.has(service)) }))
}

/** Returns the steps that build the missing images, and bring all images to the nodes. */
function toImageSteps({ builds }: DesiredStack, written: readonly Outcome[]): readonly ReleaseStep[] {
  // A spec keeps a build's name as its image only if no earlier release has made that build.
  const images = new Set(written.flatMap(({ entry }) => imagesIn(entry.spec.task)))
  const servicesToBuild = new Set(builds.filter(({ name }) => images.has(name)).map(({ service }) => service))
  const buildSteps = [...servicesToBuild].map((name) => newStep(StepKind.BUILD, name))
  const needsImages =
    builds.length > 0 || written.some((each) => each.startsTasks || each.replacesTasks || runsOnce(each.entry.spec))
  return needsImages ? [...buildSteps, newStep(StepKind.DISTRIBUTE)] : buildSteps
}

/** Returns the steps that run the jobs, update the services, and remove the services that these replace. */
function toServiceSteps(
  outcomes: readonly Outcome[],
  written: readonly Outcome[],
  order: ServiceOrder,
): readonly ReleaseStep[] {
  const entries = outcomes.map(({ entry }) => entry)
  const writes = toWriteSteps(written.map(toWrite), entries, order.needs)
  const withMoves = withJointStarts(writes, [...order.movers.values()])
  return withRemovals(withMoves, order.predecessors, (step, old) => order.isSuccessor(step.name, old))
}

/** Returns the steps that watch the new tasks, and remove the remaining pruned services. */
function toFinalSteps(written: readonly Outcome[], order: ServiceOrder, hadRoutes: boolean): readonly ReleaseStep[] {
  const startsServer = written.some(({ entry, startsTasks }) => startsTasks && !runsOnce(entry.spec))
  // A job can break the routes of unchanged services, for example by dropping a column.
  const jobMayBreakRoutes = hadRoutes && written.some(({ entry }) => runsOnce(entry.spec))
  const needsWatch = startsServer || jobMayBreakRoutes || order.removedBeforeWatch.length > 0
  return [
    ...order.removedBeforeWatch.map(toRemoval),
    ...(needsWatch ? [newStep(StepKind.WATCH)] : []),
    ...order.removedAfterWatch.map(toRemoval),
  ]
}

/** Returns the entry of a service that the file no longer has. */
function toDroppedEntry(view: ReadView, service: Service, isPruned: boolean): ReleaseService {
  const specs = isPruned
    ? { before: service.spec, ...readEarlierState(view, service) }
    : { spec: service.spec, isLeftover: true }
  return ReleaseService.create({ name: nameOf(service), hasOrder: true, ...readTraits(view, service), ...specs })
}

const toRemoval = (service: Service): ReleaseStep => newStep(StepKind.REMOVE, nameOf(service))

/**
 * Refuses to replace a service's tasks while a volume that it shares with a job must move. The service cannot wait for
 * that job, so its new version could start before the migration.
 */
function checkMovingJobs(draft: Draft, written: readonly Outcome[], movers: Movers): void {
  for (const { entry, replacesTasks } of written) {
    const job = written.find(
      (other) => runsOnce(other.entry.spec) && movers.get(entry.name)?.includes(other.entry.name),
    )
    if (job === undefined || runsOnce(entry.spec) || !replacesTasks) continue
    draft.report({ kind: 'move-with-job', service: entry.name, job: job.entry.name })
  }
}

function remove(draft: Draft, service: Service): void {
  const Name = nameOf(service)
  naming(`service ${Name}`, () => dropService(draft.writer, service))
  draft.changes.push({ Action: 'remove', Kind: 'service', Name, Effect: 'stops its tasks; its volumes stay' })
}

/** Writes each service to the draft, which validates and authorises it. */
function tryAll(
  draft: Draft,
  all: readonly DesiredService[],
  builds: readonly ImageBuild[],
  files: ChosenFiles,
): readonly Outcome[] {
  const { view, stack, number } = draft.writer
  // The user needs no proof of access to images that the cluster builds from the stack's files.
  const images = [...draft.images, ...provenImages(view, releaseId(stack, number)), ...builds.map(({ name }) => name)]
  const replaced = new Set<string>()
  return collectGrants(draft.writer, all, (entry) => {
    const spec = withFiles(withImages(entry.spec, builds), files)
    // In a rollback, the entry still has `lacksMemory` from the earlier release.
    const sent = planSlotVolumes(draft, { ...entry, spec, lacksMemory: undefined })
    const outcome = naming(`service ${entry.name}`, () => tryOne(draft, planStart(draft, sent, replaced), images))
    if (outcome.replacesTasks) replaced.add(entry.name)
    return checkMemory(draft, outcome)
  })
}

/** Turns an implicit start-first into stop-first, if no node has room for a second task. */
function checkMemory(draft: Draft, outcome: Outcome): Outcome {
  const { entry, replacesTasks } = outcome
  const service = findService(draft.writer.view, draft.writer.stack, entry.name)
  if (!replacesTasks || service === undefined || !isStartFirst(service)) return outcome
  const shortage = draft.memory.claim(service)
  if (shortage === undefined || entry.hasOrder) return outcome
  draft.report({ kind: 'memory-shortage', service: entry.name, ...shortage })
  return { ...outcome, entry: { ...entry, lacksMemory: true } }
}

function tryOne(draft: Draft, sent: DesiredService, images: readonly string[]): Outcome {
  const { view, stack } = draft.writer
  const current = findService(view, stack, sent.name)
  const task = sent.spec.task && {
    ...withoutNeedlessUserns(draft.writer, sent.spec.task, current),
    forceUpdate: chooseForceUpdate(current, sent),
  }
  const traits = readTraits(view, current)
  if (draft.untouched.has(sent.name) && current?.spec)
    return { ...UNCHANGED, current, entry: { ...sent, ...traits, spec: current.spec } }
  const mentioned = current ? listLastingWarnings(view, current) : []
  const { service, warnings } = deployService(draft.writer, { ...sent, spec: { ...sent.spec, task } }, images)
  // These specs come from stored templates, which a deployer may have written.
  const access = draft.kind === 'variables' ? findAdminsAccess(view, stack) : undefined
  if (access !== undefined) keepAdminSettings(access, current, service)
  // Simulate the allocator, which frees the old ports before the next service asks for them.
  view.update('service', { ...service, endpoint: undefined })
  const entry = {
    ...sent,
    spec: service.spec ?? sent.spec,
    ...traits,
    wasDatabase: current !== undefined && runsDatabase(view, current),
  }
  const newWarnings = warnings.filter((text) => !mentioned.includes(text))
  // These assume a service that keeps running, such as a second server on a volume.
  if (sent.isCommand !== true) for (const text of newWarnings) draft.report({ kind: 'service-warning', text })
  if (draft.isRollback) keepFinished(view, service.id, entry)
  const outcome = toOutcome(draft, entry, current, view.get('service', service.id) ?? service)
  if (outcome.differs) draft.report(...checkPlacement(view, entry))
  // The condition lasts, but each replacement loses the data again.
  if (outcome.replacesTasks && sent.isCommand !== true)
    for (const text of warnOfNoVolume(service)) draft.report({ kind: 'service-warning', text: `${sent.name}: ${text}` })
  if (current !== undefined && !outcome.replacesTasks) reportUnrepeated(draft, entry, current)
  return outcome
}

/** Compares a service before and after its write to the draft. */
function toOutcome(draft: Draft, entry: DesiredService, current: Service | undefined, service: Service): Outcome {
  const { view } = draft.writer
  const Kind = runsOnce(entry.spec) ? 'job' : 'service'
  const serviceAction = current === undefined ? 'create' : 'update'
  const about = { Action: Kind === 'job' ? 'run' : serviceAction, Kind, Name: entry.name } as const
  if (current?.spec === undefined) {
    const startsTasks = !isScheduled(service)
    return { entry, current, differs: true, replacesTasks: startsTasks, startsTasks, change: about }
  }
  // The counter means nothing to users, so `describeReason` stands for it.
  const Fields = listFieldChanges(view, current.spec, entry.spec)
    .filter(({ Field }) => Field !== 'ForceUpdate')
    .map((field) => (isPlaceholder(field.After ?? '') ? { ...field, After: '(a new build)' } : field))
  if (entry.wasDatabase) draft.report(...listIgnoredPasswords(entry.name, Fields))
  const { Effect, ...impact } = findImpact(draft, entry, current, service)
  const hasNewLogin = containerOf(current.spec)?.registryAuth !== containerOf(entry.spec)?.registryAuth
  const isSame = isSameService(current.spec, entry.spec)
  const starts = impact.startsTasks || impact.replacesTasks || entry.endsStop === true || entry.startsEnded === true
  const needsVerification = impact.startsTasks && current.unverified !== undefined
  const onlyStarts = starts && isSame && !hasNewLogin && !impact.replacesTasks && !needsVerification
  // A finished service runs again as a job does, which is no edit of the stack.
  const Action = onlyStarts && entry.hadFinished === true ? 'run' : about.Action
  const isShown = Kind === 'job' || starts || (!isSame && Fields.length > 0)
  const change = isShown
    ? { ...about, Action, Effect: Effect + describeReason(draft, entry, current), Fields }
    : undefined
  return { entry, current, differs: !isSame || hasNewLogin || starts, onlyStarts, ...impact, change }
}

/** Says why tasks are replaced, if that does not follow from the changed fields. */
function describeReason(
  draft: Draft,
  { name, spec, isRecreated, followsRestart }: ReleaseService,
  current: Service,
): string {
  const { view, stack } = draft.writer
  if (draft.takenDown.has(name)) return ', because its network is replaced'
  if (current.stop?.isDown === true) return ', because it was down'
  if (isRecreated === true)
    return hasDisplacedSeeds(view, stack, spec)
      ? ', because "compose run" has changed its files'
      : ', as the command asks'
  return followsRestart === true ? ', because it restarts with a service in its depends_on or links' : ''
}

const UNCHANGED = { differs: false, replacesTasks: false, startsTasks: false, change: undefined }

/** What the change of a service does to its tasks. */
interface TaskImpact extends Pick<Outcome, 'replacesTasks' | 'startsTasks'> {
  /** As the plan shows it. */
  readonly Effect: string
}

const STARTS_ENDED = 'starts its tasks that have ended'
const VERIFIES_AGAIN = 'verifies its tasks again'
const STAYS_FINISHED = 'it has finished, and does not run again'

const replacing = (Effect: string): TaskImpact => ({ Effect, replacesTasks: true, startsTasks: true })
const starting = (Effect: string): TaskImpact => ({ Effect, replacesTasks: false, startsTasks: true })
const keeping = (Effect: string): TaskImpact => ({ Effect, replacesTasks: false, startsTasks: false })

function findImpact(draft: Draft, entry: DesiredService, current: Service, next: Service): TaskImpact {
  const { view, stack } = draft.writer
  const before = current.spec?.task
  const desired = next.spec?.task
  // A new placement alone replaces only the tasks that it excludes.
  const beforeWithNewPlacement = before && { ...before, placement: desired?.placement }
  const needsNewTasks =
    !isSameTask(beforeWithNewPlacement, desired) || !isSameEndpoint(current.spec?.endpoint, next.spec?.endpoint)

  if (changesMode(current.spec, next.spec))
    return replacing(`replaces the service by ${runsOnce(next.spec) ? 'a job' : 'one with the new mode'}`)
  if (runsOnce(next.spec)) return needsNewTasks ? replacing('runs the job again') : keeping('runs the job again')
  if (isScheduled(next)) return keeping(current.stop ? 'resumes its schedule' : 'applies from its next run')
  if (staysFinished(next)) return keeping(entry.startsEnded === true ? STARTS_ENDED : STAYS_FINISHED)
  if (entry.hadFinished === true && !mayFinish(view, next) && mayFinish(view, current))
    return replacing('runs as a server')

  if (regainsClaims(view, current, next)) return starting(VERIFIES_AGAIN)

  // A first route puts the tasks on the ingress network, unless a published port has already done that.
  const isInMesh = next.spec?.endpoint?.ports.some(({ mode }) => mode === PublishMode.INGRESS) === true
  const joinsIngress = hasRoutes(next, view) && current.endpoint?.routed !== true && !isInMesh
  // As in Compose, the result of a repeated run does not decide about the deployment, so its step is not watched.
  const isRepeat = entry.hadFinished === true && isSameVersion(findWorkingSpec(view, stack, current), next.spec)
  if (needsNewTasks || joinsIngress) return { ...replacing('replaces its tasks'), startsTasks: !isRepeat }
  if (!isRepeat && (isPaused(current) || observe(view, current).outdated > 0))
    return replacing('continues its unfinished update')
  if (current.stop !== undefined) return (isRepeat ? keeping : starting)('starts its stopped tasks')
  const mayStartServers = draft.userStart !== undefined || !isSameService(current.spec, next.spec)
  if (mayStartServers && listEndedServers(view, next).length > 0) return starting(STARTS_ENDED)

  const addedReplicas = countReplicas(next) - countReplicas(current)
  const isFinished = hasFinished(view, next)
  if (!isFinished && !isSameTask(before, desired)) return starting('moves the tasks that no longer fit their nodes')
  const needsVerification =
    current.unverified !== undefined && !(isFinished && isRepeat) && observe(view, next).desired > 0
  if (addedReplicas !== 0) return (addedReplicas > 0 || needsVerification ? starting : keeping)('adds or removes tasks')
  if (needsVerification) return starting(VERIFIES_AGAIN)
  if (entry.startsEnded === true) return keeping(STARTS_ENDED)
  return keeping(isFinished ? STAYS_FINISHED : 'its tasks keep running')
}

const countReplicas = ({ scaling, spec }: Service): number => scaling?.replicas ?? replicasOf(spec) ?? 0

/** Returns the services that get a step. Also removes the temporary `pre_start` jobs from the draft. */
function chooseWritten(draft: Draft, { dataFrom }: DesiredStack, outcomes: readonly Outcome[]): readonly Outcome[] {
  const { view, stack } = draft.writer
  const all = outcomes.map(({ entry }) => entry)
  const isNewCode = outcomes.some(({ entry, replacesTasks }) => replacesTasks && entry.preStartOf === '')
  // Rollbacks run no jobs, so the last deployment determines which migrations the data should have.
  const deployed = listReleases(view, stack).find((release) => isDeployment(view, release))
  const missing = listStackVolumes(view, stack).flatMap((volume) => listMissingRuns(view, volume, deployed?.number))
  const mustRun = ({ entry, current, change }: Outcome): boolean => {
    if (draft.isRollback || draft.untouched.has(entry.name)) return false
    if (entry.isCommand === true) return bringsNewCode(view, stack, entry)
    // The other stack's data may have an older schema.
    if (dataFrom !== '') return true
    const undone = missing.find(({ name }) => name === entry.name)
    if (undone !== undefined) {
      draft.report({ kind: 'repeated-job', job: entry.name, undoneRun: formatRun(undone) })
      return true
    }
    if (entry.preStartOf !== '')
      return outcomes.some((each) => each.entry.name === entry.preStartOf && each.replacesTasks)
    if (isNewCode || current === undefined || !isAwaited(entry, all)) return true
    // Without new code, a migration runs only if its last run has not completed, or if it has changed itself.
    const { servingOrDone, desired } = observe(view, current)
    return servingOrDone < desired || (change?.Fields ?? []).length > 0
  }
  const written = outcomes.filter((each) => (runsOnce(each.entry.spec) ? mustRun(each) : each.differs))
  for (const { entry, current } of outcomes) {
    const temporary = entry.preStartOf === '' ? undefined : findService(view, stack, entry.name)
    if (temporary) view.remove('service', temporary.id)
    if (current && !runsOnce(entry.spec) && written.every((each) => each.entry !== entry))
      warnOfFailures(draft, current)
  }
  return written
}

function toWrite({ entry, current, startsTasks, replacesTasks }: Outcome) {
  const hasNewCode = replacesTasks && !isSameVersion(entry.spec, current?.spec)
  // A migration may need a stopped service without saying so. So that starts as early as a new one, unless it has new
  // code that must wait for the migration.
  const startsEarly = (entry.endsStop === true || entry.wasUnverified === true) && (!hasNewCode || entry.wasDatabase)
  return { name: entry.name, exists: current !== undefined && !startsEarly, startsTasks }
}

function toEntry({ entry, current }: Outcome, isWritten: boolean): readonly ReleaseService[] {
  if (isWritten || entry.isCommand === true)
    return [{ ...entry, before: entry.preStartOf === '' ? current?.spec : undefined }]
  // A skipped `pre_start` job still exists only if its node was lost in an earlier release. Giving it an entry makes
  // this release remove it.
  return current ? [{ ...entry, spec: current.spec, before: undefined }] : []
}
