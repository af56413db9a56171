import type { Http2Stream } from 'node:http2'
import { Transform, type Readable } from 'node:stream'
import { countMoved } from '../../../shared/base/streams.ts'

/**
 * Returns the body of an HTTP/2 request or response, as a stream that fails if the body is truncated. Destroying the
 * result leaves the HTTP/2 stream open.
 *
 * The stream from Node.js is not reliable enough. It may end normally when it was cut off, and it may fail when it is
 * complete but was closed before reading began.
 *
 * @param size the Content-Length; NaN if the header is missing
 */
export function bodyOf(stream: Http2Stream, size: number): Readable {
  let bytes = 0
  const cutOff = (): Error => new Error('the transfer was cut off')
  const body = new Transform({
    transform(chunk: Buffer, _encoding, done) {
      bytes += chunk.length
      countMoved(chunk.length)
      done(null, chunk)
    },
    flush: (done) => done(bytes < size ? cutOff() : null),
  })
  // Prevent an unhandled error on a discarded body. Readers still get errors through their own listeners.
  body.on('error', () => undefined)
  if (stream.destroyed) return body.destroy(cutOff())
  return stream.once('close', () => stream.readableEnded || body.destroy(cutOff())).pipe(body)
}
