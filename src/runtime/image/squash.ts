/**
 * Merges the top layers of an image into one (`docker build --squash`).
 *
 * overlayfs does the merging: a mount of only these layers shows the files that remain of them. It cannot show what
 * they delete, so that is found by comparing the whole image with its base.
 */
import { closeSync } from 'node:fs'
import { Readable } from 'node:stream'
import { directoryTar, toWhiteout } from '../layers/archive.ts'
import {
  entriesBelow,
  OPEN_DIRECTORY,
  openEntry,
  openDirectoryAt,
  openInRoot,
  openSealed,
  readEntries,
} from '../tree/index.ts'
import type { ImageStore } from './image-store.ts'
import { nowText, recordImage } from './make-image.ts'
import type { ImageDocument } from './manifest.ts'
import { storeLayer } from './new-layer.ts'
import type { StoredImage } from './records.ts'
import { openLayers } from './trees.ts'

/**
 * Creates an image with the layers of `baseId` and one more. The original image stays.
 *
 * @param baseId an image that `imageId` was built from; '' for none
 * @returns the new image's id, or `imageId` if it adds no layer
 */
export async function squashImage(
  store: ImageStore,
  imageId: string,
  baseId: string,
  signal: AbortSignal,
): Promise<string> {
  const image = store.need(imageId)
  const base = baseId === '' ? undefined : store.need(baseId)
  const kept = base?.chainIds ?? []
  if (image.chainIds.length === kept.length) return imageId
  using stack = new DisposableStack()
  const lease = stack.adopt(store.lease(), (held) => held.release())
  const below = base?.forms[0]?.layers ?? []
  for (const { digest } of below) lease.blob(digest)
  const mount = async (chainIds: readonly string[]): Promise<string> =>
    stack.adopt(await openLayers(store, chainIds, false), (tree) => tree.close()).directory
  const directories = {
    before: await mount(kept),
    added: await mount(image.chainIds.slice(kept.length)),
    after: await mount(image.chainIds),
  }
  const archive = Readable.from(difference(directories), { objectMode: false })
  const { diffId, blob } = await storeLayer(store, lease, kept.at(-1) ?? '', archive, signal)
  const document = squashedDocument(image, base, diffId, nowText(store))
  return await recordImage(store, lease, document, [...below, blob], { names: [], parent: '' })
}

/** As in Docker, the history keeps all steps, and its new last entry has the layer. */
function squashedDocument(
  { id, document }: StoredImage,
  base: StoredImage | undefined,
  diffId: string,
  created: string,
): ImageDocument {
  const inherited = base?.document.history?.length ?? 0
  const steps = (document.history ?? []).map((step, at) => (at < inherited ? step : { ...step, empty_layer: true }))
  return {
    ...document,
    created,
    history: [...steps, { created, comment: base ? `merge ${id} to ${base.id}` : `create new from ${id}` }],
    rootfs: { type: 'layers', diff_ids: [...(base?.document.rootfs.diff_ids ?? []), diffId] },
  }
}

/**
 * Yields the archive of the merged layer. Whiteouts come first. Creating one changes its directory's modification time,
 * and the directory's later entry restores that time.
 */
async function* difference(
  directories: Readonly<Record<'before' | 'added' | 'after', string>>,
): AsyncGenerator<Buffer> {
  using stack = new DisposableStack()
  const open = (directory: string): number => stack.adopt(openSealed(directory, 'read'), closeSync)
  const before = open(directories.before)
  const after = open(directories.after)
  yield* whiteouts(before, after, '')
  // Only the directories in `added` need a comparison: a layer that deletes an entry also contains its parent
  // directory.
  for await (const { path, stats } of entriesBelow(open(directories.added)))
    if (stats.isDirectory()) yield* whiteouts(before, after, `${path}/`)
  yield* directoryTar(directories.added) as AsyncIterable<Buffer>
}

/** @param prefix path of a directory of `after`, as a byte string that is empty or ends with a slash */
async function* whiteouts(before: number, after: number, prefix: string): AsyncGenerator<Buffer> {
  using stack = new DisposableStack()
  const old = openDirectoryAt(before, prefix)
  if (old === undefined) return
  stack.adopt(old, closeSync)
  const fresh = stack.adopt(openInRoot(after, Buffer.from(prefix, 'latin1'), OPEN_DIRECTORY), closeSync)
  for await (const name of readEntries(old)) if (!has(fresh, name) && has(old, name)) yield toWhiteout(prefix + name)
}

/** overlayfs may list a whiteout among the names of a directory, but it cannot be opened. */
function has(directory: number, name: string): boolean {
  const entry = openEntry(directory, name)
  if (entry !== undefined) closeSync(entry)
  return entry !== undefined
}
