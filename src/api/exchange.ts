/** One request and its response, on a plain or an upgraded connection. Implements `RouteContext`. */
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { Duplex, pipeline, Readable, type Writable } from 'node:stream'
import type { StoredUser } from '../../proto/gen/objects.ts'
import { ERROR_CODE_HEADER } from '../shared/api-types/errors.ts'
import type { Clock, Timer } from '../shared/base/clock.ts'
import {
  deadlineExceeded,
  EssaimError,
  invalidArgument,
  resourceExhausted,
  unavailable,
} from '../shared/base/errors.ts'
import { countMoved, drained } from '../shared/base/streams.ts'
import { parseJsonBody } from './json-body.ts'
import { JSON_SEQUENCE, Query, type ApiVersion, type JsonStream, type Method, type RouteContext } from './route.ts'
import { replyOfError } from './status.ts'

/** Maximum size of a JSON body. No request of the Engine API needs more. */
const MAX_JSON_BODY_BYTES = 16 * 1024 * 1024

/** If a client reads slowly, `write` waits once this many bytes of progress lines are queued. */
const STREAM_HIGH_WATER_BYTES = 256 * 1024

/** A route receives a body in chunks of this size. Reading from the client pauses while two chunks are queued. */
const BODY_BYTES = 256 << 10
/** A smaller chunk is passed to the route after this time. */
const BODY_DELAY_MS = 5

/** A longer list is sent in parts. An item can have 1 MB, and a string of V8 at most 512 MB. */
const LIST_PART_ITEMS = 128

export interface ExchangeInput {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  /** The raw connection, for a route that takes it over. It starts after the request's headers. */
  readonly socket?: Socket
  readonly path: string
  readonly version: ApiVersion
  readonly params: Readonly<Record<string, string>>
  readonly query: URLSearchParams
  readonly clock: Clock
  readonly limits: { readonly bodyMs: number; readonly stallMs: number; readonly lingerMs: number }
}

export interface ResponseSummary {
  readonly status: number
  readonly contentType: string
  /** Empty for a stream. */
  readonly body: string
}

export class Exchange implements RouteContext {
  readonly method: Method
  readonly path: string
  params: Readonly<Record<string, string>>
  readonly query: Query
  readonly headers: IncomingMessage['headers']
  readonly version: ApiVersion
  readonly signal: AbortSignal
  user: StoredUser | undefined
  proof = ''
  maxJsonBytes = MAX_JSON_BODY_BYTES
  /** The JSON that `body` has returned. */
  received: unknown
  /**
   * Checks a response before it is sent. If it rejects, the client gets its error instead. A streamed response starts
   * without waiting for the check, and is cut off if the check rejects. So is a hijacked connection or a WebSocket.
   */
  review: ((response: ResponseSummary) => Promise<void>) | undefined
  readonly #input: ExchangeInput
  #text: Promise<string> | undefined
  /** The body, once `text` has read it. */
  #bytes: Buffer | undefined
  #bodyStream: Readable | undefined
  #responseKind: 'none' | 'whole' | 'json-stream' | 'stream' | 'hijacked' = 'none'

  constructor(input: ExchangeInput) {
    this.#input = input
    this.method = input.request.method as Method
    this.path = input.path
    this.params = input.params
    this.query = new Query(input.query)
    this.headers = input.request.headers
    this.version = input.version
    const controller = new AbortController()
    this.signal = controller.signal
    const gone = (): void => controller.abort(new Error('the client closed the connection'))
    input.response.once('close', gone)
    // After a reset, a read fails before the socket emits `close`.
    input.socket?.once('close', gone).once('error', gone)
    // Writing to a closed connection must only end this request.
    input.response.on('error', gone)
  }

