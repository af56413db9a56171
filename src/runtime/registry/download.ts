/** Downloads one blob into the content store. Resumes after errors and verifies the digest at the end. */
import type { Readable } from 'node:stream'
import type { OciDescriptor } from '../../shared/api-types/images.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { EssaimError, dataLoss, unavailable } from '../../shared/base/errors.ts'
import type { ContentStore, Ingest } from '../image/content-store.ts'
import type { ProgressMeter } from '../image/progress.ts'
import { pullScope, type RegistryClient } from './client.ts'
import { headerText } from './headers.ts'
import { LEAST_BYTES } from './least-rate.ts'
import { networkError } from './registry-error.ts'
import { transferDelayS } from './retries.ts'

/** Opens a blob at a byte offset. Returns the actual start, which is 0 when the source cannot resume. */
export type BlobOpener = (start: number) => Promise<{ readonly body: Readable; readonly start: number }>

export interface DownloadOptions {
  readonly content: ContentStore
  readonly descriptor: OciDescriptor
  readonly open: BlobOpener
  readonly meter: ProgressMeter
  readonly clock: Clock
  /**
   * Number of failures in a row after which the download fails. An attempt that received `LEAST_BYTES` starts the count
   * again.
   */
  readonly attempts: number
  readonly signal: AbortSignal | undefined
  /** Called before a retry with the delay in seconds. */
  readonly onRetry: (seconds: number) => void
  /** Called before the first byte, so that the caller can read the blob while it arrives. */
  readonly onStart?: (ingest: Ingest) => void
  readonly onVerifying: () => void
}

/**
 * Downloads a blob and stores it under its digest.
 *
 * @throws data-loss `wrong-digest`; resource-exhausted `no-space`; the source's last error when all attempts have
 * failed
 */
export async function downloadBlob(options: DownloadOptions): Promise<void> {
  const ingest = await options.content.ingest()
  try {
    options.onStart?.(ingest)
    await receiveAll(ingest, options)
    options.onVerifying()
    await ingest.finish(options.descriptor.digest)
  } catch (error) {
    await ingest.abort()
    throw error
  }
}

async function receiveAll(ingest: Ingest, options: DownloadOptions): Promise<void> {
  let failures = 0
  while (ingest.size < options.descriptor.size || failures === 0) {
    const before = ingest.size
    try {
      await receive(ingest, options)
      return
    } catch (error) {
      options.signal?.throwIfAborted()
      failures = ingest.size >= before + LEAST_BYTES ? 1 : failures + 1
      const delayS = transferDelayS(error, failures)
      if (delayS === undefined || failures >= options.attempts) throw error
      options.onRetry(delayS)
      await sleep(options.clock, delayS * 1_000, options.signal)
    }
  }
}

/** Makes one attempt, which continues where the last one stopped. */
async function receive(ingest: Ingest, options: DownloadOptions): Promise<void> {
  const { size, digest } = options.descriptor
  const { body, start } = await options.open(ingest.size)
  // A source that cannot resume sends the blob from its start. Skip the bytes that are already here.
  let skip = ingest.size - start
  try {
    for await (const part of body as AsyncIterable<Buffer>) {
      options.signal?.throwIfAborted()
      const chunk = skip > 0 ? part.subarray(skip) : part
      skip = Math.max(0, skip - part.length)
      if (ingest.size + chunk.length > size)
        throw dataLoss(
          'wrong-digest',
          `filesystem layer verification failed for digest ${digest}: it is longer than ${size} bytes`,
        )
      await ingest.write(chunk)
      options.meter.advance(chunk.length)
    }
  } catch (error) {
    body.destroy()
    options.signal?.throwIfAborted()
    throw error instanceof EssaimError ? error : networkError('GET', digest, error)
  }
  if (ingest.size < size)
    throw unavailable('short-blob', 'unexpected EOF', { facts: { digest, size, received: ingest.size } })
}

/** Returns a function that opens a blob of a repository. */
export function registryBlob(
  client: RegistryClient,
  path: string,
  digest: string,
  signal: AbortSignal | undefined,
): BlobOpener {
  return async (start) => {
    const response = await client.request({
      method: 'GET',
      url: `/v2/${path}/blobs/${digest}`,
      scopes: [pullScope(path)],
      headers: start === 0 ? {} : { range: `bytes=${start}-` },
      signal,
    })
    if (response.statusCode !== 206) return { body: response.body, start: 0 }
    const begins = /^bytes (\d+)-/.exec(headerText(response.headers['content-range']))?.[1]
    return { body: response.body, start: begins === undefined ? start : Number(begins) }
  }
}
