/** Plans the changes of a stack's services, by making them on the draft in the order of the release. */
import { isDeepStrictEqual } from 'node:util'
import { MountType, NodeAvailability, PublishMode, ReleaseService, StepKind } from '../../../../../proto/gen/objects.ts'
import type { ImageBuild, ReleaseDependency } from '../../../../../proto/gen/objects.ts'
import type { ReleaseStep, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { findAdminsAccess, imagesIn, keepAdminSettings, nameOf } from '../../../../shared/access/index.ts'
import type { ReleaseChange } from '../../../../shared/api-types/releases.ts'
import { isPlaceholder } from '../../../../shared/releases/built-images.ts'
import { invalidArgument, naming } from '../../../../shared/base/errors.ts'
import { COMPOSE_STARTS_LEVEL } from '../../../../shared/base/feature-level.ts'
import type { ReleaseEffect } from '../../../../shared/risks/index.ts'
import { planBuilds, provenImages, withImages } from '../../images/index.ts'
import { hasRoutes } from '../../../http-services.ts'
import { isSameEndpoint, isSameService, isSameTask } from '../../../task-rules/same-spec.ts'
import { isSetup } from '../../../task-rules/setup.ts'
import { isPaused, isStartFirst } from '../../../task-rules/update-status.ts'
import { belongsOn } from '../../../placement/index.ts'
import { containerOf } from '../../../service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import {
  formatRun,
  isAwaited,
  listDisplaced,
  listMissingRuns,
  listStackVolumes,
  runsDatabase,
} from '../../../volumes/index.ts'
import { listServices } from '../../../stack-index.ts'
import { isDeployment } from '../model/data-history.ts'
import type { Draft } from './draft.ts'
import { observe } from '../model/observe.ts'
import { after, listDeclaredNeeds, sortByNeeds, toWriteSteps, withJointStarts, withRemovals } from '../model/order.ts'
import { withoutNeedlessUserns } from './containment.ts'
import { withFiles, type ChosenFiles } from './files.ts'
import { collectGrants } from './grants.ts'
import { askAboutUsedServices, listPossibleBackends } from './prunes.ts'
import { planSlotVolumes } from './slot-volumes.ts'
import { findService, listReleases, newStep, releaseId } from '../model/records.ts'
import {
  isScheduled,
  listFieldChanges,
  listSecretValues,
  replicasOf,
  runsOnce,
  sharesData,
  sharesPort,
} from '../model/specs.ts'
import { becomesJob, deployService, dropService, readTraits } from '../model/writes.ts'

type DesiredService = ReleaseService & { readonly spec: ServiceSpec }

/** A service as the release would write it. */
interface Outcome {
  readonly entry: DesiredService
  readonly current: Service | undefined
  /** True if the spec must be written, even if only the registry credentials have changed. */
  readonly differs: boolean
  readonly replacesTasks: boolean
  readonly startsTasks: boolean
  readonly change: ReleaseChange | undefined
}

export interface ServicePlan {
  readonly services: readonly ReleaseService[]
  readonly steps: readonly ReleaseStep[]
  readonly builds: readonly ImageBuild[]
}

/**
 * Writes the requested services to the draft, and returns the entries, steps and builds of the release.
 * @throws invalid-argument `compose-file`; failed-precondition `move-with-job`; the errors of `deployService`
 */