  get bodyStream(): Readable {
    this.#bodyStream ??= this.#bytes
      ? Readable.from(this.#bytes, { objectMode: false })
      : this.#withStallLimit(detachedBody(this.#input.request, this.#input.clock))
    return this.#bodyStream
  }

  /** Ends the body if the client sends nothing for `stallMs`. The whole transfer has no timeout. */
  #withStallLimit(body: Readable): Readable {
    const { request, limits } = this.#input
    request.setTimeout(limits.stallMs, () => {
      if (request.readableEnded) return
      // Data is waiting to be read, so the delay is ours and not the client's. Start the timeout again.
      if (body.readableLength > 0) request.setTimeout(limits.stallMs)
      else body.destroy(deadlineExceeded('body-stalled', 'timed out waiting for more of the request body'))
    })
    body.once('end', () => request.setTimeout(0))
    return body
  }

  /** @throws resource-exhausted `body-too-large`; unavailable `body-cut` if the client disconnects early */
  async body(): Promise<unknown> {
    return (this.received = parseJsonBody(await this.text(), this.headers['content-type']))
  }

  /**
   * Reads the body. Can be called several times. When a route takes over the connection, its stream starts after the
   * body.
   *
   * @throws resource-exhausted `body-too-large`; unavailable `body-cut` if the client disconnects early
   */
  text(): Promise<string> {
    return (this.#text ??= this.#readInTime())
  }

  async #readInTime(): Promise<string> {
    const { clock, limits } = this.#input
    const { promise: late, reject } = Promise.withResolvers<never>()
    const timer = clock.after(limits.bodyMs, () =>
      reject(deadlineExceeded('body-too-slow', 'timed out waiting for the request body', { facts: { status: 408 } })),
    )
    try {
      return await Promise.race([this.#read(), late])
    } finally {
      timer.clear()
    }
  }

  async #read(): Promise<string> {
    const { request, socket } = this.#input
    const declared = socket === undefined ? Infinity : Number(request.headers['content-length'] ?? 0)
    if (declared === 0) return ''
    const chunks: Buffer[] = []
    let size = 0
    // The connection must stay open for the response.
    const source = (socket ?? request).iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>
    for await (const chunk of source) {
      size += chunk.length
      if (Math.min(size, declared) > this.maxJsonBytes) {
        throw resourceExhausted(
          'body-too-large',
          `http: request body too large: at most ${String(this.maxJsonBytes)} bytes`,
          { facts: { status: 413 } },
        )
      }
      chunks.push(chunk)
      if (size >= declared) break
    }
    const all = Buffer.concat(chunks)
    if (size > declared) socket?.unshift(all.subarray(declared))
    if (socket !== undefined && size < declared)
      throw unavailable('body-cut', 'the client closed the connection in the middle of the request body')
    this.#bytes = all.subarray(0, declared)
    return this.#bytes.toString('utf8').trim()
  }

  setHeader(name: string, value: string): void {
    this.#input.response.setHeader(name, value)
  }

  /** @throws Error if the response has already begun */
  json(status: number, value: unknown): void {
    // An authorisation plugin gets the whole body.
    if (Array.isArray(value) && value.length > LIST_PART_ITEMS && !this.review)
      pipeline(
        Readable.from(listParts(value), { objectMode: false }),
        this.stream(status, 'application/json'),
        () => undefined,
      )
    else this.#respond(jsonResponse(status, value))
  }

  /** @throws Error if the response has already begun */
  empty(status: number): void {
    this.#respond({ status, contentType: '', body: '' })
  }

  #respond(whole: ResponseSummary): void {
    this.#beginResponse('whole')
    const refuse = (error: unknown): void => {
      const { status, message } = replyOfError(error)
      this.#send(jsonResponse(status, { message }))
    }
    if (this.review) this.review(whole).then(() => this.#send(whole), refuse)
    else this.#send(whole)
  }

  #send({ status, contentType, body }: ResponseSummary): void {
    const { response } = this.#input
    if (body === '') response.writeHead(status, status === 200 ? { 'Content-Length': 0 } : {})
    else response.writeHead(status, { 'Content-Type': contentType, 'Content-Length': Buffer.byteLength(body) })
    response.end(body)
  }

