/**
 * Makes a worker prove that it has the image which it names as the result of a build.
 *
 * Nodes skip the download of content that they already have. Without this proof, a worker could name another stack's
 * image, or a layer of it, and would then receive it as a node of the service.
 */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { manifestKind, readManifest } from '../../runtime/image/manifest.ts'
import type { BlobSource } from '../../runtime/registry/index.ts'
import { peerManifest } from '../../runtime/registry/peer-source.ts'
import type { OciDescriptor } from '../../shared/api-types/images.ts'
import { dataLoss, invalidArgument } from '../../shared/base/errors.ts'
import type { ImageComponents } from './contract.ts'

/** Each takes about 150 bytes. Beyond this number, all are forgotten. */
const MAX_PROOFS = 10_000

type ProofComponents = Pick<ImageComponents, 'blobSources' | 'nodeId'> & {
  readonly control: Pick<ImageComponents['control'], 'issueImageTicket'>
}

export class PossessionProofs {
  readonly #components: ProofComponents
  /** As `node digest`. With them, the layers of a base image are read once, and not after each build. */
  readonly #proven = new Set<string>()

  constructor(components: ProofComponents) {
    this.#components = components
  }

  /**
   * Reads the image's manifest, config and layers from the node, and checks their digests. Stores nothing.
   *
   * @throws not-found `no-such-blob`; data-loss `wrong-digest`; invalid-argument `bad-manifest`; the errors of the
   * connection
   */
  async require(nodeId: string, digest: string, signal: AbortSignal): Promise<void> {
    const { control, blobSources } = this.#components
    const { ticket } = await control.issueImageTicket({ nodeId: this.#components.nodeId(), digest }, signal)
    const [node] = blobSources([nodeId], ticket)
    assert(node !== undefined)
    for (const blob of await listBlobs(node, digest, signal)) {
      const proof = `${nodeId} ${blob.digest}`
      if (this.#proven.has(proof)) continue
      await requireBlob(node, blob, signal)
      if (this.#proven.size >= MAX_PROOFS) this.#proven.clear()
      this.#proven.add(proof)
    }
  }
}

async function listBlobs(node: BlobSource, digest: string, signal: AbortSignal): Promise<readonly OciDescriptor[]> {
  const { content, mediaType } = await peerManifest(node, digest, signal)
  const document: unknown = JSON.parse(content.toString())
  if (manifestKind(document, mediaType) !== 'manifest')
    throw invalidArgument('bad-manifest', 'the result of a build must be one image, not an index')
  const { config, layers } = readManifest(document)
  return [config, ...layers]
}

/** Accepts no referral, because the node could refer to another node that has the blob. */
async function requireBlob(node: BlobSource, { digest, size }: OciDescriptor, signal: AbortSignal): Promise<void> {
  const { body } = await node.open(digest, { start: 0, signal })
  const sum = createHash('sha256')
  let receivedBytes = 0
  for await (const chunk of body as AsyncIterable<Buffer>) {
    sum.update(chunk)
    receivedBytes += chunk.length
    if (receivedBytes > size) break
  }
  if (`sha256:${sum.digest('hex')}` !== digest)
    throw dataLoss('wrong-digest', `${node.name} sent content that does not match ${digest}`)
}
