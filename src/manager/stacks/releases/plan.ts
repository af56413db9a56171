/**
 * The planner: what a release would change, and in which steps. It makes every change on a draft of the store, with the
 * checks and the rights of the control API. So a release that has a plan meets no refusal later, unless the cluster changes.
 */
import { hash } from 'node:crypto'
import { ReleaseContent, StepKind, type ImageBuild, type NetworkSpec } from '../../../../proto/gen/objects.ts'
import type { Release, ReleaseService, ReleaseStep } from '../../../../proto/gen/objects.ts'
import { WantedStack, type ReleaseRequest } from '../../../../proto/gen/releases.ts'
import { judgeSize, nameOf } from '../../../shared/access/index.ts'
import { MAX_RELEASE_SERVICES, type ReleasePlan } from '../../../shared/api-types/releases.ts'
import { invalidArgument, naming } from '../../../shared/base/errors.ts'
import { PROJECTS_LEVEL } from '../../../shared/base/feature-level.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { routeWarnings } from '../../control/http.ts'
import type { SamplesByNode } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'
import { describeStranding } from '../../volumes/index.ts'
import { restoresData } from '../../../shared/api-types/release-texts.ts'
import { listServices } from '../../stack-index.ts'
import { checkAuthors } from './authors.ts'
import { planConsent } from './consent.ts'
import { planCopyStep } from './copies.ts'
import { Draft, type Preparation } from './draft.ts'
import { askAboutMistakes } from './mistakes.ts'
import { planCodePoints } from './plan-code-points.ts'
import { listAliasWarnings } from './plan-aliases.ts'
import { listContainmentWarnings, planDefaultContainment } from './plan-containment.ts'
import { toDataRollbackSteps } from './plan-data-rollback.ts'
import { planData } from './plan-data.ts'
import { planExcludedNodes } from './plan-excluded-nodes.ts'
import { planFiles, planUnusedFiles } from './plan-files.ts'
import { planNetworks, planUnusedNetworks } from './plan-networks.ts'
import { planPoints, withPointStep } from './plan-points.ts'
import { watchRoutes } from './plan-routes.ts'
import { planServices, type ServicePlan } from './plan-services.ts'
import { findService, listReleases, MAX_CONTENT_BYTES, sizeOf, stackOfSpec } from './records.ts'
import { planRollback } from './rollback.ts'
import { planTakeovers } from './takeovers.ts'
import { planApplication } from './variables/apply.ts'
import { planVariables, TOO_LARGE } from './variables/plan.ts'
import { actorOf, type Writer } from './writes.ts'

/** The leader serves nobody else while it plans. */
const MAX_FILES = 500
const MAX_DEPENDENCIES = 2_000

export interface PlannedRelease extends Pick<
  Release,
  'points' | 'restored' | 'notes' | 'commitSubject' | 'commitAuthor' | 'acceptedRisks'
> {
  readonly number: number
  readonly rollbackTo: number
  readonly commit: string
  /** What the user sees. */
  readonly shown: ReleasePlan
  readonly preparations: readonly Preparation[]
  readonly builds: readonly ImageBuild[]
  readonly content: ReleaseContent
  readonly steps: readonly ReleaseStep[]
}

export interface PlanContext extends Pick<Writer, 'view' | 'random' | 'nowMs' | 'deployerId'> {
  /** The images that a deployer has proven. */
  readonly images: readonly string[]
  readonly samples: SamplesByNode
}

const knowsProjects = (view: ReadView): boolean => (view.cluster()?.featureLevel ?? 0) >= PROJECTS_LEVEL
const NO_PROJECT = {
  variablesJson: undefined,
  projectJson: undefined,
  commitSubject: undefined,
  commitAuthor: undefined,
}

/** @param context its view must be a draft @throws every refusal of the release */
export function planRelease(context: PlanContext, request: ReleaseRequest): PlannedRelease {
  const { view } = context
  const { stack, user, target } = request
  const writer = { ...context, stack, user, number: (listReleases(view, stack)[0]?.number ?? 0) + 1 }
  actorOf(writer)
  if (target === undefined) throw invalidArgument('bad-release', 'a release needs Services or RollbackTo')
  const draft = new Draft(writer, [...context.images], target.$case, context.samples)
  draft.warnings.push(...request.warnings)
  if (target.$case === 'variables') {
    validate(draft, target.value.changed ?? WantedStack.create(), true)
    return planStack(draft, request, planApplication(draft, target.value), 0)
  }
  if (target.$case === 'wanted') {
    const wanted = knowsProjects(view) ? target.value : { ...target.value, ...NO_PROJECT }
    draft.warnings.push(...planDefaultContainment(view, stack))
    draft.questions.push(...wanted.questions.map(({ id, text }) => ({ ID: id, Text: text })))
    planVariables(draft, wanted)
    return planStack(draft, request, wanted, 0)
  }
  const rollback = planRollback(draft, target.value)
  draft.images.push(...rollback.images)
  return planStack(draft, request, rollback.wanted, rollback.target.number)
}