  #reviewStream(status: number, contentType: string): void {
    const { socket, response } = this.#input
    // eslint-disable-next-line essaim/no-discarded-errors -- every failed review closes the connection
    this.review?.({ status, contentType, body: '' }).catch(() => (socket ?? response).destroy())
  }

  /** @throws Error if the response has already begun */
  stream(status: number, contentType: string, headers: Readonly<Record<string, string>> = {}): Writable {
    this.#beginResponse('stream')
    this.#reviewStream(status, contentType)
    const { response } = this.#input
    response.writeHead(status, { 'Content-Type': contentType, ...headers })
    // `docker run` waits for the headers of this response before it starts the container.
    response.flushHeaders()
    return response
  }

  /** @throws Error if the response has already begun */
  jsonStream(status = 200, contentType = 'application/json'): JsonStream {
    this.#beginResponse('json-stream')
    this.#reviewStream(status, 'application/json')
    const { response } = this.#input
    response.writeHead(status, { 'Content-Type': contentType })
    const [before, after] = contentType === JSON_SEQUENCE ? ['\x1e', '\n'] : ['', '\r\n']
    response.flushHeaders()
    return {
      async write(message) {
        if (response.destroyed || response.writableEnded) return
        response.write(`${before}${JSON.stringify(message)}${after}`)
        if (response.writableLength > STREAM_HIGH_WATER_BYTES) await drained(response)
      },
      end: () => void response.end(),
      get closed() {
        return response.destroyed || response.writableEnded
      },
    }
  }

  /** @throws Error if the response has already begun */
  hijack(contentType: string): Duplex {
    this.#beginResponse('hijacked')
    const { request, response, socket } = this.#input
    const protocol = request.headers.upgrade
    this.#reviewStream(socket === undefined || protocol === undefined ? 200 : 101, contentType)
    if (socket === undefined) return ignoringErrors(plainDuplex(request, response, contentType))
    response.detachSocket(socket)
    // A client that has started with HTTP/2 expects no HTTP/1 response.
    if (request.httpVersionMajor !== 2)
      socket.write(
        protocol === undefined
          ? `HTTP/1.1 200 OK\r\nContent-Type: ${contentType}\r\n\r\n`
          : `HTTP/1.1 101 UPGRADED\r\nContent-Type: ${contentType}\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`,
      )
    this.#closeOnceFinished(socket)
    return ignoringErrors(socket)
  }

  /** Closes a connection when all data has been sent and the client does not close its side in time. */
  #closeOnceFinished(socket: Socket): void {
    const { clock, limits } = this.#input
    socket.once('finish', () => {
      const timer = clock.after(limits.lingerMs, () => socket.destroy())
      socket.once('close', () => timer.clear())
    })
  }

  /** @throws invalid-argument `not-websocket` unless the request asks for an upgrade */
  async webSocket(): Promise<Duplex> {
    const { request, response, socket } = this.#input
    if (socket === undefined) throw invalidArgument('not-websocket', 'not websocket protocol')
    // Loaded on demand, because few clients use WebSockets.
    const { upgradeToWebSocket } = await import('./web-socket.ts')
    response.detachSocket(socket)
    try {
      const connection = upgradeToWebSocket(request, socket, { text: this.version < 28 })
      this.#beginResponse('hijacked')
      this.#reviewStream(101, '')
      return ignoringErrors(connection)
    } catch (error) {
      response.assignSocket(socket)
      throw error
    }
  }

  /** Reports an error to the client. If the response has begun, adds an error line or breaks the connection. */
  fail(thrown: unknown): void {
    const { request, response, socket } = this.#input
    const { status, message } = replyOfError(thrown)
    if (this.#responseKind === 'none') {
      // The code may come from another node.
      if (thrown instanceof EssaimError && status !== 404 && /^[a-z\d-]{1,64}$/.test(thrown.code))
        response.setHeader(ERROR_CODE_HEADER, thrown.code)
      if (status === 304) this.empty(304)
      else if (socket === undefined && !request.complete) this.#refuseEarly(status, { message })
      else this.json(status, { message })
    } else if (this.#responseKind === 'json-stream') {
      if (response.writableEnded) return
      response.end(`${JSON.stringify({ errorDetail: { ...exitCodeOf(thrown), message }, error: message })}\r\n`)
    } else if (this.#responseKind === 'stream') {
      // The status has already been sent. Only a broken connection can show that the response is incomplete.
      response.destroy()
    } else {
      ;(socket ?? response).destroy()
    }
  }

  /**
   * Responds with an error while the client is still sending. If the connection closed now, the client would see a
   * broken pipe instead of the error. So the rest of the body is read and discarded for a limited time. Then the
   * connection is closed, so that no part of the body is read as another request.
   */
  #refuseEarly(status: number, value: unknown): void {
    this.#beginResponse('whole')
    const { request, response, clock, limits } = this.#input
    const text = `${JSON.stringify(value)}\n`
    response.writeHead(status, {
      'Content-Type': 'application/json',
      'Content-Length': Buffer.byteLength(text),
      Connection: 'close',
    })
    response.write(text)
    const end = (): void => {
      timer.clear()
      response.end()
    }
    const timer = clock.after(limits.lingerMs, end)
    request.unpipe().once('end', end).once('close', end).resume()
  }

  #beginResponse(kind: 'whole' | 'json-stream' | 'stream' | 'hijacked'): void {
    if (this.#responseKind !== 'none') throw new Error(`a route responded twice: ${this.method} ${this.path}`)
    this.#responseKind = kind
  }
}

