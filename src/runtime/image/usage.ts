/** Measures images as they are on the disk, where each layer is both a blob and a directory. */
import type { ImageSummary } from '../../shared/api-types/images.ts'
import type { ImageStore } from './image-store.ts'
import type { StoredImage } from './records.ts'

/** The size of each blob and each unpacked layer in bytes, by a key that is the same in all images. */
type Pieces = ReadonlyMap<string, number>

function listPieces({ layers }: ImageStore, images: Iterable<StoredImage>): Pieces {
  const pieces = new Map<string, number>()
  for (const { chainIds, forms } of images) {
    for (const chainId of chainIds) pieces.set(`directory ${chainId}`, layers.get(chainId)?.size ?? 0)
    for (const { digest, size } of forms.flatMap((form) => form.layers)) pieces.set(`blob ${digest}`, size)
  }
  return pieces
}

const sum = (pieces: Iterable<readonly [string, number]>): number =>
  [...pieces].reduce((total, [, bytes]) => total + bytes, 0)

/** Returns the bytes that these images take. Shared data counts once. */
export const measureImages = (store: ImageStore, images: Iterable<StoredImage> = store.records.images()): number =>
  sum(listPieces(store, images))

/** Replaces the sizes of the images by those on the disk. Hidden build steps do not make a layer shared. */
export function withDiskSizes(store: ImageStore, listed: readonly ImageSummary[]): readonly ImageSummary[] {
  const images = listed.map((summary) => ({ summary, pieces: [...listPieces(store, [store.need(summary.Id)])] }))
  const uses = Map.groupBy(
    images.flatMap(({ pieces }) => pieces),
    ([key]) => key,
  )
  return images.map(({ summary, pieces }) => ({
    ...summary,
    Size: sum(pieces),
    SharedSize: sum(pieces.filter(([key]) => uses.get(key)?.length !== 1)),
  }))
}
