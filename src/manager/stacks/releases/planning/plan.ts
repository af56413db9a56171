/**
 * Plans the changes and steps of a release. The planner makes every change on a draft of the store, with the control
 * API's validation and authorisation. So a planned release is not refused later, unless the cluster changes.
 */
import { hash } from 'node:crypto'
import { ReleaseContent, StepKind, type ImageBuild, type NetworkSpec } from '../../../../../proto/gen/objects.ts'
import type { Release, ReleaseService, ReleaseStep } from '../../../../../proto/gen/objects.ts'
import { DesiredStack, type ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { actForStack, checkSpecSize, isDelegated, nameOf } from '../../../../shared/access/index.ts'
import { MAX_RELEASE_SERVICES, type ReleasePlan } from '../../../../shared/api-types/releases.ts'
import { failedPrecondition, invalidArgument, naming } from '../../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../../shared/base/stack-labels.ts'
import { SKIP_TRAFFIC_CHECK } from '../../../../shared/releases/choices.ts'
import { routeWarnings } from '../../../control/http.ts'
import type { SamplesByNode } from '../../../placement/index.ts'
import { containIfNew } from '../../../stack-settings.ts'
import type { ReadView } from '../../../store/index.ts'
import { describeStranding } from '../../../volumes/index.ts'
import { restoresData } from '../../../../shared/api-types/release-texts.ts'
import { assessEffects, type RiskQuestion } from '../../../../shared/risks/index.ts'
import { listServices } from '../../../stack-index.ts'
import { planConsent } from './consent.ts'
import { planCopyStep } from './copies.ts'
import { Draft, type Preparation } from './draft.ts'
import { askAboutMistakes } from './mistakes.ts'
import { planCodePoints } from './code-points.ts'
import { listLostAliases } from './aliases.ts'
import { listContainmentEffects } from './containment.ts'
import { toDataRollbackSteps } from './data-rollback.ts'
import { planData } from './data.ts'
import { planExcludedNodes } from './excluded-nodes.ts'
import { planFiles, planUnusedFiles } from './files.ts'
import { checkFailedLookups } from './lookups.ts'
import { planHostDirectories, withHomes } from './host-directories.ts'
import { planNetworks, planUnusedNetworks } from './networks.ts'
import { planPoints, withPointStep } from './points.ts'
import { planPorts } from './ports.ts'
import { watchRoutes } from './routes.ts'
import { planSeeds } from './seeds.ts'
import { planServices, type ServicePlan } from './services.ts'
import { planAdoptions } from './slot-volumes.ts'
import { planSocket } from './socket.ts'
import { findService, listReleases, MAX_CONTENT_BYTES, sizeOf, stackOfSpec } from '../model/records.ts'
import { planRollback } from './rollback.ts'
import { planTakeovers } from './takeovers.ts'
import { planApplication } from './variables/apply.ts'
import { askAboutManualChanges } from './variables/manual-changes.ts'
import { planVariables } from './variables/plan.ts'
import { actorOf, type Writer } from '../model/writes.ts'

/** These limits bound the time for which planning blocks the leader. */
const MAX_FILES = 500
const MAX_DEPENDENCIES = 2_000

export interface PlannedRelease extends Pick<
  Release,
  'points' | 'restored' | 'notes' | 'commitSubject' | 'commitAuthor' | 'acceptedRisks'
> {
  readonly number: number
  readonly rollbackTo: number
  readonly commit: string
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
  for (const text of request.warnings) draft.report({ kind: 'request-warning', text })
  if (request.confirmed.includes(SKIP_TRAFFIC_CHECK)) {
    draft.report({ kind: 'skipped-traffic-check' })
  }
  if (target.$case === 'variables') {
    const { changed: sent } = target.value
    validate(draft, sent ?? DesiredStack.create(), true)
    const changed = sent && withHomes(sent, planHostDirectories(draft, sent, request.hostPaths))
    return planStack(draft, request, planApplication(draft, { ...target.value, changed }), 0)
  }
  if (target.$case === 'desired') {
    const desired = target.value
    containIfNew(view, stack)
    draft.dataFrom = desired.dataFrom
    planVariables(draft, desired)
    const homes = planHostDirectories(draft, desired, request.hostPaths)
    return planStack(draft, request, withHomes(planSocket(draft, desired, [...homes.values()]), homes), 0)
  }
  const rollback = planRollback(draft, target.value)
  draft.images.push(...rollback.images)
  return planStack(draft, request, rollback.desired, rollback.target.number)
}

function planStack(draft: Draft, request: ReleaseRequest, desired: DesiredStack, rollbackTo: number): PlannedRelease {
  const { view, stack, number, deployerId } = draft.writer
  validate(draft, desired, draft.kind === 'desired')
  if (deployerId === '') planTakeovers(draft, desired)
  const listRouteEffects = watchRoutes(draft.writer)
  planNetworks(draft, desired)
  const files = planFiles(draft, desired)
  planAdoptions(draft, desired)
  const existing = listServices(view, stack)
  const planned = planServices(draft, desired, files)
  const { builds } = planned
  checkFailedLookups(draft, request)
  requireNoCopiedBuilds(draft, desired, builds)
  const services = planPorts(draft, existing, planData(draft, { ...request, existing }, planned.services))
  const { steps, points } = planDataSteps(draft, desired, planned)
  if (draft.kind === 'desired') {
    planUnusedFiles(draft, files, desired.prune)
    planUnusedNetworks(draft, desired)
  }
  planSeeds(draft, request.seedChanges, services, existing)
  if (draft.kind === 'variables') askAboutManualChanges(draft, existing)
  askAboutStrandedVolumes(draft, services)
  planExcludedNodes(draft, services)
  draft.report(...existing.flatMap((service) => listLostAliases(view, service)))
  draft.report(...listContainmentEffects(view, existing, services))
  if (rollbackTo === 0) askAboutMistakes(draft, desired, existing, request.openPorts)
  const updated = steps.flatMap(({ kind, name }) =>
    kind === StepKind.UPDATE ? (findService(view, stack, name)?.id ?? []) : [],
  )
  draft.report(...listRouteEffects())
  for (const text of routeWarnings(view, ...updated)) draft.report({ kind: 'route-warning', text })
  const { changes: Changes, created, obsolete, preparations, restored } = draft
  const content = withVariables(draft, {
    ...ReleaseContent.create(),
    ...{ services, networks: listNetworks(view, services), sources: desired.sources, created, obsolete },
    changesJson: JSON.stringify(Changes),
    inputsJson: desired.inputsJson,
    projectJson: desired.projectJson,
  })
  if (sizeOf(content) > MAX_CONTENT_BYTES) {
    const advice = 'put large values into configs, or divide the stack'
    throw invalidArgument(
      'release-too-large',
      `the specs and files of a release may have ${MAX_CONTENT_BYTES >> 10} KiB; ${advice}`,
    )
  }
  const { questions: ownQuestions, warnings: Warnings, notes } = assessEffects(draft.effects)
  const questions = [...listClientQuestions(desired), ...ownQuestions]
  const { missingToken: Token, acceptedRisks } = planConsent(view, request, questions)
  const Questions = questions.map(({ ID, Risk, Text }) => ({ ID, Text, ...(Risk !== undefined && { Risk }) }))
  const asked = questions.map(({ ID, Text, facts }) => ({ ID, Text, facts }))
  const Digest = hash('sha256', JSON.stringify([rollbackTo, Changes, asked]))
  const shown = { Digest, Changes, Warnings, Questions, Token }
  return {
    number,
    rollbackTo,
    commit: desired.commit,
    commitSubject: desired.commitSubject,
    commitAuthor: desired.commitAuthor,
    shown: draft.hostDirectories.length === 0 ? shown : { ...shown, NewHostDirectories: draft.hostDirectories },
    acceptedRisks,
    preparations,
    builds,
    content,
    steps,
    points,
    restored,
    notes,
  }
}

/** The client has already applied the table to the effects that only it can see. Version 0.4 names no risks. */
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

/**
 * Checks the size, names and stack labels of a request.
 * @param isSent false if the leader built the request from stored specs
 */
function validate({ writer }: Draft, desired: DesiredStack, isSent: boolean): void {
  const { services, networks, secrets, configs } = desired
  const { stack, view } = writer
  const { externalNetworks, externalSecrets, externalConfigs, keptSecrets, keptConfigs } = desired
  // A rollback names a file once for each service that uses it.
  const named = isSent ? [externalNetworks, externalSecrets, externalConfigs, keptSecrets, keptConfigs].flat() : []
  const bad = (message: string): Error => invalidArgument('bad-release', message)
  if (services.length > MAX_RELEASE_SERVICES) throw bad(`a release may have ${MAX_RELEASE_SERVICES} services`)
  if (networks.length + secrets.length + configs.length + named.length > MAX_FILES)
    throw bad(`a release may have ${MAX_FILES} networks, secrets and configs`)
  if (services.flatMap(({ dependsOn }) => dependsOn).length > MAX_DEPENDENCIES)
    throw bad(`the services of a release may have ${MAX_DEPENDENCIES} dependencies in all`)
  const { user } = actorOf(writer)
  for (const { name, spec } of isSent ? services : [])
    if (user && spec) naming(`service ${name}`, () => checkSpecSize({ user, facts: view, images: [] }, spec))
  const lists = { service: services.map(({ spec }) => spec), network: networks, secret: secrets, config: configs }
  for (const [kind, specs] of Object.entries(lists)) {
    const names = specs.map((spec) => nameOf({ spec }))
    const twice = names.find((name, index) => kind === 'service' && names.indexOf(name) !== index)
    if (twice !== undefined) throw bad(`the release has two services with the name ${twice}`)
    const foreign = specs.find((spec) => stackOfSpec(spec) !== stack)
    if (foreign) throw bad(`${kind} ${nameOf({ spec: foreign })} must have the label ${STACK_LABEL}=${stack}`)
  }
}

/** Returns the specs of the networks that the services use, by id. */
export function listNetworks(view: ReadView, services: readonly ReleaseService[]): Record<string, NetworkSpec> {
  const ids = services.flatMap(({ spec }) => spec?.task?.networks.map(({ target }) => target) ?? [])
  return Object.fromEntries(ids.flatMap((id) => [view.get('network', id)?.spec ?? []].flat().map((spec) => [id, spec])))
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
