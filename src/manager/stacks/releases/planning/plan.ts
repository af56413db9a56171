/**
 * Plans the changes and steps of a release. The planner makes every change on a draft of the store, with the control
 * API's validation and authorisation. So a planned release is not refused later, unless the cluster changes.
 */
import { hash } from 'node:crypto'
import { ReleaseContent, StepKind, type ImageBuild, type NetworkSpec } from '../../../../../proto/gen/objects.ts'
import type { Release, ReleaseService, ReleaseStep } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack, ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { actForStack, ADMIN, isDelegated } from '../../../../shared/access/index.ts'
import { type ReleasePlan } from '../../../../shared/api-types/releases.ts'
import { failedPrecondition, invalidArgument } from '../../../../shared/base/errors.ts'
import { SOURCE_PATHS_LEVEL } from '../../../../shared/base/feature-level.ts'
import { SKIP_TRAFFIC_CHECK } from '../../../../shared/releases/choices.ts'
import { routeWarnings } from '../../../control/http/http.ts'
import type { SamplesByNode } from '../../../placement/index.ts'
import { containIfNew } from '../../../access/stack-settings.ts'
import type { ReadView } from '../../../store/index.ts'
import { describeStranding } from '../../../volumes/index.ts'
import { restoresData } from '../../../../shared/api-types/release-texts.ts'
import { assessEffects, toApiQuestion, type RiskQuestion } from '../../../../shared/risks/index.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { keepRunningProject, planCommand, repeatsSettings } from './commands.ts'
import { planConsent } from './consent.ts'
import { planCopyStep } from './copies.ts'
import { Draft, type Preparation } from './draft.ts'
import { reportLostHostnames } from './hostnames.ts'
import { listNewlySplitTags } from './mentioned.ts'
import { askAboutMistakes } from './mistakes.ts'
import { planCodePoints } from './code-points.ts'
import { listLostAliases } from './aliases.ts'
import { listContainmentEffects } from './containment.ts'
import { toDataRollbackSteps } from './data-rollback.ts'
import { planData } from './data.ts'
import { planExcludedNodes } from './excluded-nodes.ts'
import { planFiles, planUnusedFiles } from './files.ts'
import { checkFailedLookups, checkMissedImages } from './lookups.ts'
import { planHostDirectories, withHomes } from './host-directories.ts'
import { planNetworks, planUnusedNetworks } from './networks.ts'
import { skipsRollback } from './no-rollback.ts'
import { planPoints, withPointStep } from './points.ts'
import { planPorts } from './ports.ts'
import { planReadOnlyFiles } from './read-only-files.ts'
import { watchLostRoutes, watchRoutes } from './routes.ts'
import { keepRunningSeeds, planSeeds } from './seeds.ts'
import { askAboutUntrackedPayloads } from './untracked.ts'
import { planServices, type ServicePlan } from './services.ts'
import { askAboutUnkeptDatabases, planAdoptions } from './slot-volumes.ts'
import { askAboutSocket, planSocket } from './socket.ts'
import { findService, listReleases, MAX_CONTENT_BYTES, sizeOf } from '../model/records.ts'
import { planRollback } from './rollback.ts'
import { planTakeovers } from './takeovers.ts'
import { planApplication } from './variables/apply.ts'
import { hideValues } from './variables/hide.ts'
import { askAboutManualChanges } from './variables/manual-changes.ts'
import { keepOmittedVariables } from './variables/partial.ts'
import { planVariables } from './variables/plan.ts'
import { actorOf, type Writer } from '../model/writes.ts'
import { validateStack } from './validate.ts'
import { discardsBuild, planBuildSteps, toBuildGoal } from './build-only.ts'
import { planScope } from './partial.ts'

export interface PlannedRelease extends Pick<
  Release,
  'points' | 'restored' | 'notes' | 'commitSubject' | 'commitAuthor' | 'acceptedRisks' | 'selection' | 'skipsRollback'
