/**
 * Makes the image of a file or directory that tasks mount.
 *
 * A large directory gets two layers: a whole tree of this or an earlier release, and the changes since that tree. So an
 * edit costs the nodes time and space only for the changed files.
 */
import type { LayerSteps } from '../../engine/build/index.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { BLOCK_BYTES, type StackFiles } from '../file-trees/index.ts'
import { isRemoval, listChanges, packChanges } from './tree-layers.ts'

export interface MountedTree {
  readonly files: StackFiles
  readonly tree: string
  /** Only its own trees can be a base. Nodes get the base's version of each changed file too. */
  readonly service: string
  /** The modification time of the packed files. */
  readonly nowMs: number
}

/** A smaller tree is packed within a moment, and is more likely to have keys whose old versions must not stay. */
const MIN_LAYERED_BYTES = 4 << 20
/** With more changes, the tree becomes a new base. */
const MAX_CHANGED_SHARE = 0.25

/** @returns the image's id @throws data-loss `object-damaged`; resource-exhausted `no-space` */
export async function packMountedTree(steps: LayerSteps, mounted: MountedTree): Promise<string> {
  const { files, tree, service, nowMs } = mounted
  const addLayer = async (parentId: string, inputs: unknown, base: string | undefined): Promise<string> =>
    (await steps.find(parentId, inputs)) ??
    (await steps.add(parentId, inputs, packChanges(files, listChanges(files, tree, base), nowMs)))

  const totals = await files.measure(tree)
  if (totals === undefined) throw files.lost(tree)
  const bytes = totals.bytes + totals.entries * BLOCK_BYTES
  if (bytes < MIN_LAYERED_BYTES) return await addLayer('', tree, undefined)
  for (const base of await files.listTrees()) {
    const baseId = await steps.find('', [service, base])
    if (baseId !== undefined && (await differsLittle(mounted, base, bytes * MAX_CHANGED_SHARE)))
      return await addLayer(baseId, tree, base)
  }
  // The base is a step without a name, so it is deleted with the last image that has it.
  return await addLayer(await addLayer('', [service, tree], undefined), tree, tree)
}

async function differsLittle({ files, tree }: MountedTree, base: string, maxBytes: number): Promise<boolean> {
  let bytes = 0
  try {
    for await (const change of listChanges(files, tree, base)) {
      bytes += BLOCK_BYTES + (change.member?.Type === 'file' ? change.member.Size : 0)
      if (isRemoval(change) || bytes > maxBytes) return false
    }
    return true
  } catch (error) {
    // The store may be deleting the base's objects.
    if (hasCode(error, 'object-damaged')) return false
    throw error
  }
}