export function planServices(draft: Draft, desired: DesiredStack, files: ChosenFiles): ServicePlan {
  const { view, stack } = draft.writer
  const all = desired.services.flatMap(({ spec, ...rest }): DesiredService[] => (spec ? [{ ...rest, spec }] : []))
  const existing = listServices(view, stack)
  const others = existing.filter((service) => all.every(({ name }) => name !== nameOf(service)))
  const removed = desired.prune ? others : []
  const movers = listMovers(view, all)
  const succeeds = createSuccessorCheck(view, existing, movers)
  // A renamed service must give up its ports and its files before its successor starts.
  const first = removed.filter((old) => all.some((each) => succeeds(each, old)))
  const last = removed.filter((service) => !first.includes(service))
  const needed = listPossibleBackends(view, existing, last)
  const needs = listNeeds(all, existing)
  for (const service of first) remove(draft, service)
  const builds = planBuilds(
    draft.writer,
    desired.builds,
    all.map(({ spec }) => withFiles(spec, files)),
  )
  const outcomes = tryAll(draft, sortServices(all, needs), builds, files)
  const written = chooseWritten(draft, desired, outcomes)
  checkMovingJobs(draft, written, movers)
  draft.changes.push(...written.flatMap(({ change }) => change ?? []))
  const replaced = written.filter(({ startsTasks }) => startsTasks).map(({ entry }) => entry.name)
  askAboutUsedServices(draft, needed, [...replaced, ...removed.map(nameOf)])
  for (const service of last) remove(draft, service)
  if (!desired.prune) for (const service of others) draft.reportLeftover('service', nameOf(service))
  const watched = written.filter(({ entry, startsTasks }) => startsTasks || runsOnce(entry.spec))
  const unbuilt = desired.builds.filter(({ name }) =>
    written.some(({ entry }) => imagesIn(entry.spec.task).includes(name)),
  )
  // A job can break the routes of unchanged services, for example by dropping a column.
  const isRouted = existing.some((service) => hasRoutes(service, view))
  const needsWatch = needed.length > 0 || watched.some(({ entry }) => isRouted || !runsOnce(entry.spec))
  const entries = outcomes.map(({ entry }) => entry)
  const writes = toWriteSteps(written.map(toWrite), entries, needs)
  return {
    builds,
    services: [
      ...outcomes.flatMap((outcome) => toEntry(outcome, written.includes(outcome))),
      ...others.map((other) =>
        ReleaseService.create({
          name: nameOf(other),
          hasOrder: true,
          ...readTraits(other),
          ...(desired.prune ? { before: other.spec } : { spec: other.spec, isLeftover: true }),
        }),
      ),
    ],
    steps: [
      ...[...new Set(unbuilt.map(({ service }) => service))].map((name) => newStep(StepKind.BUILD, name)),
      ...(watched.length + desired.builds.length > 0 ? [newStep(StepKind.DISTRIBUTE)] : []),
      ...withRemovals(withJointStarts(writes, [...movers.values()]), first, (step, old) =>
        all.some((each) => each.name === step.name && succeeds(each, old)),
      ),
      ...needed.map(toRemoval),
      ...(needsWatch ? [newStep(StepKind.WATCH)] : []),
      ...last.filter((service) => !needed.includes(service)).map(toRemoval),
    ],
  }
}

const toRemoval = (service: Service): ReleaseStep => newStep(StepKind.REMOVE, nameOf(service))

/** For each service whose volumes must move: all services that use these volumes. */
type Movers = ReadonlyMap<string, readonly string[]>

function listMovers(view: ReadView, all: readonly DesiredService[]): Movers {
  return new Map(
    all.flatMap(({ name, spec }) => {
      const groups = listDisplaced(view, view.byName('service', name)[0]?.spec, spec)
      return groups.length === 0 ? [] : [[name, groups.flatMap(({ services }) => services.map(nameOf))]]
    }),
  )
}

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

/**
 * Returns a predicate that says whether a service must wait for the removal of an old service. That is the case if it
 * takes over a port or files, or if both share a volume that must move. A database that an earlier deployment renamed
 * also still waits for its predecessor's files.
 */
function createSuccessorCheck(view: ReadView, existing: readonly Service[], movers: Movers) {
  const databases = new Set(existing.filter((service) => runsDatabase(view, service)).map(nameOf))
  return ({ name, spec }: DesiredService, old: Service): boolean => {
    const before = existing.find((service) => nameOf(service) === name)?.spec
    if (movers.get(name)?.includes(nameOf(old))) return true
    if (databases.has(name) && databases.has(nameOf(old)) && sharesData(old.spec, spec)) return true
    return [sharesPort, sharesData].some((shares) => shares(old.spec, spec) && !shares(old.spec, before))
  }
}

