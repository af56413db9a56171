/** Stores a layer that is made on this node: its files for containers, and its uncompressed archive as a blob. */
import { mkdirSync, renameSync } from 'node:fs'
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import type { OciDescriptor } from '../../api-types/images.ts'
import { layerTar } from '../layers/archive.ts'
import { computeChain } from '../layers/chain.ts'
import type { ChangedFolder } from '../layers/contract.ts'
import type { LayerStore, PreparedLayer } from '../layers/layer-store.ts'
import { WHITEOUT_PREFIX } from '../layers/whiteouts.ts'
import { attributeNames, type TreeEntry } from '../tree/index.ts'
import type { Ingest } from './content-store.ts'
import type { ImageStore, Lease } from './image-store.ts'
import { MEDIA } from './manifest.ts'

/** A layer's archive, or its files. */
export type LayerSource = Readable | ChangedFolder

export interface NewLayer {
  readonly diffId: string
  readonly blob: OciDescriptor
  readonly isEmpty: boolean
}

/**
 * Stores an archive or a folder as a layer. Each byte is read and hashed once.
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
    const unpacking = { diffId: undefined, tap: (chunk: Buffer) => ingest.write(chunk), signal }
    if (source instanceof Readable) prepared = await layers.prepare(() => source, unpacking)
    else if (source.isAbandoned) prepared = await adopt(layers, source.upperDir, ingest, signal)
    else prepared = await layers.prepare(() => layerTar(source.upperDir), unpacking)
    const { digest, size } = await ingest.finish(undefined, lease.blob)
    prepared ??= await layers.prepare(() => content.open(digest), { diffId: digest, signal })
    lease.chain(computeChain(parent, digest))
    await layers.add(prepared, parent, digest)
    return { diffId: digest, blob: { mediaType: MEDIA.ociLayer, digest, size }, isEmpty: prepared.isEmpty }
  } catch (error) {
    await ingest.abort()
    if (prepared !== undefined) layers.moveAway(prepared.folder)
    throw error
  }
}

/**
 * Packs a folder and keeps the folder itself as the layer's files, which saves unpacking them.
 *
 * @returns undefined if the archive must be unpacked after all, because other nodes would get different files from it
 */
async function adopt(
  layers: LayerStore,
  upperDir: string,
  ingest: Ingest,
  signal: AbortSignal | undefined,
): Promise<PreparedLayer | undefined> {
  const found = { size: 0, isEmpty: true, isExact: true }
  const prepared = await layers.prepareWith(async (diff) => {
    renameSync(upperDir, diff)
    // Until its container is removed, `docker ps --size` reads this folder.
    mkdirSync(upperDir, 0o755)
    const archive = layerTar(diff, (entry, member) => {
      found.size += member?.size ?? 0
      found.isEmpty = false
      found.isExact &&= member !== undefined && survivesPacking(entry)
    })
    for await (const chunk of archive as AsyncIterable<Buffer>) {
      signal?.throwIfAborted()
      await ingest.write(chunk)
    }
    return found
  })
  if (found.isExact) return prepared
  layers.moveAway(prepared.folder)
  return undefined
}

/** Returns false for an entry that an archive cannot represent: it has an access control list, or a whiteout's name. */
function survivesPacking({ path, fd }: TreeEntry): boolean {
  return (
    !posix.basename(path).startsWith(WHITEOUT_PREFIX) && !attributeNames(fd).some((name) => name.startsWith('system.'))
  )
}
