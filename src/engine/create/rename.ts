/** Implements `docker rename`. */
import { conflict, invalidArgument } from '../../shared/base/errors.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import { renameLinkTarget } from '../network/links.ts'
import { networkKind } from '../network/networks.ts'

/**
 * Runs in the container's queue.
 * @throws conflict `container-removing`; invalid-argument `bad-container-name`
 */
export async function rename(context: EngineContext, container: Container, name: string): Promise<void> {
  const oldName = container.facts.name
  if (container.removing) throw conflict('container-removing', 'container is marked for removal and cannot be renamed')
  if (name.replace(/^\//, '') === oldName)
    throw invalidArgument('bad-container-name', 'Renaming a container with the same name as its current name')
  const bare = context.containerIndex.reserve(name, container.id)
  container.facts.name = bare
  context.containerIndex.release(oldName)
  context.records.save(container.record)
  renameLinkTarget(context, oldName, bare)
  await context.records.sync(container.id)
  if (container.running && networkKind(container) === 'sandbox')
    await context.options.plane.renameSandbox(container.id, bare)
  for (const { taskId } of container.progress.attachments ?? [])
    await context.options.clusterNetworks?.rename(taskId, bare)
  context.events.container(container, 'rename', { oldName: `/${oldName}` })
}
