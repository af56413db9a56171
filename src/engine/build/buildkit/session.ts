/**
 * A client's session: gRPC services that the client serves on a connection it opened itself. grpc-js can only call over
 * connections that it opens, so this file implements the calls. Source: gRPC over HTTP2 (PROTOCOL-HTTP2.md).
 */
import { once } from 'node:events'
import {
  connect,
  constants,
  type ClientHttp2Session,
  type ClientHttp2Stream,
  type IncomingHttpHeaders,
} from 'node:http2'
import type { Duplex } from 'node:stream'
import {
  resourceExhausted,
  internalError,
  notFound,
  notImplemented,
  unavailable,
  unlessMalformed,
} from '../../../shared/base/errors.ts'

/** Size limit of one message. Clients send files in parts of 32 KiB, and archives in parts of 3 MiB. */
const MAX_MESSAGE_BYTES = 16 << 20
const HEAD_BYTES = 5

/** Assembles the messages of a gRPC stream from its chunks. */
export class MessageReader {
  #chunks: Buffer[] = []
  #length = 0

  /** Adds a chunk. @returns the messages that are now complete. @throws resource-exhausted `message-too-large` */
  take(chunk: Buffer): readonly Buffer[] {
    const messages: Buffer[] = []
    this.#chunks.push(chunk)
    this.#length += chunk.length
    while (this.#length >= HEAD_BYTES) {
      const size = this.#peek(HEAD_BYTES).readUInt32BE(1)
      if (size > MAX_MESSAGE_BYTES)
        throw resourceExhausted(
          'message-too-large',
          `a message of ${size} bytes is too large: at most ${MAX_MESSAGE_BYTES}`,
        )
      if (this.#length < HEAD_BYTES + size) break
      const whole = this.#peek(HEAD_BYTES + size)
      messages.push(whole.subarray(HEAD_BYTES, HEAD_BYTES + size))
      this.#chunks[0] = whole.subarray(HEAD_BYTES + size)
      this.#length -= HEAD_BYTES + size
    }
    return messages
  }

  /** Joins chunks until the first one holds at least this many bytes, and returns it. */
  #peek(bytes: number): Buffer {
    const [first] = this.#chunks
    if (first !== undefined && first.length >= bytes) return first
    const joined = Buffer.concat(this.#chunks)
    this.#chunks = [joined]
    return joined
  }
}

/** Metadata of a call, by lower-case name. */
export type CallMetadata = Readonly<Record<string, readonly string[]>>

export interface SessionCall {
  /** Sends a message without waiting. Use it only for a few small messages. */
  send(message: Uint8Array): void
  /** Sends messages, and waits whenever the client's buffer is full. */
  sendAll(messages: AsyncIterable<Uint8Array>): Promise<void>
  /** Ends our side of the call. */
  end(): void
  /** The client's messages, until it ends the call. @throws the error of the client's status */
  readonly messages: AsyncIterable<Buffer>
  /** The same messages, grouped as they arrived. This is faster for thousands of them. Read only one of the two. */
  readonly batches: AsyncIterable<readonly Buffer[]>
}

/** Flow-control window: bytes that the client may send before we confirm them. */
const WINDOW_BYTES = 4 << 20

/** Error classes by gRPC status code. */
const STATUS_ERRORS: Readonly<Record<string, (code: string, message: string) => Error>> = {
  5: notFound,
  8: resourceExhausted,
  12: notImplemented,
  14: unavailable,
}

export class Session {
  /** Identifies the directory that the client builds, the same in each session. '' if the client does not send it. */
  readonly directoryKey: string
  readonly #connection: ClientHttp2Session
  readonly #closed = new AbortController()

