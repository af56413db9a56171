/** A client's session for tests. It serves one call with a handler of the test. */
import { once } from 'node:events'
import { createServer, type ServerHttp2Stream } from 'node:http2'
import { connect, type AddressInfo } from 'node:net'
import { MessageReader, Session } from '../../../../src/engine/build/buildkit/session.ts'

export interface ServedStream {
  readonly headers: Readonly<Record<string, string | readonly string[] | undefined>>
  readonly messages: AsyncIterable<Buffer>
  send(message: Uint8Array): void
  end(status?: number, message?: string): void
}

export interface TestClient extends AsyncDisposable {
  readonly session: Session
}

export async function clientSession(serve: (stream: ServedStream) => Promise<void>): Promise<TestClient> {
  const server = createServer()
  server.on('stream', (stream, headers) => {
    // The engine may cancel the call at any time.
    stream.on('error', () => undefined)
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' }, { waitForTrailers: true })
    let trailers = { 'grpc-status': '0', 'grpc-message': '' }
    stream.on('wantTrailers', () => stream.sendTrailers(trailers))
    const served: ServedStream = {
      headers,
      messages: messagesOf(stream),
      send: (message) => {
        const head = Buffer.alloc(5)
        head.writeUInt32BE(message.length, 1)
        stream.write(Buffer.concat([head, message]))
      },
      end: (status = 0, message = '') => {
        trailers = { 'grpc-status': String(status), 'grpc-message': encodeURIComponent(message) }
        stream.end()
      },
    }
    serve(served).catch((error: unknown) => served.end(2, String(error)))
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const session = new Session(connect((server.address() as AddressInfo).port, '127.0.0.1'), '')
  return {
    session,
    async [Symbol.asyncDispose]() {
      session.close()
      server.close()
      await once(server, 'close')
    },
  }
}

async function* messagesOf(stream: ServerHttp2Stream): AsyncGenerator<Buffer> {
  const reader = new MessageReader()
  for await (const chunk of stream as AsyncIterable<Buffer>) yield* reader.take(chunk)
}
