/**
 * Provides the body of a request as a stream of large chunks. A route can destroy that stream without closing the
 * connection, so that the client still gets a response.
 *
 * Docker's client sends archives in chunks of 32 KiB. Node's parser allocates and copies each part of them, which takes
 * longer than unpacking the archive. So `directBody` reads such uploads from the socket itself. Their connection is not
 * used again, so no byte that it reads can become a request.
 */
import type { IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import { Readable } from 'node:stream'
import { TLSSocket } from 'node:tls'
import koffi from 'koffi'
import type { Clock, Timer } from '../base/clock.ts'
import { deadlineExceeded, unavailable } from '../base/errors.ts'
import { countMoved } from '../base/streams.ts'
import { ChunkedDecoder } from './chunked-decoder.ts'
import { isJson } from './json-body.ts'

/** A route receives a body in chunks of this size. Reading from the client pauses while two chunks are queued. */
const BODY_BYTES = 256 << 10
/** A smaller chunk is passed to the route after this time. */
const BODY_DELAY_MS = 5
/** A new buffer is used when less than this is free. */
const MIN_READ_BYTES = 32 << 10
const F_DUPFD_CLOEXEC = 1030

const fcntl = koffi.load(null).func('int fcntl(int fd, int command, int argument)')

export interface UploadOptions {
  readonly clock: Clock
  readonly limits: { readonly stallMs: number; readonly lingerMs: number }
}

const bodyCut = (): Error =>
  unavailable('body-cut', 'the client closed the connection in the middle of the request body')
const bodyStalled = (): Error => deadlineExceeded('body-stalled', 'timed out waiting for more of the request body')

/** Returns a body that Node's parser reads. It fails if the client sends nothing for `stallMs`. */
export function parsedBody(request: IncomingMessage, { clock, limits }: UploadOptions): Readable {
  const body = new Readable({ highWaterMark: 2 * BODY_BYTES, read: () => void request.resume() })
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
    if (!request.readableEnded) body.destroy(bodyCut())
  })
  request.setTimeout(limits.stallMs, () => {
    if (request.readableEnded) return
    // Data is waiting to be read, so the delay is ours and not the client's. Start the time limit again.
    if (body.readableLength > 0) request.setTimeout(limits.stallMs)
    else body.destroy(bodyStalled())
  })
  body.once('end', () => request.setTimeout(0))
  // If the route stops reading, discard the rest of the body. Otherwise the next request on the connection would never
  // be read.
  return body.on('error', () => undefined).once('close', () => request.resume())
}

/** Node's object for an open connection. Node has no public way to change how an accepted socket is read. */
interface Handle {
  readonly fd: number
  readStop(): void
}

const handleOf = (socket: Socket): Handle | undefined => (socket as { _handle?: Handle })._handle

/** Returns whether `directBody` can read a request. Authorization plugins must see JSON, so that is left to Node. */
export function canReadDirectly({ socket, headers, httpVersion }: IncomingMessage): boolean {
  return (
    httpVersion === '1.1' &&
    headers['transfer-encoding'] === 'chunked' &&
    headers['content-length'] === undefined &&
    !isJson(headers['content-type']) &&
    !(socket instanceof TLSSocket) &&
    handleOf(socket) !== undefined
  )
}

/**
 * Returns a chunked body from a connection that Node's parser has given up. It fails like `parsedBody`, and with
 * invalid-argument `bad-chunk`. The connection is closed after the response.
 *
 * @param head the bytes that the parser has received after the headers
 * @returns undefined after closing the connection, if the process has no free descriptor
 */
export function directBody(
  socket: Socket,
  head: Buffer,
  response: ServerResponse,
  options: UploadOptions,
): Readable | undefined {
  const { clock, limits } = options
  const handle = handleOf(socket)
  const fd = handle === undefined ? -1 : (fcntl(handle.fd, F_DUPFD_CLOEXEC, 0) as number)
  if (fd < 0) {
    socket.destroy()
    return undefined
  }
  handle?.readStop()
  const upload = new DirectUpload(fd, head, options)
  upload.reader.once('close', () => socket.destroy())
  socket.once('close', () => upload.reader.destroy())
  socket.on('drain', () => response.emit('drain'))
  // A client that is still sending would see a broken pipe instead of the response if the connection closed at once.
  response.once('finish', () => {
    upload.body.destroy()
    socket.end()
    const timer = clock.after(limits.lingerMs, () => socket.destroy())
    socket.once('close', () => timer.clear())
  })
  return upload.body
}

/** Lets the kernel write into large buffers, and removes the framing there. */
class DirectUpload {
  readonly body = new Readable({ highWaterMark: 2 * BODY_BYTES, read: () => void this.reader.resume() })
  /** Keeps reading after the body, to notice when the client closes the connection. */
  readonly reader: Socket
  readonly #decoder = new ChunkedDecoder()
  readonly #clock: Clock
  #buffer: Buffer
  /** The data from `#start` to `#end` has not been passed on yet. */
  #start = 0
  #end = 0
  #timer: Timer | undefined

  constructor(fd: number, head: Buffer, { clock, limits }: UploadOptions) {
    this.#clock = clock
    this.#buffer = Buffer.allocUnsafe(head.length + BODY_BYTES)
    const onread = { buffer: () => this.#freeSpace(), callback: (length: number) => this.#receive(length) }
    this.body.on('error', () => undefined).once('close', () => this.reader.resume())
    this.#receive(head.copy(this.#buffer))
    this.reader = new Socket({ fd, writable: false, onread })
    this.reader.on('error', () => undefined).once('end', () => this.reader.destroy())
    this.reader.once('close', () => this.#fail(bodyCut()))
    this.reader.setTimeout(limits.stallMs).on('timeout', () => {
      // If data is waiting to be read, the delay is ours and not the client's.
      if (this.body.readableLength > 0) this.reader.setTimeout(limits.stallMs)
      else this.#fail(bodyStalled())
    })
  }

  #freeSpace(): Buffer {
    if (this.#buffer.length - this.#end < MIN_READ_BYTES) {
      this.#buffer = Buffer.allocUnsafe(BODY_BYTES)
      this.#start = this.#end = 0
    }
    return this.#buffer.subarray(this.#end)
  }

  /** Takes the bytes that were read into the free space. Returns false to pause reading. */
  #receive(length: number): boolean {
    if (this.body.destroyed || this.#decoder.isComplete) return true
    try {
      this.#end = this.#decoder.decode(this.#buffer, this.#end, this.#end + length)
    } catch (error) {
      this.#fail(error as Error)
      return true
    }
    return this.#maybePassOn()
  }

  #maybePassOn(): boolean {
    if (this.#decoder.isComplete) {
      this.#passOn()
      this.body.push(null)
    } else if (this.#buffer.length - this.#end < MIN_READ_BYTES) return this.#passOn()
    else this.#timer ??= this.#clock.after(BODY_DELAY_MS, () => void this.#passOn())
    return true
  }

  /** Returns false when enough is queued for the route. */
  #passOn(): boolean {
    this.#timer?.clear()
    this.#timer = undefined
    const data = this.#buffer.subarray(this.#start, this.#end)
    this.#start = this.#end
    countMoved(data.length)
    return data.length === 0 || this.body.destroyed || this.body.push(data)
  }

  #fail(error: Error): void {
    if (!this.#decoder.isComplete) this.body.destroy(error)
  }
}
