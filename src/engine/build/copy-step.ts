/** Plans one COPY or ADD: finds its sources, and describes all that decides its result. */
import { join, relative } from 'node:path'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { parseMode, type CopyAction } from '../../shared/dockerfile/index.ts'
import type { ImageTree } from '../../runtime/image/index.ts'
import type { LayerSource } from '../../runtime/image/new-layer.ts'
import type { DirectoryMapping } from '../../runtime/userns/index.ts'
import { copyAsLayer } from './copy-as-layer.ts'
import { copyInto, isArchive, unpackInto, type CopyInstructionOptions } from './copy.ts'
import { digestOfSources } from './files.ts'
import { gatherSources, type Gathered, type GatherParts } from './gather.ts'
import { resolveOwner } from './owner.ts'

/** Opens the current image's files for a change. Each call returns another tree, which stays until the step ends. */
export type OpenTree = (mapping?: DirectoryMapping) => Promise<ImageTree>

export interface CopyStep {
  /** Text in the image's history. */
  readonly comment: string
  /** See `BuildStep.inputs`. */
  readonly inputs: unknown
  /** Copies the files, and returns the new layer. */
  apply(openTree: OpenTree): Promise<LayerSource>
}

/** @throws invalid-argument `bad-mode`; the errors of `gatherSources` */
export async function planCopy(action: CopyAction, workingDir: string, parts: GatherParts): Promise<CopyStep> {
  const { expand, reporter, signal } = parts
  const chown = expand(action.owner)
  const chmod = expand(action.mode)
  // Refuses a wrong mode before any source is fetched.
  parseMode(chmod)
  const destination = expand(action.destination)
  const target = toTarget(workingDir, destination)
  const isFromImage = parts.isImage(action.from)
  const keepsOwners = isFromImage && chown === ''
  const gathered = await gatherSources(action, parts, {
    instruction: action.is,
    excluded: action.excluded.map(expand),
    parents: action.parents,
    owners: keepsOwners,
    isImage: isFromImage,
    signal,
  })
  const flags = [
    ...(chown === '' ? [] : [`--chown=${chown}`]),
    ...(chmod === '' ? [] : [`--chmod=${chmod}`]),
    ...(action.unpack === undefined ? [] : [`--unpack=${action.unpack}`]),
  ]
  const digest = digestOfSources(gathered.map(({ source }) => source))
  return {
    comment: [action.is, ...flags, digest, 'in', destination, ''].join(' '),
    inputs: [action.is, flags, keepsOwners, gathered.map(({ source, unpacks }) => [unpacks, source.isWhole])],
    async apply(openTree) {
      const plain = await openTree()
      const owner = await resolveOwner(plain.directory, chown, reporter)
      const options = { instruction: action.is, owner, keepsOwners, chmod, scratch: parts.scratch, signal }
      const archive = copyAsLayer(plain.directory, gathered, target, options)
      if (archive !== undefined) return archive
      // Older kernels cannot map a mounted overlay. So the helper gets mounts of its own, on mapped layers.
      const mapping = parts.sandboxMapping
      const tree = await openTree(mapping)
      const sources = await toSandboxSources(gathered, action.from, parts)
      await copyEach(tree.directory, sources, target, { ...options, mapping })
      return tree.changes()
    },
  }
}

async function toSandboxSources(
  gathered: readonly Gathered[],
  from: string,
  { treeOf }: GatherParts,
): Promise<readonly Gathered[]> {
  if (!gathered.some(({ isInTree }) => isInTree)) return gathered
  const plain = await treeOf(from)
  const mapped = await treeOf(from, 'sandbox')
  return gathered.map((each) => {
    if (!each.isInTree) return each
    return { ...each, source: { ...each.source, directory: join(mapped, relative(plain, each.source.directory)) } }
  })
}

/** Returns the absolute destination. It ends with a slash if it must be a directory. */
function toTarget(workingDir: string, destination: string): string {
  const path = resolvePath(workingDir, destination)
  return /(?:^|\/)\.?$/.test(destination) ? join(path, '/') : path
}

async function copyEach(
  tree: string,
  gathered: readonly Gathered[],
  target: string,
  options: CopyInstructionOptions,
): Promise<void> {
  for (const { source, unpacks } of gathered) {
    const file = join(source.directory, source.names[0] ?? '')
    if (unpacks && !source.isDirectory && (await isArchive(file))) await unpackInto(tree, file, target, options)
    else await copyInto(tree, source, target, options)
  }
}