function planStack(draft: Draft, request: ReleaseRequest, wanted: WantedStack, rollbackTo: number): PlannedRelease {
  const { view, stack, number, deployerId } = draft.writer
  validate(draft, wanted, draft.kind === 'wanted')
  if (deployerId === '') planTakeovers(draft, wanted)
  const checkRoutes = watchRoutes(draft.writer)
  planNetworks(draft, wanted)
  const files = planFiles(draft, wanted)
  const existing = listServices(view, stack)
  const planned = planServices(draft, wanted, files)
  const { builds } = planned
  const authored = checkAuthors({ draft, wanted, plan: planned, rollbackTo })
  const services = planData(draft, { ...request, existing }, authored)
  const { steps, points } = planDataSteps(draft, wanted, planned)
  if (draft.kind === 'wanted') {
    planUnusedFiles(draft, files, wanted.prune)
    planUnusedNetworks(draft, wanted)
  }
  askAboutStrandedVolumes(draft, services)
  planExcludedNodes(draft, services)
  draft.warnings.push(...existing.flatMap((service) => listAliasWarnings(view, service)))
  draft.warnings.push(...listContainmentWarnings(view, existing, services))
  if (rollbackTo === 0 && knowsProjects(view)) askAboutMistakes(draft, wanted, existing, request.openPorts)
  const updated = steps.flatMap(({ kind, name }) =>
    kind === StepKind.UPDATE ? (findService(view, stack, name)?.id ?? []) : [],
  )
  draft.warnings.push(...checkRoutes(), ...routeWarnings(view, ...updated))
  const { changes: Changes, created, obsolete, preparations, restored, notes } = draft
  const content = withVariables(draft, {
    ...ReleaseContent.create(),
    ...{ services, networks: listNetworks(view, services), sources: wanted.sources, created, obsolete },
    changesJson: JSON.stringify(Changes),
    inputsJson: wanted.inputsJson,
    projectJson: wanted.projectJson,
  })
  if (sizeOf(content) > MAX_CONTENT_BYTES) {
    const advice = 'put large values into configs, or divide the stack'
    throw invalidArgument(
      'release-too-large',
      `the specs and files of a release may have ${MAX_CONTENT_BYTES >> 10} KiB; ${advice}`,
    )
  }
  const { missingToken: Token, acceptedRisks } = planConsent(view, request, draft.questions)
  const Questions = draft.questions.map(({ ID, Text }) => ({ ID, Text }))
  const Digest = hash('sha256', JSON.stringify([rollbackTo, Changes, draft.questions]))
  const shown = { Digest, Changes, Warnings: [...new Set([...draft.warnings, ...draft.notes])], Questions, Token }
  return {
    number,
    rollbackTo,
    commit: wanted.commit,
    commitSubject: wanted.commitSubject,
    commitAuthor: wanted.commitAuthor,
    shown,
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

/** A stack that fits only without the record can still be deployed. */
function withVariables({ variables, warnings }: Draft, content: ReleaseContent): ReleaseContent {
  if (variables === undefined) return content
  const whole = { ...content, variablesJson: JSON.stringify(variables) }
  if (sizeOf(whole) <= MAX_CONTENT_BYTES) return whole
  warnings.push(TOO_LARGE)
  return content
}

/** Adds the steps that copy, save or restore the data of volumes. */
function planDataSteps(
  draft: Draft,
  { dataFrom }: WantedStack,
  planned: ServicePlan,
): Pick<Release, 'steps' | 'points'> {
  if (draft.restored.length > 0) return { steps: toDataRollbackSteps(draft, planned), points: [] }
  const steps = dataFrom === '' ? planned.steps : planCopyStep(draft, dataFrom, planned)
  // Data that a copy replaces is kept anyway.
  if (restoresData({ Changes: draft.changes })) return { steps, points: [] }
  const declared = planPoints(draft, planned)
  const points = [...declared, ...planCodePoints(draft, planned, declared)]
  return { steps: withPointStep(steps, points), points }
}

/** @param isSent false if the leader has made the request from stored specs */
function validate({ writer }: Draft, wanted: WantedStack, isSent: boolean): void {
  const { services, networks, secrets, configs } = wanted
  const { stack, view } = writer
  const { externalNetworks, externalSecrets, externalConfigs, keptSecrets, keptConfigs } = wanted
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
    if (user && spec) naming(`service ${name}`, () => judgeSize({ user, facts: view, images: [] }, spec))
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

/** The orchestrator stops a task that must leave its node, also if its data cannot follow. */
function askAboutStrandedVolumes({ writer, questions }: Draft, services: readonly ReleaseService[]): void {
  for (const { name, before, spec } of services) {
    const cause = describeStranding(writer.view, before, writer.nowMs)
    if (cause === undefined) continue
    // The cause may name free space.
    const facts = spec?.task?.placement?.constraints ?? []
    questions.push({ ID: `stranded:${name}`, Text: `${name} would be down, because ${cause}`, facts })
  }
}
