import type { Http2Stream } from 'node:http2'
import { Transform, type Readable } from 'node:stream'
import { countMoved } from '../../../shared/base/streams.ts'

/**
 * Returns the body of an HTTP/2 request or response. Node's own stream may end normally when it was cut off, and may
 * fail when it is complete but was closed before the reader began. Destroying the result leaves the stream open.
 *
 * @param size the announced length; NaN if there is none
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
  // Readers see errors through their own listeners. A discarded body has none.
  body.on('error', () => undefined)
  if (stream.destroyed) return body.destroy(cutOff())
  return stream.once('close', () => stream.readableEnded || body.destroy(cutOff())).pipe(body)
}
