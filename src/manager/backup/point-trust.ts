/**
 * Decides whether to trust the node that holds a restore point. The node describes the point itself, and may have
 * invented it. Pure.
 */
import { NodeRole, type BackupRepository, type Node, type Volume } from '../../../proto/gen/objects.ts'
import { listAssignedNodes, listBackedUpNodes, refusal, type Deployer } from '../../shared/access/index.ts'
import type { ReadView } from '../store/index.ts'
import { nameOfNode } from '../volumes/mounts.ts'
import { meetsPlacement } from '../volumes/origin.ts'
import { toSupplier } from '../volumes/provenance.ts'

interface RestoreSource {
  /** The volume as it was captured. */
  readonly original: Volume
  /** Only for a point: the node that has it. */
  readonly node?: Node
  readonly replaced: Volume | undefined
}

const listRepositories = (view: ReadView, name: string): readonly BackupRepository[] =>
  [...view.list('backupRepository')].filter(({ volume, backups }) => volume?.name === name && backups.length > 0)

function isTrustedFor(view: ReadView, node: Node, name: string): boolean {
  const assigned = [
    ...view.byName('volume', name).flatMap(listAssignedNodes),
    ...listRepositories(view, name).flatMap(listBackedUpNodes),
  ]
  return node.role === NodeRole.MANAGER || assigned.includes(node.id)
}

/** Returns `Volume.suppliedBy` for a volume that a restore creates. */
export function findPointSupplier(view: ReadView, { node, original }: RestoreSource): Volume['suppliedBy'] {
  return node === undefined || isTrustedFor(view, node, original.name) ? undefined : toSupplier(node)
}

/**
 * Only an admin may prefer such a point to a backup, or give it to services that exclude its node.
 * @throws permission-denied `not-granted`
 */
export function authorizePointNode(
  view: ReadView,
  { user }: Deployer,
  { node, original, replaced }: RestoreSource,
): void {
  if (node === undefined || isTrustedFor(view, node, original.name)) return
  if (listRepositories(view, original.name).length === 0 && meetsPlacement(replaced?.origin, node)) return
  const source = `node ${nameOfNode(node).hostname}, because the managers have no record that it was there`
  throw refusal(user, 'Points', `restore the volume ${original.name} from ${source}`)
}
