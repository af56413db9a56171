/** Reads images from another node. Its content is verified like that of a registry. */
import { Readable } from 'node:stream'
import type { OciDescriptor } from '../../api-types/images.ts'
import type { Clock } from '../../base/clock.ts'
import { dataLoss, hasCode, messageOf, unavailable } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { readAtMost } from '../../base/streams.ts'
import { sha256Digest } from '../layers/chain.ts'
import type { FetchedManifest } from './client.ts'
import type { BlobOpener } from './download.ts'
import type { ImageSource } from './fetch-image.ts'
import type { BlobSource } from './peer-contract.ts'

/** Size limit for manifests and configs. Real ones are much smaller. */
const LONGEST_DOCUMENT = 4 << 20
/** A smaller layer arrives sooner than a connection to another node is made. */
const LEAST_PASSED_ON_BYTES = 256 << 10
/** A node that passes on less than 1 MB per second may have a worse link than the one that has the image. */
const PERIOD_MS = 10_000
const LEAST_BYTES_PER_PERIOD = 10e6
/** The source refers to its two receivers in turn, so the second attempt may avoid a lost node. */
const ATTEMPTS_PER_LAYER = 2
/** After so many failures in one fetch, the remaining layers come from the source itself. */
const MOST_FAILURES = 6

interface SourceContext {
  readonly clock: Clock
  readonly logger: Logger
  readonly signal: AbortSignal | undefined
}

/** Reads an image from a node. Its layers may come from other nodes, which are receiving them too. */
export class PeerSource implements ImageSource {
  readonly #peer: BlobSource
  readonly #context: SourceContext
  #failures = 0
  #hasUsedOthers = false

  constructor(peer: BlobSource, context: SourceContext) {
    this.#peer = peer
    this.#context = context
  }

  /** Runs `fetch`. Repeats it without other nodes if they may have caused its failure, for example with wrong bytes. */
  async use<T>(fetch: (source: ImageSource) => Promise<T>): Promise<T> {
    try {
      return await fetch(this)
    } catch (error) {
      if (!this.#hasUsedOthers || hasCode(error, 'no-space')) throw error
      this.#noteFailure(error)
      this.#failures = MOST_FAILURES
      return await fetch(this)
    }
  }

  manifest(digest: string): Promise<FetchedManifest> {
    return peerManifest(this.#peer, digest, this.#context.signal)
  }

  document({ digest }: OciDescriptor): Promise<Buffer> {
    return readDocument(this.#peer, digest, this.#context.signal)
  }

  blob(layer: OciDescriptor): BlobOpener {
    let attempts = layer.size < LEAST_PASSED_ON_BYTES ? 0 : ATTEMPTS_PER_LAYER
    return async (start) => {
      for (; attempts > 0 && this.#failures < MOST_FAILURES; attempts -= 1) {
        try {
          const opened = await this.#open(layer, start, true)
          // A transfer that breaks resumes at the source. Another referral could lead to a node that follows this one.
          attempts = 0
          return opened
        } catch (error) {
          // A source that is too busy to answer must not get more work. The download tries again after a pause.
          if (!hasCode(error, 'referral-failed')) throw error
          this.#noteFailure(error)
        }
      }
      return await this.#open(layer, start, false)
    }
  }

  async #open({ digest, size }: OciDescriptor, start: number, passesOn: boolean): ReturnType<BlobOpener> {
    const { clock, signal } = this.#context
    const { body, ...opened } = await this.#peer.open(digest, { start, signal, passesOn })
    this.#hasUsedOthers ||= opened.isPassedOn === true
    if (opened.size !== size) {
      body.on('error', () => undefined).destroy()
      throw wrongBlob(this.#peer, digest)
    }
    if (opened.isPassedOn !== true) return { body, start }
    const watched = Readable.from(unlessSlow(body, clock), { objectMode: false })
    return { body: watched.on('error', () => (this.#failures += 1)), start }
  }

  #noteFailure(error: unknown): void {
    this.#context.signal?.throwIfAborted()
    this.#failures += 1
    this.#context.logger.info({ peer: this.#peer.name, reason: messageOf(error) }, 'a layer has not been passed on')
  }
}

async function* unlessSlow(body: AsyncIterable<Buffer>, clock: Clock): AsyncGenerator<Buffer> {
  let [sinceMs, bytes] = [clock.monotonicMs(), 0]
  for await (const chunk of body) {
    yield chunk
    bytes += chunk.length
    if (clock.monotonicMs() - sinceMs < PERIOD_MS) continue
    if (bytes < LEAST_BYTES_PER_PERIOD) throw unavailable('transfer-too-slow', 'a node passes the layer on too slowly')
    ;[sinceMs, bytes] = [clock.monotonicMs(), 0]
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
  const { body } = await peer.open(digest, { start: 0, signal })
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
    const { body } = await peer.open(digest, { start: 0, verify: true, signal })
    body.destroy()
    return undefined
  } catch (error) {
    return hasCode(error, 'peer-damaged') ? error : undefined
  }
}