function remove(draft: Draft, service: Service): void {
  const Name = nameOf(service)
  naming(`service ${Name}`, () => dropService(draft.writer, service))
  draft.changes.push({ Action: 'remove', Kind: 'service', Name, Effect: 'stops its tasks; its volumes stay' })
}

type Needs = ReadonlyMap<string, readonly ReleaseDependency[]>

/**
 * Returns each service's dependencies: the declared ones, and any service whose port it takes over.
 * @throws invalid-argument `compose-file`
 */
function listNeeds(all: readonly DesiredService[], existing: readonly Service[]): Needs {
  const declared = listDeclaredNeeds(all)
  const givesUpPort = (service: Service, taker: ServiceSpec): boolean =>
    sharesPort(service.spec, taker) &&
    all.some(({ name, spec }) => name === nameOf(service) && !sharesPort(spec, taker))
  return new Map(
    all.map(({ name, spec }) => {
      const own = declared.get(name) ?? []
      const unknown = own.find(({ service }) => !declared.has(service))
      if (unknown)
        throw invalidArgument('compose-file', `service ${name} depends on undefined service ${unknown.service}`)
      const holders = existing.filter((service) => givesUpPort(service, spec)).map(nameOf)
      // Two services that swap ports should fail with a port conflict, not with a dependency cycle.
      const isSwap = (holder: string): boolean =>
        all.some(
          (other) =>
            other.name === holder &&
            existing.some((each) => nameOf(each) === name && sharesPort(each.spec, other.spec)),
        )
      return [name, [...own, ...holders.filter((holder) => !isSwap(holder)).map(after)]]
    }),
  )
}

/** Sorts the services in dependency order, with migrations as early as possible. */
function sortServices(all: readonly DesiredService[], needs: Needs): readonly DesiredService[] {
  const migrations = all.filter((each) => runsOnce(each.spec) && isAwaited(each, all))
  const names = sortByNeeds(
    [...migrations, ...all].map(({ name }) => name),
    (name) => needs.get(name) ?? [],
  )
  return names.flatMap((name) => all.find((each) => each.name === name) ?? [])
}

function tryAll(
  draft: Draft,
  all: readonly DesiredService[],
  builds: readonly ImageBuild[],
  files: ChosenFiles,
): readonly Outcome[] {
  const { view, stack, number } = draft.writer
  // The user needs no proof of access to images that the cluster builds from the stack's files.
  const images = [...draft.images, ...provenImages(view, releaseId(stack, number)), ...builds.map(({ name }) => name)]
  return collectGrants(draft.writer, all, (entry) => {
    const spec = withFiles(withImages(entry.spec, builds), files)
    // In a rollback, the entry still has `lacksMemory` from the earlier release.
    const sent = planSlotVolumes(draft, { ...entry, spec, lacksMemory: undefined })
    return checkMemory(
      draft,
      naming(`service ${entry.name}`, () => tryOne(draft, sent, images)),
    )
  })
}

/** Turns an implicit start-first into stop-first, if no node has room for a second task. */
function checkMemory(draft: Draft, outcome: Outcome): Outcome {
  const { entry, replacesTasks } = outcome
  const service = findService(draft.writer.view, draft.writer.stack, entry.name)
  if (!replacesTasks || service === undefined || !isStartFirst(service)) return outcome
  const shortage = draft.memory.claim(service)
  if (shortage === undefined || entry.hasOrder) return outcome
  draft.report({ kind: 'memory-shortage', text: shortage })
  return { ...outcome, entry: { ...entry, lacksMemory: true } }
}