> {
  readonly number: number
  readonly rollbackTo: number
  readonly commit: string
  /** False if the release would change nothing, or only start the services in `shown.OnlyStarts`. */
  readonly hasWork: boolean
  /** The plan as the user sees it. */
  readonly shown: ReleasePlan
  readonly preparations: readonly Preparation[]
  readonly builds: readonly ImageBuild[]
  readonly content: ReleaseContent
  readonly steps: readonly ReleaseStep[]
}

export interface PlanContext extends Pick<Writer, 'view' | 'random' | 'nowMs' | 'deployerId'> {
  /** The images to which the user has proven access. */
  readonly images: readonly string[]
  readonly samples: SamplesByNode
}

/**
 * Plans a deployment, a rollback, or a release that applies variables.
 * @param context its view must be a draft, because the planner writes to it
 * @throws invalid-argument `bad-release`, `release-too-large`; permission-denied `not-granted`; the errors of each part
 * of the plan, such as `planServices` and `planRollback`
 */
export function planRelease(context: PlanContext, request: ReleaseRequest): PlannedRelease {
  const { view } = context
  const { stack, user, target } = request
  const number = (listReleases(view, stack)[0]?.number ?? 0) + 1
  const writer = { ...context, stack, user, number }
  const deployer = actorOf(writer).user
  if (deployer !== undefined) actForStack({ user: deployer, facts: view, images: [] }, stack)
  if (target === undefined) throw invalidArgument('bad-release', 'a release needs Services or RollbackTo')
  const draft = new Draft(writer, [...context.images], target.$case, context.samples)
  draft.pointFacts = request.pointFacts
  for (const text of request.warnings) draft.report({ kind: 'request-warning', text })
  if (request.confirmed.includes(SKIP_TRAFFIC_CHECK)) draft.report({ kind: 'skipped-traffic-check' })

  const isUsersDeployment = target.$case === 'desired' && target.value.run === undefined && request.git === undefined
  if (isUsersDeployment) draft.userStart = { confirmed: request.confirmed }

  const goal = findGoal(draft, target, request)
  validateStack(writer, goal.desired, { isFromClient: draft.kind === 'desired' })
  const changes = goal.desired.onlyBuilds ? planImages(draft, goal.desired) : planChanges(draft, request, goal.desired)
  const recorded = goal.desired.run === undefined ? goal.desired : keepRunningProject(draft, goal.desired, changes)
  return finishPlan(draft, request, { ...goal, desired: recorded }, changes)
}

/** The state that a release must reach. */
interface Goal {
  readonly desired: DesiredStack
  /** The number of the release that a rollback returns to; otherwise 0. */
  readonly rollbackTo: number
}

/** Turns each kind of request into a whole stack, so that the rest of the plan treats all kinds alike. */
function findGoal(
  draft: Draft,
  target: NonNullable<ReleaseRequest['target']>,
  { hostPaths, seedChanges }: ReleaseRequest,
): Goal {
  switch (target.$case) {
    case 'desired': {
      containIfNew(draft.writer.view, draft.writer.stack)
      if (target.value.onlyBuilds) return { desired: toBuildGoal(draft, target.value), rollbackTo: 0 }
      const requested = planCommand(draft, target.value)
      const sent = planScope(draft, keepRunningSeeds(draft, requested, seedChanges))
      draft.dataFrom = sent.dataFrom
      planVariables(draft, sent)
      keepOmittedVariables(draft, sent)
      const homes = planHostDirectories(draft, sent, hostPaths)
      const withSocket = planSocket(draft, sent, [...homes.values()])
      return { desired: withHomes(withSocket, homes), rollbackTo: 0 }
    }
    case 'variables': {
      // The client sends services only if a variable changes their settings, such as an image or a port.
      const sent = target.value.changed
      if (sent !== undefined) validateStack(draft.writer, sent, { isFromClient: true })
      const changed = sent && withHomes(sent, planHostDirectories(draft, sent, hostPaths))
      return { desired: planApplication(draft, { ...target.value, changed }), rollbackTo: 0 }
    }
    case 'rollback': {
      const rollback = planRollback(draft, target.value)
      draft.images.push(...rollback.images)
      return { desired: rollback.desired, rollbackTo: rollback.target.number }
    }
  }
}

