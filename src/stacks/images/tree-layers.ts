/** Packs stored trees as layers of an image: a whole tree, or only what it adds to an earlier one. */
import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { toBytes } from '../../runtime/tree/index.ts'
import { TAR_END, tarHeader, tarPadding } from '../../shared/tar/writer.ts'
import { joinChunks, type StackFiles, type TreeMember } from '../file-trees/index.ts'

export interface TreeChange {
  readonly path: string
  /** Undefined if the tree lacks the path. */
  readonly member: TreeMember | undefined
  /** What the base has at the path. */
  readonly old: TreeMember | undefined
}

/**
 * Yields the paths at which a tree differs from its base, each directory before its entries. Nothing is yielded below a
 * removed directory.
 *
 * @param base undefined for an empty tree
 * @throws data-loss `object-damaged`
 */
export async function* listChanges(
  files: StackFiles,
  tree: string,
  base: string | undefined,
  prefix = '',
): AsyncGenerator<TreeChange> {
  if (tree === base) return
  await setImmediate()
  const members = readMembers(files, tree)
  const before = base === undefined ? new Map<string, TreeMember>() : readMembers(files, base)
  for (const name of new Set([...members.keys(), ...before.keys()])) {
    const change = { path: prefix + name, member: members.get(name), old: before.get(name) }
    const { path, member, old } = change
    if (old !== undefined && isDeepStrictEqual(member, old)) continue
    yield change
    if (member?.Type === 'folder')
      yield* listChanges(files, member.Digest, old?.Type === 'folder' ? old.Digest : undefined, `${path}/`)
  }
}

function readMembers(files: StackFiles, directory: string): ReadonlyMap<string, TreeMember> {
  const members = files.readDirectory(directory)
  if (members === undefined) throw files.lost(directory)
  return new Map(members.map((member) => [member.Name, member]))
}

/** A layer could only hide such a path. The files would stay on the nodes, although their user has deleted them. */
export const isRemoval = ({ member, old }: TreeChange): boolean => old !== undefined && member?.Type !== old.Type

/**
 * Returns the archive of a layer with these changes, which must have no removals. All entries belong to root. The
 * stream fails with data-loss `object-damaged`.
 */
export function packChanges(files: StackFiles, changes: AsyncIterable<TreeChange>, modifiedMs: number): Readable {
  return Readable.from(joinChunks(packMembers(files, changes, Math.floor(modifiedMs / 1_000))), { objectMode: false })
}

async function* packMembers(files: StackFiles, changes: AsyncIterable<TreeChange>, mtimeSeconds: number) {
  for await (const { path, member } of changes) {
    const entry = { path: toBytes(path), size: 0, mtimeSeconds }
    if (member?.Type === 'link')
      yield tarHeader({ ...entry, type: 'symlink', mode: 0o777, linkPath: toBytes(member.Target) })
    else if (member?.Type === 'folder') yield tarHeader({ ...entry, type: 'directory', mode: member.Mode })
    else if (member?.Type === 'file') {
      const object = files.open(member.Digest)
      if (object === undefined) throw files.lost(member.Digest)
      yield tarHeader({ ...entry, type: 'file', mode: member.Mode, size: object.size })
      yield* object.content
      yield tarPadding(object.size)
    }
  }
  yield TAR_END
}
