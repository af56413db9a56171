/** Plans one COPY or ADD: finds its sources, and describes all that decides its result. */
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { resolvePath } from '../../shared/base/clean-path.ts'
import { parseMode, type CopyAction } from '../../shared/dockerfile/index.ts'
import { copyAsLayer } from './copy-as-layer.ts'
import { copyInto, isArchive, unpackInto, type CopyInstructionOptions } from './copy.ts'
import { digestOfSources } from './files.ts'
import { gatherSources, type Gathered, type GatherParts } from './gather.ts'
import { resolveOwner } from './owner.ts'

export interface CopyStep {
  /** Text in the image's history. */
  readonly comment: string
  /** See `BuildStep.inputs`. */
  readonly inputs: unknown
  /** Copies the files into the image's tree, or returns the archive of the new layer. */
  apply(tree: string): Promise<Readable | undefined>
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
    async apply(tree) {
      const owner = await resolveOwner(tree, chown, reporter)
      const options = { instruction: action.is, owner, keepsOwners, chmod, scratch: parts.scratch, signal }
      const archive = copyAsLayer(tree, gathered, target, options)
      if (archive === undefined) await copyEach(tree, gathered, target, options)
      return archive
    },
  }
}

/** Returns the absolute destination. It ends with a slash if it must be a folder. */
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
    const file = join(source.folder, source.names[0] ?? '')
    if (unpacks && !source.isFolder && (await isArchive(file))) await unpackInto(tree, file, target, options)
    else await copyInto(tree, source, target, options)
  }
}