function jsonResponse(status: number, value: unknown): ResponseSummary {
  return { status, contentType: 'application/json', body: `${JSON.stringify(value)}\n` }
}

function* listParts(items: readonly unknown[]): Generator<string> {
  for (let at = 0; at < items.length; at += LIST_PART_ITEMS)
    yield (at === 0 ? '[' : ',') + JSON.stringify(items.slice(at, at + LIST_PART_ITEMS)).slice(1, -1)
  yield ']\n'
}

/** Returns the exit code of a failed build command. The client exits with the same code. */
function exitCodeOf(thrown: unknown): { readonly code?: number } {
  const code = thrown instanceof EssaimError ? thrown.facts['exitCode'] : undefined
  return typeof code === 'number' ? { code } : {}
}

/**
 * Returns the request's body as a separate stream. A route can destroy it without closing the connection, so that the
 * client still gets a response.
 */
function detachedBody(request: IncomingMessage, clock: Clock): Readable {
  const body = new Readable({ highWaterMark: 2 * BODY_BYTES, read: () => void request.resume() })
  // Clients send at most 32 KiB at a time. Passing on many chunks together saves most of the work.
  const chunks: Buffer[] = []
  let bytes = 0
  let timer: Timer | undefined
  const passOn = (): void => {
    const joined = Buffer.concat(chunks.splice(0))
    bytes = 0
    timer?.clear()
    countMoved(joined.length)
    if (joined.length > 0 && !body.destroyed && !body.push(joined)) request.pause()
  }
  request.on('data', (chunk: Buffer) => {
    bytes += chunk.length
    if (chunks.push(chunk) === 1) timer = clock.after(BODY_DELAY_MS, passOn)
    if (bytes >= BODY_BYTES) passOn()
  })
  request.once('end', () => {
    passOn()
    body.push(null)
  })
  request.once('close', () => {
    if (!request.readableEnded)
      body.destroy(unavailable('body-cut', 'the client closed the connection in the middle of the request body'))
  })
  // If the route stops reading, discard the rest of the body. Otherwise the next request on the connection would never
  // be read.
  body.on('error', () => undefined).once('close', () => request.resume())
  return body
}

/**
 * Returns the request's body and the response as one stream. The raw connection is not available if the body is
 * chunked.
 */
function plainDuplex(request: IncomingMessage, response: ServerResponse, contentType: string): Duplex {
  response.writeHead(200, { 'Content-Type': contentType })
  response.flushHeaders()
  // @ts-expect-error The types of Node.js 26 allow only web streams here, although its own streams work too.
  return Duplex.from({ readable: request.readableEnded ? Readable.from([]) : request, writable: response })
}

/**
 * Ignores errors of a stream, because a client can reset its connection at any time. Without a listener, such an error
 * would stop the process.
 */
function ignoringErrors(stream: Duplex): Duplex {
  return stream.on('error', () => undefined)
}