  constructor(socket: Duplex, directoryKey: string) {
    this.directoryKey = directoryKey
    this.#connection = connect('http://session', {
      createConnection: () => socket,
      // The paths and excluded patterns of a context are sent as headers. Go's servers accept this size.
      maxSendHeaderBlockLength: 16 << 20,
      settings: { enablePush: false, initialWindowSize: WINDOW_BYTES },
    })
    this.#connection.once('connect', () => this.#connection.setLocalWindowSize(2 * WINDOW_BYTES))
    // The `close` event follows and handles this.
    this.#connection.on('error', () => undefined)
    this.#connection.once('close', () =>
      this.#closed.abort(unavailable('session-closed', 'the client closed its session')),
    )
  }

  /** Aborts when the client disconnects. */
  get signal(): AbortSignal {
    return this.#closed.signal
  }

  close(): void {
    this.#connection.destroy()
  }

  /**
   * Sends one message and returns the client's one response.
   * @throws not-found, not-implemented, … as the client responds
   */
  async ask(path: string, message: Uint8Array, signal: AbortSignal): Promise<Buffer> {
    const call = this.open(path, {}, signal)
    call.send(message)
    call.end()
    let response: Buffer | undefined
    for await (const each of call.messages) response ??= each
    if (response === undefined) throw internalError('no-answer', `the client did not respond to ${path}`)
    return response
  }

  open(path: string, metadata: CallMetadata, signal: AbortSignal): SessionCall {
    this.signal.throwIfAborted()
    signal.throwIfAborted()
    const stream = this.#connection.request({
      ...metadata,
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
    })
    const cancel = (): void => stream.close(constants.NGHTTP2_CANCEL)
    signal.addEventListener('abort', cancel, { once: true })
    stream.once('close', () => signal.removeEventListener('abort', cancel))
    // The reader of `messages` receives this error.
    stream.on('error', () => undefined)
    let status: IncomingHttpHeaders = {}
    const take = (headers: IncomingHttpHeaders): void => {
      if (headers['grpc-status'] !== undefined) status = headers
    }
    stream.on('response', take).on('trailers', take)
    const batches = read(stream, () => status, path, signal)
    return {
      send: (message) => void stream.write(framed(message)),
      sendAll: async (messages) => {
        for await (const message of messages) if (!stream.write(framed(message))) await drained(stream)
      },
      end: () => void stream.end(),
      messages: oneByOne(batches),
      batches,
    }
  }
}

function framed(message: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(5 + message.length)
  frame[0] = 0
  frame.writeUInt32BE(message.length, 1)
  frame.set(message, 5)
  return frame
}

async function drained(stream: ClientHttp2Stream): Promise<void> {
  const gone = new AbortController()
  const end = (): void => gone.abort(unavailable('session-closed', 'the client ended the transfer'))
  if (stream.destroyed) end()
  stream.once('close', end)
  try {
    await once(stream, 'drain', { signal: gone.signal })
  } finally {
    stream.off('close', end)
  }
}

async function* oneByOne(batches: AsyncIterable<readonly Buffer[]>): AsyncGenerator<Buffer> {
  for await (const batch of batches) yield* batch
}

async function* read(
  stream: ClientHttp2Stream,
  finalStatus: () => IncomingHttpHeaders,
  path: string,
  signal: AbortSignal,
): AsyncGenerator<readonly Buffer[]> {
  const reader = new MessageReader()
  try {
    for await (const chunk of stream as AsyncIterable<Buffer>) yield reader.take(chunk)
  } catch (cause) {
    signal.throwIfAborted()
    throw unavailable('session-closed', `the client's session ended during ${path}`, { cause })
  }
  signal.throwIfAborted()
  const status = finalStatus()
  const code = status['grpc-status']
  if (code === '0') return
  if (code === undefined) throw unavailable('session-closed', `the client's session ended during ${path}`)
  throw (STATUS_ERRORS[String(code)] ?? internalError)(
    'session-refused',
    decoded(String(status['grpc-message'] ?? `status ${String(code)}`)),
  )
}

/** Decodes a percent-encoded message. Returns it unchanged if the encoding is invalid. */
function decoded(message: string): string {
  return unlessMalformed(() => decodeURIComponent(message)) ?? message
}