type StackPlan = ServicePlan & Pick<Release, 'points' | 'skipsRollback'>

function planImages(draft: Draft, desired: DesiredStack): StackPlan {
  const planned = planBuildSteps(draft, desired)
  requireNoCopiedBuilds(draft, desired, planned.builds)
  return { ...planned, points: [] }
}

/** Makes all changes on the draft, and reports their effects. Each planner sees the writes of the earlier ones. */
function planChanges(draft: Draft, request: ReleaseRequest, desired: DesiredStack): StackPlan {
  const { view, stack, deployerId } = draft.writer

  // First, the names, ports, networks, secrets, configs and volumes that the services need.
  if (deployerId === ADMIN) planTakeovers(draft, desired)
  const listRouteEffects = watchRoutes(draft.writer)
  const listLostRoutes = watchLostRoutes(draft.writer)
  planNetworks(draft, desired)
  if (draft.kind === 'desired') askAboutUntrackedPayloads(draft, desired)
  const files = planFiles(draft, desired)
  planAdoptions(draft, desired)
  if (draft.kind !== 'rollback') askAboutSocket(draft, desired)

  // After `planServices`, the view has the new services, and only `existing` has the old ones.
  const existing = listServices(view, stack)
  const oldRouteWarnings = routeWarnings(view, ...existing.map(({ id }) => id))
  const hasNoWayBack = skipsRollback(draft, desired)
  const planned = planServices(draft, desired, files)
  const { builds } = planned
  checkFailedLookups(draft, request)
  checkMissedImages(draft, request)
  requireNoCopiedBuilds(draft, desired, builds)

  // These two record in each service what the user's consent will allow.
  const withDataConsent = planData(draft, { ...request, existing }, planned.services)
  const services = planPorts(draft, existing, withDataConsent)

  const { steps, points } = planDataSteps(draft, desired, planned)
  if (draft.kind === 'desired') {
    planUnusedFiles(draft, files, desired.prune)
    if (!draft.isPartial) planUnusedNetworks(draft, desired)
  }

  // The steps are complete. The rest compares the stack before and after them.
  planSeeds(draft, desired, request.seedChanges, { services, existing })
  planReadOnlyFiles(draft, desired, { services, existing })
  if (draft.kind === 'variables') askAboutManualChanges(draft, existing)
  askAboutUnkeptDatabases(draft, existing)
  askAboutStrandedVolumes(draft, services)
  planExcludedNodes(draft, services)
  reportLostHostnames(draft, existing)
  draft.report(...existing.flatMap((service) => listLostAliases(view, service)))
  draft.report(...listContainmentEffects(view, existing, services))
  if (!draft.isRollback) askAboutMistakes(draft, desired, existing, request.openPorts)
  draft.report(...listRouteEffects(), ...(draft.isRollback ? [] : listLostRoutes()))
  reportRouteWarnings(draft, steps, oldRouteWarnings)
  reportSplitTags(draft, services)
  return { ...planned, services, steps, points, skipsRollback: hasNoWayBack || undefined }
}

/** @param mentioned the warnings that applied before the release */
function reportRouteWarnings(draft: Draft, steps: readonly ReleaseStep[], mentioned: readonly string[]): void {
  const { view, stack } = draft.writer
  const updates = steps.filter(({ kind }) => kind === StepKind.UPDATE)
  const serviceIds = updates.flatMap(({ name }) => findService(view, stack, name)?.id ?? [])
  for (const text of routeWarnings(view, ...serviceIds))
    if (!mentioned.includes(text)) draft.report({ kind: 'route-warning', text })
}