function tryOne(draft: Draft, sent: DesiredService, images: readonly string[]): Outcome {
  const { view, stack } = draft.writer
  const current = findService(view, stack, sent.name)
  const task = sent.spec.task && {
    ...withoutNeedlessUserns(draft.writer, sent.spec.task, current),
    forceUpdate: current?.spec?.task?.forceUpdate ?? 0,
  }
  if (draft.untouched.has(sent.name) && current?.spec)
    return { ...UNCHANGED, current, entry: { ...sent, ...readTraits(current), spec: current.spec } }
  const { service, warnings } = deployService(draft.writer, { ...sent, spec: { ...sent.spec, task } }, images)
  // These specs come from stored templates, which a deployer may have written.
  const access = draft.kind === 'variables' ? findAdminsAccess(view, stack) : undefined
  if (access !== undefined) keepAdminSettings(access, current, service)
  // Simulate the allocator, which frees the old ports before the next service asks for them.
  view.update('service', { ...service, endpoint: undefined })
  const entry = {
    ...sent,
    spec: service.spec ?? sent.spec,
    ...readTraits(current),
    mayExit: (view.cluster()?.featureLevel ?? 0) >= COMPOSE_STARTS_LEVEL ? sent.mayExit : undefined,
    wasDatabase: current !== undefined && runsDatabase(view, current),
  }
  for (const text of warnings) draft.report({ kind: 'service-warning', text })
  draft.report(...listChangedVolumes(current?.spec, entry.spec), ...checkPlacement(view, entry))
  const Kind = runsOnce(entry.spec) ? 'job' : 'service'
  const about = { Action: Kind === 'job' ? 'run' : current ? 'update' : 'create', Kind, Name: entry.name } as const
  if (current?.spec === undefined) {
    const startsTasks = !isScheduled(service)
    return { entry, current, differs: true, replacesTasks: startsTasks, startsTasks, change: about }
  }
  const Fields = listFieldChanges(view, current.spec, entry.spec, listSecretValues(view, stack)).map((field) =>
    isPlaceholder(field.After ?? '') ? { ...field, After: '(a new build)' } : field,
  )
  if (entry.wasDatabase) draft.report(...listIgnoredPasswords(entry.name, Fields))
  const { Effect, ...effects } = describeEffect(view, current, service)
  const hasNewLogin = containerOf(current.spec)?.registryAuth !== containerOf(entry.spec)?.registryAuth
  const isSame = isSameService(current.spec, entry.spec)
  const isShown = Kind === 'job' || effects.startsTasks || (!isSame && Fields.length > 0)
  const change = isShown ? { ...about, Effect, Fields } : undefined
  return { entry, current, differs: !isSame || hasNewLogin || effects.startsTasks, ...effects, change }
}

/** The official images read these variables only when they create the database. */
const FIRST_PASSWORD = /^environment\.((?:POSTGRES|MYSQL|MARIADB|MONGO_INITDB)_(?:ROOT_)?PASSWORD)$/

const listIgnoredPasswords = (name: string, fields: readonly { readonly Field: string }[]): readonly ReleaseEffect[] =>
  fields
    .flatMap(({ Field }) => FIRST_PASSWORD.exec(Field)?.[1] ?? [])
    .map((variable) => ({ kind: 'ignored-password', service: name, variable }))

const UNCHANGED = { differs: false, replacesTasks: false, startsTasks: false, change: undefined }

function describeEffect(view: ReadView, current: Service, next: Service) {
  const effect = (Effect: string, replacesTasks: boolean, startsTasks = replacesTasks) => ({
    Effect,
    replacesTasks,
    startsTasks,
  })
  const before = current.spec?.task
  const desired = next.spec?.task
  const isOther =
    !isSameTask(before && { ...before, placement: desired?.placement }, desired) ||
    !isSameEndpoint(current.spec?.endpoint, next.spec?.endpoint)
  if (next.spec && becomesJob(current.spec, next.spec)) return effect('replaces the service by a job', true)
  if (runsOnce(next.spec)) return effect('runs the job again', isOther)
  if (isScheduled(next)) return effect('applies from its next run', false)
  if (next.setup?.isDone === true) return effect('it is done, and does not run again', false)
  if (isSetup(current) && !isSetup(next)) return effect('runs as a server', true)
  const isInMesh = next.spec?.endpoint?.ports.some(({ mode }) => mode === PublishMode.INGRESS) === true
  const joinsIngress = hasRoutes(next, view) && current.endpoint?.routed !== true && !isInMesh
  if (isOther || joinsIngress) return effect('replaces its tasks', true)
  if (isPaused(current) || observe(view, current).outdated > 0) return effect('continues its unfinished update', true)
  if (!isSameTask(before, desired)) return effect('moves the tasks that no longer fit their nodes', false, true)
  const [from = 0, to = 0] = [current, next].map((each) => each.scaling?.replicas ?? replicasOf(each.spec))
  return from === to ? effect('its tasks keep running', false) : effect('adds or removes tasks', false, to > from)
}

