/** Releases the resources of a container's run: network, mounts, cgroups and the runtime's state. */
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { endsWithin } from '../../shared/base/clock.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { detachMount } from '../../runtime/container/index.ts'
import { detach } from '../network/attachments.ts'
import { publishNetworkEvents } from '../network/connections.ts'
import type { Container } from '../container.ts'
import { bundleFolder, cgroupOf, type EngineContext } from '../context.ts'
import { networkKind } from '../network/networks.ts'
import { unmountSources } from '../files/volumes.ts'

/**
 * Time limit for the end of the commands of `docker exec`, which create files in the bundle while they start. conmon
 * reports their end at once, but a blocked command must not delay the report of the container's end.
 */
const COMMANDS_TIMEOUT_MS = 5_000

/**
 * Releases a run that has ended, was interrupted or never began. It may already be released. The log and the
 * container's writable layer stay. Never rejects: errors are logged.
 * @param commandsEnded resolves when the commands of `docker exec` in the container have ended
 */
export async function releaseRun(
  context: EngineContext,
  container: Container,
  commandsEnded: () => Promise<void>,
): Promise<void> {
  const { options, cgroups } = context
  await container.copies.end(options.clock)
  const id = container.id
  const bundle = bundleFolder(context, id)
  // The network takes longest, so its thread starts first. This thread then releases cgroups and mounts, while libuv's
  // threads delete files.
  const network = networkKind(container) === 'sandbox' ? releaseNetwork(context, container) : Promise.resolve()
  const removal = cgroups.remove(cgroupOf(context, container), options.clock)
  context.userNamespaces.release(id)
  const unmounted = options.snapshots.unmountRootfs(id)
  if (container.memoryFiles.length > 0 || pathExists(join(bundle, 'memory'))) detachMount(join(bundle, 'memory'))
  if (container.facts.hostConfig.IpcMode === 'shareable') detachMount(join(bundle, 'shm'))
  const forgotten = context.runtime(container.facts.hostConfig.Runtime).forget(id)
  const outcomes = await Promise.allSettled([
    network,
    removal,
    unmounted,
    unmountSources(options.volumes, container),
    // Delete the bundle only after `forget`, which runs the container's OCI hooks in that folder.
    Promise.allSettled([endsWithin(options.clock, COMMANDS_TIMEOUT_MS, commandsEnded()), forgotten]).then(() =>
      rm(bundle, { recursive: true, force: true }),
    ),
    forgotten,
  ])
  for (const outcome of outcomes) {
    if (outcome.status === 'rejected')
      options.logger.warn(
        { container: id, reason: messageOf(outcome.reason) },
        'cannot release a resource of an exited container',
      )
  }
}

async function releaseNetwork(context: EngineContext, container: Container): Promise<void> {
  const { options } = context
  try {
    if (options.plane.sandbox(container.id) !== undefined) publishNetworkEvents(context, container, 'disconnect')
    await options.plane.destroySandbox(container.id)
  } finally {
    await detach(options, container)
  }
}
