/** Converts a WebSocket connection (RFC 6455) to a stream of its messages' content. */
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { PassThrough, type Duplex } from 'node:stream'
import { createWebSocketStream, WebSocketServer, type WebSocket } from 'ws'
import { internalError, invalidArgument } from '../shared/base/errors.ts'

/** Maximum size of a message, which is enough for pasted text. A larger message closes the connection. */
const MAX_MESSAGE_BYTES = 1024 * 1024

const server = new WebSocketServer({
  noServer: true,
  clientTracking: false,
  perMessageDeflate: false,
  maxPayload: MAX_MESSAGE_BYTES,
})

/**
 * Upgrades a connection to a WebSocket.
 *
 * @param socket the connection after the request's headers
 * @param options.text sends text messages instead of binary ones
 * @throws invalid-argument `not-websocket`. In this case, nothing has been written
 */
export function upgradeToWebSocket(
  request: IncomingMessage,
  socket: Socket,
  { text }: { readonly text: boolean },
): Duplex {
  const outcome: { webSocket?: WebSocket; refusal?: Error } = {}
  // The handshake is synchronous: all events are emitted before `handleUpgrade` returns.
  const refused = (error: Error): void => {
    outcome.refusal = error
  }
  server.on('wsClientError', refused)
  try {
    server.handleUpgrade(request, socket, Buffer.alloc(0), (webSocket) => {
      outcome.webSocket = webSocket
    })
  } finally {
    server.off('wsClientError', refused)
  }
  if (outcome.refusal) throw invalidArgument('not-websocket', `not websocket protocol: ${outcome.refusal.message}`)
  if (!outcome.webSocket)
    throw internalError('websocket', 'the client closed the connection in the middle of its handshake')
  if (!text) return createWebSocketStream(outcome.webSocket)
  // Strings become text messages. The decoder joins characters that are split between two chunks.
  return new PassThrough({ encoding: 'utf8' }).compose(
    createWebSocketStream(outcome.webSocket, { decodeStrings: false }),
  )
}
