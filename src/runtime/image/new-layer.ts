/** Stores a layer that is made on this node: its files for containers, and its uncompressed archive as a blob. */
import { Readable } from 'node:stream'
import type { OciDescriptor } from '../../shared/api-types/images.ts'
import { layerTar } from '../layers/archive.ts'
import { computeChain } from '../layers/chain.ts'
import type { ChangedDirectory } from '../layers/contract.ts'
import type { PreparedLayer } from '../layers/layer-store.ts'
import type { ImageStore, Lease } from './image-store.ts'
import { MEDIA } from './manifest.ts'

/** A layer's archive, or its files. */
export type LayerSource = Readable | ChangedDirectory

export interface NewLayer {
  readonly diffId: string
  readonly blob: OciDescriptor
  readonly isEmpty: boolean
}

/**
 * Stores an archive or a directory as a layer. Each byte is read and hashed once.
 *
 * A directory is packed and unpacked, never moved into the layer. A process may still hold one of its files open, and
 * could then change every image that has the layer.
 *
 * @param parent chain id of the layer below; '' for none
 */
export async function storeLayer(
  { content, layers }: ImageStore,
  lease: Lease,
  parent: string,
  source: LayerSource,
  signal: AbortSignal | undefined,
): Promise<NewLayer> {
  const ingest = await content.ingest()
  let prepared: PreparedLayer | undefined
  try {
    const open = (): Readable => (source instanceof Readable ? source : layerTar(source.upperDir))
    prepared = await layers.prepare(open, { diffId: undefined, tap: (chunk) => ingest.write(chunk), signal })
    const { digest, size } = await ingest.finish(undefined, lease.blob)
    lease.chain(computeChain(parent, digest))
    await layers.add(prepared, parent, digest)
    return { diffId: digest, blob: { mediaType: MEDIA.ociLayer, digest, size }, isEmpty: prepared.isEmpty }
  } catch (error) {
    await ingest.abort()
    if (prepared !== undefined) layers.moveAway(prepared.directory)
    throw error
  }
}
