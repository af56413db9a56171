/** Reads images from another node. Its content is verified like that of a registry. */
import type { OciDescriptor } from '../../api-types/images.ts'
import { dataLoss, hasCode } from '../../base/errors.ts'
import { readAtMost } from '../../base/streams.ts'
import { sha256Digest } from '../layers/chain.ts'
import type { FetchedManifest } from './client.ts'
import type { ImageSource } from './fetch-image.ts'
import type { BlobSource } from './peer-contract.ts'

/** Size limit for manifests and configs. Real ones are much smaller. */
const LONGEST_DOCUMENT = 4 << 20

export function peerSource(peer: BlobSource, signal: AbortSignal | undefined): ImageSource {
  return {
    manifest: async (digest) => await peerManifest(peer, digest, signal),
    document: async (descriptor: OciDescriptor) => await readDocument(peer, descriptor.digest, signal),
    blob: (descriptor: OciDescriptor) => async (start) => {
      const { digest } = descriptor
      const { body, size } = await peer.open(digest, { start, ...(signal === undefined ? {} : { signal }) })
      if (size === descriptor.size) return { body, start }
      body.destroy()
      throw wrongBlob(peer, digest)
    },
  }
}

/** Returns a manifest. Nodes do not send a media type; the one in the document applies. */
export async function peerManifest(
  peer: BlobSource,
  digest: string,
  signal: AbortSignal | undefined,
): Promise<FetchedManifest> {
  return { content: await readDocument(peer, digest, signal), digest, mediaType: '' }
}

async function readDocument(peer: BlobSource, digest: string, signal: AbortSignal | undefined): Promise<Buffer> {
  const { body } = await peer.open(digest, { start: 0, ...(signal === undefined ? {} : { signal }) })
  const tooLong = (): Error => dataLoss('document-too-long', `${peer.name} sent a document that is too long`)
  const content = await readAtMost(body, LONGEST_DOCUMENT, tooLong)
  if (sha256Digest(content) !== digest) throw wrongBlob(peer, digest)
  return content
}

function wrongBlob(peer: BlobSource, digest: string): Error {
  return dataLoss('wrong-digest', `${peer.name} sent content that does not match ${digest}`, {
    facts: { expected: digest },
  })
}

/**
 * Asks a node to check its copy of a blob after it has sent wrong content.
 *
 * @returns the node's error when its copy was damaged; undefined when the copy is intact or the node does not answer
 */
export async function damageAt(
  peer: BlobSource,
  failure: unknown,
  signal: AbortSignal | undefined,
): Promise<Error | undefined> {
  if (hasCode(failure, 'peer-damaged')) return failure
  if (!hasCode(failure, 'wrong-digest')) return undefined
  const digest = String(failure.facts['expected'] ?? '')
  try {
    const { body } = await peer.open(digest, { start: 0, verify: true, ...(signal === undefined ? {} : { signal }) })
    body.destroy()
    return undefined
  } catch (error) {
    return hasCode(error, 'peer-damaged') ? error : undefined
  }
}
