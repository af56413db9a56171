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
import { nameOf, imagesIn } from '../../../shared/service-spec/lookups.ts'
import { isPlaceholder } from '../../../shared/releases/built-images.ts'
import { failedPrecondition, notFound } from '../../../shared/base/errors.ts'
import { checkReferences } from '../../control/dependencies.ts'
import type { ReadView } from '../../store/index.ts'
import { findCommand, listSince } from '../releases/model/commands.ts'
import { contentOf, findService, isVerified, listReleases, releaseId } from '../releases/model/records.ts'
import { listServices } from '../../facts/stack-index.ts'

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
  readonly view: ReadView
  readonly stack: string
}

/**
 * Returns the model for a command. For a service that a failed release has not created, it comes from that release.
 * @throws not-found `service-not-found`; failed-precondition `cannot-run`
 */
export function findModel(context: ModelContext, { service: reference, release, planned }: PlannedRun): TaskModel {
  const { view, stack } = context
  const names = [`${stack}_${reference}`, reference]
  const prepared = release === undefined ? planned : findPrepared(context, release)
  if (prepared !== undefined) return toCommandModel(context, prepared, names)

  const [service] = names.flatMap((name) => findService(view, stack, name) ?? [])
  if (service?.spec?.task) return { spec: { ...service.spec, task: service.spec.task }, service }

  const [newest] = listReleases(view, stack)
  const content = newest?.state === ReleaseState.FAILED ? contentOf(view, newest) : undefined
  const entry = content?.services.find(({ name }) => names.includes(name))
  if (content !== undefined && entry !== undefined) return toModel(context, content, entry)
  const earlier = findEarlierCommand(context, names)
  if (earlier === undefined) throw explainUnknown(context, reference, content)
  return toCommandModel(context, earlier, names)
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

function toModel({ view }: ModelContext, content: ReleaseContent, { name, spec }: ReleaseService): TaskModel {
  if (spec?.task === undefined || imagesIn(spec.task).some(isPlaceholder))
    throw failedPrecondition('cannot-run', `${name} has no image, because its release has failed before building one`)
  checkReferences(view, spec.task)
  const removed = spec.task.networks.find(({ target }) => view.get('network', target) === undefined)
  if (removed !== undefined) {
    const network = nameOf({ spec: content.networks[removed.target] })
    throw failedPrecondition('cannot-run', `the network ${network} was removed; "essaim compose run" creates it again`)
  }
  return { spec: { ...spec, task: spec.task }, service: undefined }
}
