/** Authorises a deployer's restore, and lists the nodes from which a volume's data may come. */
import { NodeRole, type Node, type Volume, type BackupRepository } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { actForStack } from './delegation.ts'
import { checkVolumeLimit } from './limits.ts'
import { authorizeName } from './names.ts'
import { refusal } from './refusals.ts'
import { mayDeploy, type Deployer } from './users.ts'

interface Restore {
  /** The name and the labels of the volume that gets the data. */
  readonly name: string
  readonly labels: Volume['labels']
  /** True if the user has chosen the name. */
  readonly isNew: boolean
  readonly replaced: Volume | undefined
}

/**
 * Checks that the user may read and replace the volume's data.
 * @throws permission-denied `not-granted`
 */
export function authorizeRestoredVolume({ user }: Deployer, volume: Pick<Volume, 'name' | 'labels'> | undefined): void {
  if (volume === undefined || !mayDeploy(user, ownerOf(volume.labels)))
    throw refusal(user, 'Volumes', `restore the volume ${volume?.name ?? ''} of another stack`)
}

/**
 * Authorises a restore into a new or existing volume.
 * @throws permission-denied `not-granted`
 */
export function authorizeRestore(caller: Deployer, { name, labels, isNew, replaced }: Restore): void {
  authorizeRestoredVolume(caller, { name, labels })
  // Another stack may have taken the name of a removed volume.
  if (replaced !== undefined) authorizeRestoredVolume(caller, replaced)
  const deployer = actForStack(caller, ownerOf(labels))
  if (isNew) authorizeName(deployer, ownerOf(labels), 'As', name)
  // Every restore adds a volume, because replaced data is kept as a separate volume.
  checkVolumeLimit(deployer, 'Volumes', 1)
}

/**
 * Authorises the node on which a dump is restored. The restore runs the service's image, so `workersOnly` applies.
 * @throws permission-denied `not-granted`
 */
export function authorizeDumpNode(caller: Deployer, labels: Volume['labels'], node: Node): void {
  const { user } = actForStack(caller, ownerOf(labels))
  if (user.spec?.workersOnly === true && node.role === NodeRole.MANAGER)
    throw refusal(user, 'Node', 'restore a dump on a manager', { advice: 'name a worker with --node' })
}

/**
 * Returns the nodes to which the managers have assigned a volume. The list is empty if the managers know the volume
 * only from a node's report.
 */
export function listAssignedNodes({ claims, suppliedBy, acceptedBy, nodeId, origin }: Volume): readonly string[] {
  const isAssigned = suppliedBy === undefined ? claims.length > 0 : acceptedBy.length > 0
  return isAssigned ? [nodeId, ...(origin?.nodeIds ?? [])] : []
}

/** Returns the nodes to which the managers had assigned a volume, according to the records of its backups. */
export function listBackedUpNodes({ volume, backups }: BackupRepository): readonly string[] {
  return [...new Set([volume, ...backups].flatMap((each) => each?.origin?.nodeIds ?? []))]
}
