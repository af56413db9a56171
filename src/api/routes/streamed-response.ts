/** Sends a stream, such as an archive or another node's response, as the body of a response. */
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { countMoved } from '../../shared/base/streams.ts'
import type { RouteContext } from '../route.ts'

export interface StreamedResponse {
  /** Defaults to 200. */
  readonly status?: number
  readonly contentType: string
  readonly headers?: Readonly<Record<string, string>>
}

/**
 * Sends a stream. Resolves when all data is sent or the client has closed the connection. Always closes the source, and
 * so stops the processes and mounts behind it. If the source fails, breaks the connection, so that the client does not
 * accept an incomplete response.
 */
export async function sendStream(
  ctx: RouteContext,
  source: Readable,
  { status = 200, contentType, headers = {} }: StreamedResponse,
): Promise<void> {
  try {
    // `pipeline` does not notice a response that is already closed.
    ctx.signal.throwIfAborted()
    const sent = pipeline(source, ctx.stream(status, contentType, headers))
    if (contentType === 'application/x-tar') source.on('data', (chunk: Buffer) => countMoved(chunk.length))
    await sent
  } catch (error) {
    if (!ctx.signal.aborted) throw error
  } finally {
    source.destroy()
  }
}