function reportSplitTags(draft: Draft, services: readonly ReleaseService[]): void {
  const tags = draft.kind === 'desired' ? listNewlySplitTags(draft.writer, services) : []
  if (tags.length > 0) draft.report({ kind: 'split-tags', tags })
}

/** Applies the table of risks to the draft's effects, and returns what is shown and what is stored. */
function finishPlan(
  draft: Draft,
  request: ReleaseRequest,
  { desired, rollbackTo }: Goal,
  plan: StackPlan,
): PlannedRelease {
  const { view, stack, number } = draft.writer
  // This may report one more effect, so it comes before the assessment.
  const content = toContent(draft, desired, plan.services)
  const assessment = assessEffects(draft.effects)
  const started = draft.userStart === undefined ? [] : (plan.started ?? [])
  const hasWork = changesAnything(draft, plan, started) || discardsBuild(draft, plan.builds)
  const isHarmless = !hasWork && started.length === 0 && repeatsSettings(draft, content)
  const questions = isHarmless ? [] : [...listClientQuestions(desired), ...assessment.questions]
  const consent = planConsent(view, request, questions)
  const Changes = hideValues(view, stack, content)
  const reviewed = [rollbackTo, Changes, questions.map(({ ID, Text, facts }) => ({ ID, Text, facts }))]
  return {
    number,
    rollbackTo,
    commit: desired.commit,
    commitSubject: desired.commitSubject,
    commitAuthor: desired.commitAuthor,
    hasWork,
    shown: {
      Digest: hash('sha256', JSON.stringify(reviewed)),
      Changes,
      Warnings: assessment.warnings,
      Questions: questions.map(toApiQuestion),
      Token: consent.missingToken,
      ...(rollbackTo > 0 && { RollbackTo: rollbackTo }),
      ...(desired.run !== undefined && { NeedsRelease: hasWork }),
      ...(!hasWork && started.length > 0 && { OnlyStarts: started }),
      ...(draft.unrepeated.length > 0 && { Unrepeated: draft.unrepeated }),
      ...(draft.hostDirectories.length > 0 && { NewHostDirectories: draft.hostDirectories }),
    },
    acceptedRisks: consent.acceptedRisks,
    selection: draft.isPartial ? { services: listSelected(desired) } : undefined,
    preparations: draft.preparations,
    builds: plan.builds,
    content: { ...content, changesJson: JSON.stringify(Changes) },
    steps: plan.steps,
    points: plan.points,
    skipsRollback: plan.skipsRollback,
    restored: draft.restored,
    notes: assessment.notes,
  }
}

/** @param started the services whose start does not count */
function changesAnything(draft: Draft, { steps }: StackPlan, started: readonly string[]): boolean {
  const hasSteps = steps.some(({ kind, name }) =>
    kind === StepKind.UPDATE ? !started.includes(name) : kind !== StepKind.DISTRIBUTE && kind !== StepKind.WATCH,
  )
  const changes = draft.changes.filter(({ Kind, Name }) => Kind !== 'service' || !started.includes(Name))
  return hasSteps || [changes, draft.preparations, draft.hostDirectories].some(({ length }) => length > 0)
}

function listSelected({ onlyBuilds, builds, services }: DesiredStack): readonly string[] {
  if (onlyBuilds) return [...new Set(builds.map(({ service }) => service))]
  return services.filter(({ preStartOf }) => preStartOf === '').map(({ name }) => name)
}

function toStoredSources({ writer: { view } }: Draft, { sources }: DesiredStack): ReleaseContent['sources'] {
  const hasPaths = (view.cluster()?.featureLevel ?? 0) >= SOURCE_PATHS_LEVEL
  return hasPaths ? sources : sources.map((source) => ({ ...source, path: undefined }))
}

