/** Releases the resources of a container's run: network, mounts, cgroups and the runtime's state. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { endsWithin } from '../../shared/base/clock.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { detachMount } from '../../runtime/container/index.ts'
import { detach } from '../network/attachments.ts'
import { publishNetworkEvents } from '../network/connections.ts'
import type { Container } from '../container.ts'
import { bundleDirectory, cgroupOf, retryLater, toRetryKey, type EngineContext } from '../context.ts'
import { networkKind } from '../network/networks.ts'
import { removePartsOf } from '../files/volume-parts.ts'
import { unmountSources } from '../files/volumes.ts'

/**
 * Timeout for the end of the commands of `docker exec`, which create files in the bundle while they start. conmon
 * reports their end immediately, but a blocked command must not delay the report of the container's end.
 */
const COMMANDS_TIMEOUT_MS = 5_000

/**
 * Releases a run that has ended, was interrupted or never began. It may already be released. The log and the
 * container's writable layer stay. Never rejects: a failure is retried.
 * @param commandsEnded resolves when the commands of `docker exec` in the container have ended
 */
export async function releaseRun(
  context: EngineContext,
  container: Container,
  commandsEnded: () => Promise<void>,
): Promise<void> {
  const { id } = container
  const release = (): Promise<void> => releaseResources(context, container, commandsEnded)
  try {
    await release()
    context.retries.delete(toRetryKey('clean up', id))
  } catch (error) {
    // The resources of a later run have the same names. Its own release covers them.
    retryLater(context, { action: 'clean up', id, error }, () =>
      container.queue.run(async () => {
        if (!container.running) await release()
      }),
    )
  }
}

/** Attempts every step. @throws the first error */
async function releaseResources(
  context: EngineContext,
  container: Container,
  commandsEnded: () => Promise<void>,
): Promise<void> {
  const { options, cgroups } = context
  const { id } = container
  await container.copies.end(options.clock)
  // The network takes longest, so its thread starts first. This thread meanwhile releases cgroups, mounts and files.
  const steps = [
    () => networkKind(container) === 'sandbox' && releaseNetwork(context, container),
    () => cgroups.remove(cgroupOf(context, container), options.clock),
    () => context.userNamespaces.release(id),
    () => removePartsOf(options.execRoot, id),
    () => options.snapshots.unmountRootfs(id),
    () => unmountSources(options.volumes, container),
    () => removeBundle(context, container, commandsEnded),
  ]
  const outcomes = await Promise.allSettled(steps.map(async (step) => step()))
  for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason
}

async function removeBundle(
  context: EngineContext,
  { id, facts }: Container,
  commandsEnded: () => Promise<void>,
): Promise<void> {
  const bundle = bundleDirectory(context, id)
  if (pathExists(join(bundle, 'memory'))) detachMount(join(bundle, 'memory'))
  if (facts.hostConfig.IpcMode === 'shareable') detachMount(join(bundle, 'shm'))
  // `forget` runs the container's OCI hooks in the bundle.
  await context.runtime(facts.hostConfig.Runtime).forget(id)
  await endsWithin(context.options.clock, COMMANDS_TIMEOUT_MS, commandsEnded())
  // The bundle has a few files in memory. libuv's threads would cost more than their deletion.
  rmSync(bundle, { recursive: true, force: true })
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
