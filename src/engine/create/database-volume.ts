/**
 * Gives a task's database an anonymous volume if its files would go into the container, as with the images of etcd and
 * SQL Server. The cluster can adopt a volume, but not a part of a container.
 */
import { ETCD_DIRECTORY, listMissingVolumes, needsEtcdDirectory } from '../../shared/service-spec/database-volumes.ts'
import type { ResolvedImage } from '../../runtime/image/contract.ts'
import { toContainerCommand } from '../lifecycle/database-servers.ts'
import type { CompleteRequest } from './create-request.ts'
import { mountRequests } from './mount-requests.ts'

/** Returns the request with such volumes, or unchanged. */
export function withDatabaseVolumes(complete: CompleteRequest, image: ResolvedImage): CompleteRequest {
  const { config, hostConfig } = complete
  // The next task has another hostname.
  const launch = { ...toContainerCommand(config, image.config), hostname: '$HOSTNAME' }
  const mounts = mountRequests(config, hostConfig, [])
  const all = mounts.map(({ destination }) => destination)
  const writable = mounts.filter(({ rw }) => rw).map(({ destination }) => destination)
  const added = listMissingVolumes(launch, { all, writable }).map((path) => [path, {}] as const)
  const changes = {
    ...(added.length > 0 && { Volumes: { ...config.Volumes, ...Object.fromEntries(added) } }),
    ...(needsEtcdDirectory(launch, writable) && { Env: [...config.Env, `ETCD_DATA_DIR=${ETCD_DIRECTORY}`] }),
  }
  return { ...complete, config: { ...config, ...changes } }
}
