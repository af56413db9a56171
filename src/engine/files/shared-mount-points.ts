/** Keeps an old runc from creating mount points in directories that another container can change meanwhile. */
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { OciRuntime } from '../../runtime/container/index.ts'
import { isWithin } from '../../runtime/file-jobs/index.ts'
import type { OciSpec } from '../../runtime/oci/runtime-spec.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import { resolveInRoot } from '../create/system-directories.ts'
import { directoriesOf } from './host-sources.ts'

/**
 * Refuses a mount inside a volume or host directory that a running container can write to. That container could
 * exchange a directory with a link, and the runtime would create the mount point on the host (CVE-2024-45310).
 *
 * @throws failed-precondition `runtime-too-old`
 */
export async function refuseSharedMountPoints(
  { containerIndex }: EngineContext,
  container: Container,
  runtime: OciRuntime,
  { root, mounts }: OciSpec,
): Promise<void> {
  if (container.mounts.length === 0 || !(await runtime.makesMountPointsByPath())) return
  const writable = containerIndex
    .all()
    .filter((other) => other !== container && ['running', 'restarting'].includes(other.progress.status))
    .flatMap((other) => directoriesOf(other).writable)
  const isShared = (source: string): boolean =>
    writable.some((directory) => isWithin(source, directory) || isWithin(directory, source))
  // It is not recorded which mount leads to which of these.
  const sharesThroughLink = container.progress.writableFolders?.some(isShared) === true
  for (const { source, destination } of container.mounts) {
    if (!source.startsWith('/') || !(sharesThroughLink || isShared(source))) continue
    const outer = resolveInRoot(root.path, destination)
    const inner = mounts.find((mount) => resolveInRoot(root.path, mount.destination).startsWith(`${outer}/`))
    if (inner === undefined) continue
    throw failedPrecondition(
      'runtime-too-old',
      `cannot mount ${inner.destination} inside ${destination}, which another container can write to: ` +
        'this runc would let that container create files on the host (CVE-2024-45310)',
      { hint: 'use crun, or runc 1.1.14 or later' },
    )
  }
}