/** @throws invalid-argument `release-too-large` */
function toContent(draft: Draft, desired: DesiredStack, services: readonly ReleaseService[]): ReleaseContent {
  const content = withVariables(draft, {
    ...ReleaseContent.create(),
    services,
    networks: listNetworks(draft.writer.view, services),
    sources: toStoredSources(draft, desired),
    created: draft.created,
    obsolete: draft.obsolete,
    changesJson: JSON.stringify(draft.changes),
    inputsJson: desired.inputsJson,
    projectJson: desired.projectJson,
  })
  if (sizeOf(content) <= MAX_CONTENT_BYTES) return content
  const limit = `the specs and files of a release may have ${MAX_CONTENT_BYTES / 1024} KiB`
  throw invalidArgument('release-too-large', `${limit}; put large values into configs, or divide the stack`)
}

/** The client has already applied the table to the effects that only it can see. */
function listClientQuestions({ questions }: DesiredStack): readonly RiskQuestion[] {
  return questions.map(({ id, risk, text }) => ({ ID: id, ...(risk !== undefined && { Risk: risk }), Text: text }))
}

/**
 * The dashboard takes Dockerfiles from an earlier release, and its user cannot review them. In a delegated stack, such
 * a build could read the files that this user has uploaded.
 */
function requireNoCopiedBuilds({ writer }: Draft, { inputsFrom }: DesiredStack, builds: readonly ImageBuild[]): void {
  const unbuilt = builds.find(({ image }) => image === '')
  if (inputsFrom === undefined || unbuilt === undefined || !isDelegated(writer.view, writer.stack)) return
  const problem = `${unbuilt.service} needs a new build, which a delegated stack makes only from your own files`
  throw failedPrecondition('deployer-inputs', `${problem}; deploy it from its directory with "essaim stack deploy"`)
}

/**
 * Adds the variable record to the content. If it does not fit, warns instead, so that the stack can still be deployed.
 */
function withVariables(draft: Draft, content: ReleaseContent): ReleaseContent {
  const { variables } = draft
  if (variables === undefined) return content
  const whole = { ...content, variablesJson: JSON.stringify(variables) }
  if (sizeOf(whole) <= MAX_CONTENT_BYTES) return whole
  draft.report({ kind: 'unrecorded-variables' })
  return content
}

/** Adds the steps that copy, save or restore the data of volumes. */
function planDataSteps(
  draft: Draft,
  { dataFrom }: DesiredStack,
  planned: ServicePlan,
): Pick<Release, 'steps' | 'points'> {
  if (draft.restored.length > 0) return { steps: toDataRollbackSteps(draft, planned), points: [] }
  const steps = dataFrom === '' ? planned.steps : planCopyStep(draft, dataFrom, planned)
  // No restore points are needed, because the data that a copy replaces is kept anyway.
  if (restoresData({ Changes: draft.changes })) return { steps, points: [] }
  const declared = planPoints(draft, planned)
  const points = [...declared, ...planCodePoints(draft, planned, declared)]
  return { steps: withPointStep(steps, points), points }
}

/** Returns the specs of the networks that the services use, by id. */
export function listNetworks(view: ReadView, services: readonly ReleaseService[]): Record<string, NetworkSpec> {
  const ids = services.flatMap(({ spec }) => spec?.task?.networks.map(({ target }) => target) ?? [])
  const specs: Record<string, NetworkSpec> = {}
  for (const id of ids) {
    const spec = view.get('network', id)?.spec
    if (spec !== undefined) specs[id] = spec
  }
  return specs
}

/**
 * Asks if new constraints move a service to where its volume cannot follow. The orchestrator would stop the task
 * anyway, so the service would be down.
 */
function askAboutStrandedVolumes(draft: Draft, services: readonly ReleaseService[]): void {
  for (const { name, before, spec } of services) {
    const reason = describeStranding(draft.writer.view, before, draft.writer.nowMs)
    if (reason === undefined) continue
    const constraints = spec?.task?.placement?.constraints ?? []
    draft.report({ kind: 'stranded', service: name, reason, constraints })
  }
}