/**
 * Warns about tasks that cannot be placed. This is not an error, because a node may join or get its label while the
 * release runs.
 */
function checkPlacement(view: ReadView, { name, spec }: DesiredService): readonly ReleaseEffect[] {
  const nodes = [...view.list('node')].filter((node) => belongsOn(spec.task, node))
  if (nodes.length === 0) return [{ kind: 'no-suitable-node', service: name }]
  const paused =
    spec.mode?.mode?.$case === 'global'
      ? nodes.filter((node) => node.spec?.availability === NodeAvailability.PAUSE)
      : []
  return paused.map((node) => ({ kind: 'paused-node', service: name, node: node.description?.hostname ?? node.id }))
}

/** Returns an effect for each local volume whose driver options change. */
function listChangedVolumes(before: ServiceSpec | undefined, spec: ServiceSpec): readonly ReleaseEffect[] {
  const optionsOf = (of: ServiceSpec | undefined) =>
    new Map(
      (containerOf(of)?.mounts ?? [])
        .filter(
          ({ type, source, volume }) =>
            type === MountType.VOLUME && source !== '' && (volume?.driverName || 'local') === 'local',
        )
        .map(({ source, volume }) => [source, { ...volume?.driverOptions }]),
    )
  const old = optionsOf(before)
  return [...optionsOf(spec)]
    .filter(([name, options]) => old.has(name) && !isDeepStrictEqual(old.get(name), options))
    .map(([volume]) => ({ kind: 'kept-driver-options', volume }))
}

/** Returns the services that get a step. Also removes the temporary `pre_start` jobs from the draft. */
function chooseWritten(draft: Draft, { dataFrom }: DesiredStack, outcomes: readonly Outcome[]): readonly Outcome[] {
  const { view, stack } = draft.writer
  const all = outcomes.map(({ entry }) => entry)
  const isNewCode = outcomes.some(({ entry, replacesTasks }) => replacesTasks && entry.preStartOf === '')
  // Rollbacks run no jobs, so the last deployment determines which migrations the data should have.
  const deployed = listReleases(view, stack).find((release) => isDeployment(view, release))
  const missing = listStackVolumes(view, stack).flatMap((volume) => listMissingRuns(view, volume, deployed?.number))
  const runs = ({ entry, current, change }: Outcome): boolean => {
    if (draft.isRollback || draft.untouched.has(entry.name)) return false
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
    const { ready, desired } = observe(view, current)
    return ready < desired || (change?.Fields ?? []).length > 0
  }
  const written = outcomes.filter((each) => (runsOnce(each.entry.spec) ? runs(each) : each.differs))
  for (const { entry, current } of outcomes) {
    const temporary = entry.preStartOf === '' ? undefined : findService(view, stack, entry.name)
    if (temporary) view.remove('service', temporary.id)
    if (current && !runsOnce(entry.spec) && written.every((each) => each.entry !== entry))
      warnOfFailures(draft, current)
  }
  return written
}

function warnOfFailures(draft: Draft, service: Service): void {
  const { ready, desired } = observe(draft.writer.view, service)
  if (ready < desired && service.jobStatus === undefined)
    draft.report({ kind: 'failing-service', service: nameOf(service), ready, desired })
}

const toWrite = ({ entry: { name }, current, startsTasks }: Outcome) => ({
  name,
  exists: current !== undefined,
  startsTasks,
})

function toEntry({ entry, current }: Outcome, isWritten: boolean): readonly ReleaseService[] {
  if (isWritten) return [{ ...entry, before: entry.preStartOf === '' ? current?.spec : undefined }]
  // A skipped `pre_start` job still exists only if its node was lost in an earlier release. Giving it an entry makes
  // this release remove it.
  return current ? [{ ...entry, spec: current.spec, before: undefined }] : []
}
