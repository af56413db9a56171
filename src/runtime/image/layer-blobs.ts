/**
 * Checks what a manifest says about the blobs of its layers.
 *
 * An image's id is the digest of its config alone. So anybody can write a manifest with the config of an existing image
 * and other blobs, and it is stored as a form of that image. These blobs could then be saved, pushed and sent to other
 * nodes, also as part of images that are built from it. So every claim about a blob is checked.
 */
import { createHash } from 'node:crypto'
import { dataLoss } from '../../shared/base/errors.ts'
import type { OciDescriptor } from '../../shared/api-types/images.ts'
import { detectCompression } from '../../shared/tar/magic.ts'
import { decompress } from '../layers/compression.ts'
import { wrongDiffId } from '../layers/unpack.ts'
import type { ImageStore } from './image-store.ts'
import { MEDIA } from './manifest.ts'

type Blob = Pick<OciDescriptor, 'digest' | 'size'>

/**
 * Checks that a stored blob holds a layer. Unpacking checks this, too, but a layer that exists is not unpacked again.
 *
 * @throws invalid-argument `wrong-diff-id`, `bad-archive`
 */
export async function checkLayerBlob(
  store: ImageStore,
  digest: string,
  diffId: string,
  signal: AbortSignal | undefined,
): Promise<void> {
  if (digest === diffId || isKnown(store, digest, diffId)) return
  const { stream } = await decompress(store.content.open(digest))
  const hash = createHash('sha256')
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    signal?.throwIfAborted()
    hash.update(chunk)
  }
  const found = `sha256:${hash.digest('hex')}`
  if (found !== diffId) throw wrongDiffId(diffId, found)
}

function isKnown({ records }: ImageStore, digest: string, diffId: string): boolean {
  return [...records.images()].some(({ forms, document }) =>
    forms.some(({ layers }) =>
      layers.some((layer, index) => layer.digest === digest && document.rootfs.diff_ids[index] === diffId),
    ),
  )
}

/**
 * Describes stored blobs by their content: without the media types, addresses and annotations of their manifest.
 *
 * @throws data-loss `wrong-size`
 */
export async function describeLayers(store: ImageStore, blobs: readonly Blob[]): Promise<readonly OciDescriptor[]> {
  const layers: OciDescriptor[] = []
  for (const { digest, size } of blobs) {
    checkSize(store.content.size(digest) ?? 0, { digest, size })
    layers.push({ mediaType: await readMediaType(store, digest), digest, size })
  }
  return layers
}

/** Checks a blob's size against its descriptor. @throws data-loss `wrong-size` */
export function checkSize(found: number, { digest, size }: Blob): void {
  if (found !== size) throw dataLoss('wrong-size', `${digest} has ${found} bytes, but its manifest says ${size}`)
}

/** Returns the media type of a layer. The blob's first bytes show its compression. */
async function readMediaType(store: ImageStore, digest: string): Promise<string> {
  for await (const chunk of store.content.open(digest) as AsyncIterable<Buffer>) {
    const compression = detectCompression(chunk)
    return compression === 'none' ? MEDIA.ociLayer : `${MEDIA.ociLayer}+${compression}`
  }
  return MEDIA.ociLayer
}
