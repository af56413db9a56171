/** Finds the spec for a one-off task, in a service, in the command of a release, or in a release that has failed. */
import {
  DependencyCondition,
  ReleaseState,
  type ReleaseContent,
  type ReleaseService,
  type Service,
  type ServiceSpec,
  type TaskSpec,
} from '../../../../proto/gen/objects.ts'
import type { CreateRunRequest } from '../../../../proto/gen/runs.ts'
import { imagesIn, nameOf } from '../../../shared/access/index.ts'
import { isPlaceholder } from '../../../shared/releases/built-images.ts'
import { failedPrecondition, notFound } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import type { Random } from '../../../shared/base/random.ts'
import { findServiceDatabase } from '../../../shared/service-spec/databases.ts'
import { checkReferences } from '../../control/dependencies.ts'
import { addNetwork } from '../../control/networks.ts'
import { isJobMode, listOneOffTasks } from '../../service-state.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { findCommand, listSince } from '../releases/model/commands.ts'
import { contentOf, findService, isVerified, listReleases, releaseId, stackOfSpec } from '../releases/model/records.ts'
import { listServices } from '../../stack-index.ts'

export interface TaskModel {
  readonly spec: ServiceSpec & { readonly task: TaskSpec }
  /** Undefined if the stack does not have the service. */
  readonly service: Service | undefined
  /** The names of the services that should be healthy before the command starts. */
  readonly awaitedServices?: readonly string[]
}

export interface PlannedRun extends CreateRunRequest {
  /** The result of planning `project`. */
  readonly planned: ReleaseContent | undefined
}

export interface ModelContext {
  readonly view: WriteView
  readonly random: Random
  readonly stack: string
}

/**
 * Returns the models for a command and for the missing services that must start with it. Recreates the networks that a
 * failed release has removed.
 * @throws not-found `service-not-found`; failed-precondition `cannot-run`
 */
export function prepareModels(
  context: ModelContext,
  { service: reference, release, planned }: PlannedRun,
): { readonly model: TaskModel; readonly dependencies: readonly TaskModel[] } {
  const { view, stack } = context
  const names = [`${stack}_${reference}`, reference]
  const prepared = release === undefined ? planned : findPrepared(context, release)
  if (prepared !== undefined) return { model: toCommandModel(context, prepared, names), dependencies: [] }

  const [service] = names.flatMap((name) => findService(view, stack, name) ?? [])
  if (service?.spec?.task)
    return { model: { spec: { ...service.spec, task: service.spec.task }, service }, dependencies: [] }

  const [newest] = listReleases(view, stack)
  const content = newest?.state === ReleaseState.FAILED ? contentOf(view, newest) : undefined
  const entry = content?.services.find(({ name }) => names.includes(name))
  if (content === undefined || entry === undefined) {
    const earlier = findEarlierCommand(context, names)
    if (earlier === undefined) throw explainUnknown(context, reference, content)
    return { model: toCommandModel(context, earlier, names), dependencies: [] }
  }
  return {
    model: toModel(context, content, entry),
    dependencies: listMissingDependencies(view, stack, content, entry).map((each) => toModel(context, content, each)),
  }
}

function findPrepared({ view, stack }: ModelContext, number: number): ReleaseContent {
  const release = view.get('release', releaseId(stack, number))
  if (release?.state === ReleaseState.COMPLETE) return contentOf(view, release)
  throw failedPrecondition('cannot-run', `stack ${stack} has no complete release ${number}`)
}

/** Finds a service that only `compose run` has defined. Its settings are outdated once the stack has changed. */
function findEarlierCommand({ view, stack }: ModelContext, names: readonly string[]): ReleaseContent | undefined {
  const complete = listReleases(view, stack).filter(({ state }) => state === ReleaseState.COMPLETE)
  return listSince(complete, isVerified)
    .map((release) => contentOf(view, release))
    .find((content) => names.includes(findCommand(content)?.preStartOf ?? ''))
}

/** Gives the command of a release the name of its service, under which its task finds and claims the volumes. */
function toCommandModel(context: ModelContext, content: ReleaseContent, names: readonly string[]): TaskModel {
  const command = findCommand(content)
  if (command === undefined || !names.includes(command.preStartOf))
    throw failedPrecondition('cannot-run', 'the release has no command for this service; send it as its Run')
  const name = command.preStartOf
  const service = findService(context.view, context.stack, name)
  const { spec } = toModel(context, content, command)
  const annotations = { name, labels: spec.annotations?.labels ?? {} }
  const awaited = command.dependsOn.filter(({ condition }) => condition === DependencyCondition.HEALTHY)
  return { spec: { ...spec, annotations }, service, awaitedServices: awaited.map((need) => need.service) }
}

function explainUnknown({ view, stack }: ModelContext, reference: string, failed: ReleaseContent | undefined): Error {
  const names = failed?.services.map(({ name }) => name) ?? listServices(view, stack).map(nameOf)
  const known = names.map((name) => name.replace(`${stack}_`, '')).sort()
  const advice =
    known.length > 0
      ? `it has ${known.join(', ')}. "essaim compose run" also runs the services of your Compose file that are not deployed`
      : '"essaim stack ls" lists the stacks'
  return notFound('service-not-found', `stack ${stack} has no service ${reference}; ${advice}`)
}

/**
 * Returns the missing services to start with the command. All databases count, because a service may need one without
 * declaring it. Jobs are excluded, because the command is probably meant to debug their failure.
 */
function listMissingDependencies(
  view: ReadView,
  stack: string,
  { services }: ReleaseContent,
  entry: ReleaseService,
): readonly ReleaseService[] {
  const needed = new Set([entry, ...services.filter(({ spec }) => findServiceDatabase(spec?.task) !== undefined)])
  for (const { dependsOn } of needed)
    for (const other of services) if (dependsOn.some(({ service }) => service === other.name)) needed.add(other)
  const started = listOneOffTasks(view, stack).filter(({ oneOff }) => oneOff.isDependency)
  const exists = (name: string): boolean =>
    findService(view, stack, name) !== undefined || started.some((task) => task.serviceAnnotations?.name === name)
  return [...needed].filter((each) => each !== entry && !isJobMode(each.spec) && !exists(each.name))
}

function toModel(context: ModelContext, content: ReleaseContent, { name, spec }: ReleaseService): TaskModel {
  if (spec?.task === undefined || imagesIn(spec.task).some(isPlaceholder))
    throw failedPrecondition('cannot-run', `${name} has no image, because its release has failed before building one`)
  checkReferences(context.view, spec.task)
  const networks = spec.task.networks.map((config) => ({
    ...config,
    target: provideNetwork(context, content, config.target),
  }))
  return { spec: { ...spec, task: { ...spec.task, networks } }, service: undefined }
}

/** Returns the current id of one of the release's networks, and recreates the network if necessary. */
function provideNetwork({ view, random, stack }: ModelContext, content: ReleaseContent, earlierId: string): string {
  if (view.get('network', earlierId) !== undefined) return earlierId
  const spec = content.networks[earlierId]
  if (stackOfSpec(spec) !== stack) throw failedPrecondition('cannot-run', `the network ${nameOf({ spec })} was removed`)
  const existing = view.byName('network', nameOf({ spec })).find((network) => stackOfSpec(network.spec) === stack)
  if (existing !== undefined) return existing.id
  const id = newClusterObjectId(random)
  addNetwork(view, id, spec)
  return id
}
