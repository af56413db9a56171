import { duplexPair, type Duplex } from 'node:stream'

/**
 * Returns a stream on which an HTTP/2 session can safely use `connection`. Each closes with the other.
 *
 * This avoids two crashes of Node.js 24. Given a socket, it takes over the handle, and crashes if a write is pending.
 * Given another stream, it shuts that down at the end of the input, and fails an assertion at the session's next write.
 * So the session sees neither a socket nor the end of its input.
 *
 * @param onTraffic is called for each chunk, in both directions
 */
export function toHttp2Transport(connection: Duplex, onTraffic?: (bytes: number) => void): Duplex {
  const [outer, inner] = duplexPair()
  // The session reports the closed stream to each request.
  connection.on('error', () => undefined)
  connection.once('end', () => inner.destroy())
  connection.once('close', () => inner.destroy())
  inner.once('close', () => connection.destroy())
  connection.pipe(outer, { end: false })
  outer.pipe(connection)
  for (const side of [connection, outer]) side.on('data', (chunk: Buffer) => onTraffic?.(chunk.length))
  return inner
}
