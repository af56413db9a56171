/** Fetches what a task needs, and creates its container. */
import type { Task } from '../../../proto/gen/objects.ts'
import type { BriefInspect, CreateOptions } from '../../engine/contract.ts'
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import { explainError, hasClass, hasCode, notFound } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { containerName, templateContext } from '../../shared/service-spec/templates.ts'
import { parseReference } from '../../shared/syntax/image-name.ts'
import { MAX_MOUNTED_VOLUMES } from '../../shared/volumes/volume-limits.ts'
import type { TaskDependencies } from '../dependencies/index.ts'
import {
  clusterAddresses,
  containerRequest,
  containerSpec,
  imagesOf,
  isOfDeployer,
  toConfinement,
  toExpectedMemory,
  userNamespaceOf,
  withStoredDrivers,
  withStoredNames,
} from './container-request.ts'
import { NEVER_STARTED } from './container-runs.ts'
import { memoryFiles } from './memory-files.ts'
import type { TaskContainer } from './task-container.ts'

/** See `TaskController.fetch`. */
export async function fetchIfAbsent(container: TaskContainer, signal: AbortSignal): Promise<void> {
  if ((await container.find()) === undefined) await fetchAll(container, container.task, signal)
}

/** See `TaskController.prepare`. */
export async function prepareContainer(container: TaskContainer, signal: AbortSignal): Promise<void> {
  const existing = await container.find()
  const { components, task } = container
  if (existing !== undefined) {
    if (!hasOutdatedAddresses(existing, task)) return
    await container.discard(existing.Id)
  }
  const dependencies = await fetchAll(container, task, signal)
  await components.creations(async () => {
    signal.throwIfAborted()
    const volumes = task.volumeIds.flatMap((id) => components.volumes().get(id) ?? [])
    const node = components.node()
    const request = withStoredDrivers(
      containerRequest(withStoredNames(task, node, volumes), node, components.networks()),
      volumes,
    )
    await container.create({
      blocked: task.containment,
      name: containerName(task),
      request,
      userNamespace: userNamespaceOf(task),
      task: toTaskOptions(task),
      memoryFiles: memoryFiles(containerSpec(task), dependencies, templateContext(task, node), request.Env ?? []),
    })
  })
}

async function fetchAll(container: TaskContainer, task: Task, signal: AbortSignal): Promise<TaskDependencies> {
  const [dependencies] = await Promise.all([
    container.components.dependenciesOf(task, signal),
    ...imagesOf(task).map((image) => fetchImage(container, task, image, signal)),
    container.components.networkSettled(signal, task),
  ])
  return dependencies
}

/**
 * Fetches the image if this node does not have it. A local image is never refreshed, because the manager has already
 * pinned the digest if a registry knows it.
 */
async function fetchImage(container: TaskContainer, task: Task, image: string, signal: AbortSignal): Promise<void> {
  const { image: mainImage, registryAuth } = containerSpec(task)
  const { images } = container.components
  try {
    await images.ensure(image, { policy: 'never', signal })
    return
  } catch (error) {
    if (!hasClass(error, 'not-found')) throw error
  }
  await container.components.registryAuthKnown(task.id, signal)
  // The credentials belong to the registry of the main image. No other registry may see them.
  const isSameRegistry = image === mainImage || parseReference(image).domain === parseReference(mainImage).domain
  const auth = isSameRegistry ? parseRegistryAuth(containerSpec(container.task).registryAuth || registryAuth) : {}
  try {
    await images.ensure(image, { policy: 'missing', peers: () => container.components.peers(image), signal, auth })
  } catch (error) {
    signal.throwIfAborted()
    // "No such image" would mislead if a login is missing or the registry is down.
    const reason = explainError(error)
    const message = hasCode(error, 'no-such-image') ? reason : `cannot fetch image ${image}: ${reason}`
    throw notFound('no-such-image', message, { cause: error })
  }
}

function toTaskOptions(task: Task): NonNullable<CreateOptions['task']> {
  return {
    taskId: task.id,
    serviceId: task.serviceId,
    stack: ownerOf(task.serviceAnnotations?.labels),
    addresses: clusterAddresses(task),
    idAlias: task.hostname,
    sharesDatabase: task.sharesDatabase ?? true,
    confinement: toConfinement(task),
    memory: toExpectedMemory(task),
    // Not at a first start: databases pass their usual checks for a moment while they initialise.
    probesEarly: task.startsAsInCompose === true && task.predecessor !== undefined,
    keepsFiles: task.startsAsInCompose,
    maxVolumes: isOfDeployer(task) ? MAX_MOUNTED_VOLUMES : undefined,
  }
}

/** A prepared task gets new addresses if its predecessor's node cannot confirm that the old ones are free. */
function hasOutdatedAddresses({ State, addresses }: BriefInspect, task: Task): boolean {
  if (addresses === undefined || !State.StartedAt.startsWith(NEVER_STARTED)) return false
  return [...clusterAddresses(task)].some(([networkId, address]) => addresses[networkId] !== address)
}
