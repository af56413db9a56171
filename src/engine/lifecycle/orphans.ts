/** Removes resources that belong to no container: the remains of an interrupted creation, or of a removed record. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { listIfPresent } from '../../shared/base/read-state.ts'
import { detachMount } from '../../runtime/container/index.ts'
import { DEFAULT_CGROUP_PARENT } from '../components.ts'
import { bundleDirectory, retryLater, type EngineContext } from '../context.ts'
import { containerOfSnapshot } from '../files/image-mounts.ts'

/** Call this only during startup. Later, containers have resources before they have a record. */
export function listOrphans({
  options,
  records,
  runtimes,
  containerIndex,
  quarantine,
}: EngineContext): readonly string[] {
  const owners = new Set([
    ...records.list(),
    ...runtimes.flatMap((runtime) => runtime.known()),
    ...listIfPresent(join(options.execRoot, 'containers')),
    ...options.plane.sandboxes().map(({ containerId }) => containerId),
    ...options.snapshots.list().map(containerOfSnapshot),
  ])
  // A hidden file among the snapshots gives an empty id, which would name the directory of all containers.
  const kept = new Set(['', ...containerIndex.all().map(({ id }) => id), ...quarantine.keys()])
  return [...owners.difference(kept)]
}

/** Never rejects: a failure is retried. */
export async function removeOrphan(context: EngineContext, id: string): Promise<void> {
  const remove = (): Promise<void> => removeResources(context, id)
  await remove().catch((error: unknown) => retryLater(context, { action: 'remove', id, error }, remove))
}

/** Removes everything that has this container id. */
export async function removeResources(context: EngineContext, id: string): Promise<void> {
  const { plane, snapshots } = context.options
  // Processes go first, because they use everything else.
  await killProcesses(context, id)
  await plane.destroySandbox(id)
  context.userNamespaces.release(id)
  const bundle = bundleDirectory(context, id)
  for (const name of ['memory', 'shm']) detachMount(join(bundle, name))
  rmSync(bundle, { recursive: true, force: true })
  context.exits.discard(id)
  for (const snapshot of snapshots.list()) if (containerOfSnapshot(snapshot) === id) await snapshots.remove(snapshot)
  await context.records.remove(id)
}

async function killProcesses({ cgroups, runtimes, options }: EngineContext, id: string): Promise<void> {
  // A stray file must not name another cgroup, such as conmon's.
  if (/^[0-9a-f]{64}$/.test(id)) {
    const cgroup = join('/', options.cgroupParent ?? DEFAULT_CGROUP_PARENT, id)
    await cgroups.killAll(cgroup, options.clock)
    await cgroups.remove(cgroup, options.clock)
  }
  // Only the runtime knows the cgroup of a container with `--cgroup-parent`.
  for (const runtime of runtimes) await runtime.destroy(id)
}
