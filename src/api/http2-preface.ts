/**
 * Recognises clients that speak gRPC directly on the API's socket, which API 1.53 has introduced (HTTP/2 with prior
 * knowledge, RFC 9113, section 3.3).
 *
 * Such a connection is handled as a request `POST /grpc` with an upgrade, so the same limits and permissions apply.
 */
import { IncomingMessage, type Server } from 'node:http'
import { Socket } from 'node:net'
import type { Duplex } from 'node:stream'

const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')

/** The error of the event `clientError`. */
interface ParseError extends Error {
  readonly code?: string
  /** The last chunk that the parser has received. */
  readonly rawPacket?: Buffer
  /** The part of that chunk that it has used. */
  readonly bytesParsed?: number
}

/** The HTTP/1 server still reports errors for these, such as its time limit for headers. */
const takenOver = new WeakSet<Duplex>()

/**
 * Takes over a connection if the HTTP/1 parser has stopped at the preface of HTTP/2. Waiting for this error costs other
 * clients nothing, unlike a look at the first bytes of every connection.
 *
 * @returns true if the connection speaks HTTP/2, so that the error must be ignored
 */
export function takeOverHttp2(server: Server, socket: Duplex, { code, rawPacket, bytesParsed }: ParseError): boolean {
  if (takenOver.has(socket)) return true
  if (code !== 'HPE_PAUSED_H2_UPGRADE' || rawPacket === undefined) return false
  // After a request of HTTP/1, a preface is an error like any other.
  const head = Buffer.concat([PREFACE, rawPacket.subarray(bytesParsed)])
  if (!(socket instanceof Socket) || socket.bytesRead !== head.length) return false
  takenOver.add(socket)
  // Node's parser reads from the kernel by itself until someone else listens for data.
  socket
    .on('data', () => undefined)
    .removeAllListeners('data')
    .pause()
  const request = Object.assign(new IncomingMessage(socket), {
    method: 'POST',
    url: '/grpc',
    httpVersionMajor: 2,
    headers: { upgrade: 'h2c' },
  })
  server.emit('upgrade', request, socket, head)
  return true
}
