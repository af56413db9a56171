/** Lets a task's database server write to a volume that the cluster has put at its directory. */
import { mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import { resolveUser, type PlannedMount } from '../../runtime/spec/index.ts'
import { readAccounts, withRoot } from '../../runtime/tree/index.ts'
import { ETCD_DIRECTORY, listMissingVolumes } from '../../shared/service-spec/database-volumes.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import { describeCommand } from '../lifecycle/database-servers.ts'
import { statImageDirectory } from './image-directories.ts'
import type { MountSourceContext } from './volumes.ts'

/**
 * A new volume gets the owner of the image's directory. If the image has none, the volume would belong to root, whereas
 * the server would have created the directory as its own user.
 */
export async function giveDatabaseVolumes(
  { options: { images, clock } }: EngineContext,
  container: Container,
  mounts: readonly PlannedMount[],
  { rootfs, mapping }: Pick<MountSourceContext, 'rootfs' | 'mapping'>,
): Promise<void> {
  const { task, config } = container.facts
  const volumes = mounts.filter(({ kind, readOnly }) => kind === 'volume' && !readOnly)
  if (task === undefined || config.User === '' || !container.isPristine || volumes.length === 0) return
  const paths = [ETCD_DIRECTORY, ...listMissingVolumes(describeCommand(images, container), { all: [], writable: [] })]
  for (const { source: path, destination } of volumes) {
    if (!paths.includes(destination) || statImageDirectory(rootfs, destination) !== undefined) continue
    const { uid, gid } = resolveUser(config.User, [], withRoot(rootfs.merged, readAccounts))
    const owner = mapping.remapping?.owner({ uid, gid }) ?? { uid, gid }
    await runFileJob('giveEmptyDirectory', { path, owner }, { mayHang: mayHang(path), clock })
  }
}
