/** A client's session for tests. It serves one call with a handler of the test. */
import { once } from 'node:events'
import { createServer, type Http2Server, type ServerHttp2Stream } from 'node:http2'
import { connect, type AddressInfo } from 'node:net'
import protobuf from 'protobufjs/minimal.js'
import { Packet, Packet_Type } from '../../proto/gen/buildkit_session.ts'
import { MessageReader, Session } from '../../src/engine/build/buildkit/session.ts'

export interface ServedStream {
  readonly headers: Readonly<Record<string, string | readonly string[] | undefined>>
  readonly messages: AsyncIterable<Buffer>
  send(message: Uint8Array): void
  end(status?: number, message?: string): void
}

export interface TestClient extends AsyncDisposable {
  readonly session: Session
}

export function createSessionServer(serve: (stream: ServedStream) => Promise<void>): Http2Server {
  const server = createServer()
  server.on('stream', (stream: ServerHttp2Stream, headers) => {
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
  return server
}

export async function clientSession(serve: (stream: ServedStream) => Promise<void>): Promise<TestClient> {
  const server = createSessionServer(serve).listen(0, '127.0.0.1')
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

export interface SentEntry {
  readonly path: string
  readonly mode?: number
  readonly linkName?: string
  readonly content?: string
}

export const packet = (fields: Partial<Packet>): Uint8Array => Packet.encode(Packet.fromPartial(fields)).finish()

function announced({ path, mode = 0o644, linkName = '', content = '' }: SentEntry): Uint8Array {
  // Fields as fsutil numbers them: path, mode, uid, size, modification in nanoseconds, name of a link.
  const stat = protobuf.Writer.create()
    .uint32(10)
    .string(path)
    .uint32(16)
    .uint32(mode)
    .uint32(24)
    .uint32(1000)
    .uint32(40)
    .int64(content.length)
    .uint32(48)
    .int64(1_600_000_000_000_000_000)
  return packet({
    type: Packet_Type.STAT,
    stat: Buffer.from((linkName === '' ? stat : stat.uint32(58).string(linkName)).finish()),
  })
}

/** Announces the entries, sends the requested files, and ends when the receiver has everything. */
export async function sendEntries(stream: ServedStream, entries: readonly SentEntry[]): Promise<void> {
  for (const entry of entries) stream.send(announced(entry))
  stream.send(packet({ type: Packet_Type.STAT }))
  for await (const message of stream.messages) {
    const { type, id } = Packet.decode(message)
    if (type === Packet_Type.FINISHED) {
      stream.send(packet({ type: Packet_Type.FINISHED }))
      stream.end()
      continue
    }
    for (const part of entries[id]?.content?.match(/.{1,4}/gs) ?? [])
      stream.send(packet({ type: Packet_Type.DATA, id, data: Buffer.from(part) }))
    stream.send(packet({ type: Packet_Type.DATA, id }))
  }
}
