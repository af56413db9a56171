/** Judges a deployer's restore, and the node from which the data would come. */
import { NodeRole, type Node, type Volume, type BackupRepository } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { judgeVolumeLimit } from './limits.ts'
import { judgeName } from './names.ts'
import { withinStack } from './stack-grants.ts'
import { mayDeploy, refusal, type Deployer } from './users.ts'

interface Restore {
  /** The name and the labels of the volume that gets the data. */
  readonly name: string
  readonly labels: Volume['labels']
  /** True if the user has chosen the name. */
  readonly isNew: boolean
  readonly replaced: Volume | undefined
}

/** @throws permission-denied `not-granted` unless the user may read and replace the volume's data */
export function judgeRestoredVolume({ user }: Deployer, volume: Pick<Volume, 'name' | 'labels'> | undefined): void {
  if (volume === undefined || !mayDeploy(user, ownerOf(volume.labels)))
    throw refusal(user, 'Volumes', `restore the volume ${volume?.name ?? ''} of another stack`)
}

/** @throws permission-denied `not-granted` */
export function judgeRestore(caller: Deployer, { name, labels, isNew, replaced }: Restore): void {
  judgeRestoredVolume(caller, { name, labels })
  // Another stack may have taken the name of a removed volume.
  if (replaced !== undefined) judgeRestoredVolume(caller, replaced)
  const deployer = withinStack(caller, ownerOf(labels))
  if (isNew) judgeName(deployer, ownerOf(labels), 'As', name)
  // The replaced data stays as a further volume.
  judgeVolumeLimit(deployer, 'Volumes', 1)
}

/** The service's image reads a dump. @throws permission-denied `not-granted` */
export function judgeDumpNode(caller: Deployer, labels: Volume['labels'], node: Node): void {
  const { user } = withinStack(caller, ownerOf(labels))
  if (user.spec?.workersOnly === true && node.role === NodeRole.MANAGER)
    throw refusal(user, 'Node', 'restore a dump on a manager', { advice: 'name a worker with --node' })
}

/** Returns the nodes to which the managers have assigned a volume. A volume that a node has only reported has none. */
export function listAssignedNodes({ claims, suppliedBy, acceptedBy, nodeId, origin }: Volume): readonly string[] {
  const isAssigned = suppliedBy === undefined ? claims.length > 0 : acceptedBy.length > 0
  return isAssigned ? [nodeId, ...(origin?.nodeIds ?? [])] : []
}

/** As `listAssignedNodes`, from what the managers have recorded with the volume's backups. */
export function listBackedUpNodes({ volume, backups }: BackupRepository): readonly string[] {
  return [...new Set([volume, ...backups].flatMap((each) => each?.origin?.nodeIds ?? []))]
}
