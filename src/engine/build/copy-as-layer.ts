/**
 * Makes the layer of a COPY of one large directory directly from its source.
 *
 * Otherwise one thread first copies each file into the image's tree, and then reads it again to pack the layer. Here it
 * only packs, while tar unpacks the layer on another core.
 */
import { closeSync, fstatSync, openSync } from 'node:fs'
import { posix } from 'node:path'
import type { Readable } from 'node:stream'
import { parseMode } from '../../shared/dockerfile/index.ts'
import { openDestination } from '../../runtime/copy-jobs/index.ts'
import { entriesTar } from '../../runtime/layers/index.ts'
import {
  attributeNames,
  isAcl,
  entriesBelow,
  OPEN_DIRECTORY,
  openDirectoryAt,
  openInRoot,
  openSealed,
  toBytes,
  withRoot,
  type TreeEntry,
} from '../../runtime/tree/index.ts'
import type { CopyInstructionOptions } from './copy.ts'
import type { Gathered } from './gather.ts'
import { ROOT } from './owner.ts'

/** For fewer entries, the gain would not be worth the start of tar. */
const MANY_ENTRIES = 200

/**
 * Returns the archive of a layer with the files that `copyInto` would write, or undefined if the sources must be
 * copied. As in every archive, times are whole seconds. The tree must stay open until the archive is closed.
 *
 * @param destination an absolute path without `..`
 * @throws invalid-argument `copy-failed`; resource-exhausted `no-space`
 */
export function copyAsLayer(
  tree: string,
  [first, ...others]: readonly Gathered[],
  destination: string,
  options: CopyInstructionOptions,
): Readable | undefined {
  if (first === undefined || others.length > 0 || first.source.names.length < MANY_ENTRIES) return undefined
  if (first.source.isWhole) return undefined
  const names = new Set(first.source.names)
  // An excluded directory with included content would need its attributes from the image.
  if (!first.source.names.every((name) => !name.includes('/') || names.has(posix.dirname(name)))) return undefined
  closeSync(openDestination(tree, destination, options))
  const prefix = toBytes(posix.join(destination, '/').slice(1))
  // In a layer, a directory would replace a link on the way to the destination.
  const fd = withRoot(tree, (root) => openDirectoryAt(root, prefix))
  if (fd === undefined) return undefined
  using opened = new DisposableStack()
  opened.adopt(fd, closeSync)
  // Only real copies inherit the destination's default ACL.
  if (attributeNames(fd).some(isAcl)) return undefined
  return entriesTar(openSync(tree, OPEN_DIRECTORY), async function* (root) {
    yield* directoriesTo(root, prefix)
    yield* copiesOf(first.source.directory, names, prefix, options)
  })
}

/** Yields the image's directories from the top down to a path that ends with a slash. */
function* directoriesTo(root: number, prefix: string): Generator<TreeEntry> {
  for (let end = prefix.indexOf('/'); end > 0; end = prefix.indexOf('/', end + 1)) {
    const path = prefix.slice(0, end)
    const fd = openInRoot(root, Buffer.from(path, 'latin1'), OPEN_DIRECTORY)
    try {
      yield { path, fd, stats: fstatSync(fd) }
    } finally {
      closeSync(fd)
    }
  }
}

/** Yields the named entries of the source, with the path, owner and mode of their copies. */
async function* copiesOf(
  directory: string,
  names: ReadonlySet<string>,
  prefix: string,
  { owner = ROOT, keepsOwners, chmod }: CopyInstructionOptions,
): AsyncGenerator<TreeEntry> {
  const mode = parseMode(chmod)
  const root = openSealed(directory, 'read')
  const isNamed = (path: string): boolean => names.has(path.slice(prefix.length))
  try {
    for await (const entry of entriesBelow(root, prefix, (_, path) => isNamed(path))) {
      if (!isNamed(entry.path)) continue
      const { stats } = entry
      if (!keepsOwners) Object.assign(stats, owner)
      if (mode !== undefined && !stats.isSymbolicLink()) stats.mode = (stats.mode & ~0o7777) | mode(stats.mode)
      yield entry
    }
  } finally {
    closeSync(root)
  }
}
