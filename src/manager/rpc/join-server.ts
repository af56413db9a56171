/**
 * Serves the clients of the control port that are not nodes of the cluster. They may call only the methods for joining.
 *
 * grpc-js reads, decompresses and decodes messages before a handler can refuse the call. So strangers never reach it.
 * This server speaks the part of gRPC that joining needs: one uncompressed message in each direction.
 * Source: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md.
 */
import { performServerHandshake, type ServerHttp2Stream, type ServerOptions } from 'node:http2'
import { Duplex } from 'node:stream'
import type { TLSSocket } from 'node:tls'
import { status } from '@grpc/grpc-js'
import type { Clock } from '../../shared/base/clock.ts'
import {
  failedPrecondition,
  invalidArgument,
  messageOf,
  notImplemented,
  resourceExhausted,
  unlessMalformed,
  type EssaimError,
} from '../../shared/base/errors.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import { refusal, ruleOf } from '../../shared/peer/authorisation.ts'
import { MAX_RATED_ADDRESSES } from '../../shared/peer/limits.ts'
import type { MountedService, ServiceDefinitionOf, UnaryHandler } from './contract.ts'
import { callerGone, hostOf, logFailure, serveUnary, type ServingComponents } from './handler-adapter.ts'
import {
  ANONYMOUS_BURST,
  ANONYMOUS_CALLS_PER_SECOND,
  LAST_RESPONSE_MS,
  MAX_ANONYMOUS_BYTES,
  MAX_ANONYMOUS_CALLS,
  MAX_ANONYMOUS_STREAMS,
} from './limits.ts'
import { toGrpcStatus } from './status.ts'

const SESSION_OPTIONS: ServerOptions = {
  settings: { maxConcurrentStreams: MAX_ANONYMOUS_STREAMS },
  // A node sends about ten headers.
  maxHeaderListPairs: 32,
}
const RESPONSE_HEADERS = { ':status': 200, 'content-type': 'application/grpc+proto' }
/** A message follows one byte that says whether it is compressed, and four with its length. */
const PREFIX_BYTES = 5

/** The first call of a dockerd that wants to join. Its user sees the text. */
const DOCKERD_PATH = '/docker.swarmkit.v1.CA/GetRootCACertificate'
const DOCKERD_ADVICE =
  'this is a cluster of Essaim, which dockerd cannot join, because their nodes use other protocols. ' +
  'Install Essaim on this machine and join with "essaim swarm join"; "essaim migrate" brings your stacks over'

export interface JoinServerComponents extends ServingComponents {
  readonly clock: Clock
  readonly services: readonly MountedService[]
  logRefusal(address: string | undefined, reason: string): void
}

interface JoinMethod {
  readonly method: ServiceDefinitionOf[string]
  readonly handler: UnaryHandler<unknown, unknown>
}

interface Stranger {
  /** `address:port`. */
  readonly address: string
  /** The response to every call, if the client has shown a certificate that is not accepted. */
  readonly refused: EssaimError | undefined
}

export class JoinServer {
  readonly #components: JoinServerComponents
  /** By path. */
  readonly #methods = new Map<string, JoinMethod>()
  readonly #rate: RateLimit

  constructor(components: JoinServerComponents) {
    this.#components = components
    this.#rate = new RateLimit(components, {
      perSecond: ANONYMOUS_CALLS_PER_SECOND,
      burst: ANONYMOUS_BURST,
      maxKeys: MAX_RATED_ADDRESSES,
    })
    for (const { definition, handlers } of components.services) {
      for (const [name, method] of Object.entries(definition)) {
        if (ruleOf(method.path)?.callers.includes('anonymous') !== true) continue
        this.#methods.set(method.path, { method, handler: handlers[name] as JoinMethod['handler'] })
      }
    }
  }

  /** Serves a connection until the client closes it, or has used up its calls or bytes. */
  serve(socket: TLSSocket, stranger: Stranger): void {
    const limited = limitInput(socket, () => {
      this.#components.logRefusal(socket.remoteAddress, 'too much data without authentication')
      session.close()
      // A refused node may have sent a large request. It must still learn why it is refused.
      const end = this.#components.clock.after(LAST_RESPONSE_MS, () => socket.destroy())
      socket.once('close', () => end.clear())
    })
    const session = performServerHandshake(limited, SESSION_OPTIONS)
    let calls = 0
    session.on('error', () => socket.destroy())
    session.once('close', () => socket.destroySoon())
    session.on('stream', (stream, headers) => {
      // After an error, the stream closes, and that ends the call.
      stream.on('error', () => undefined)
      calls += 1
      // A client of gRPC opens a new connection for its next call.
      if (calls === MAX_ANONYMOUS_CALLS) session.close()
      this.#respond(stream, headers[':path'] ?? '', stranger).catch((error: unknown) => {
        this.#components.logRefusal(socket.remoteAddress, `cannot send a response: ${messageOf(error)}`)
        socket.destroy()
      })
    })
  }

  async #respond(stream: ServerHttp2Stream, path: string, stranger: Stranger): Promise<void> {
    const { address } = stranger
    try {
      const { method, handler } = this.#admit(path, stranger)
      const ended = new AbortController()
      stream.once('close', () => ended.abort(callerGone()))
      const request = parseRequest(method, await readBody(stream))
      const context = { caller: { kind: 'anonymous', address }, signal: ended.signal } as const
      const reply = await serveUnary({ method, handler, request, context }, this.#components)
      sendReply(stream, method.responseSerialize(reply as never))
    } catch (error) {
      logFailure({ method: ruleOf(path) ? path : 'unknown', peer: address }, error, this.#components)
      sendError(stream, error)
    }
  }

  /** Decides on a call, and counts it, before its request is read. */
  #admit(path: string, { address, refused }: Stranger): JoinMethod {
    if (path === DOCKERD_PATH) throw failedPrecondition('dockerd-cannot-join', DOCKERD_ADVICE)
    if (refused) throw refused
    const found = this.#methods.get(path)
    if (found === undefined) {
      const notAllowed = ruleOf(path) && refusal(path, { kind: 'anonymous' })
      throw notAllowed ?? notImplemented('method-unknown', 'the manager does not have this method')
    }
    if (this.#rate.take(hostOf(address))) return found
    throw resourceExhausted(
      'too-many-requests',
      'too many requests without a certificate from this address: try again in some seconds',
      { retryable: true },
    )
  }
}

/**
 * Returns a stream like `socket`, which delivers only its first `MAX_ANONYMOUS_BYTES`. So HTTP/2 has little to parse,
 * whatever frames the client sends. Writes need no backpressure, because so few bytes cannot ask for many responses.
 */
function limitInput(socket: TLSSocket, onExcess: () => void): Duplex {
  const limited = new Duplex({
    read: () => undefined,
    write(chunk: Buffer, _encoding, done) {
      if (socket.writable) socket.write(chunk)
      done()
    },
  })
  let leftBytes = MAX_ANONYMOUS_BYTES
  const onData = (chunk: Buffer): void => {
    limited.push(chunk.subarray(0, leftBytes))
    leftBytes -= chunk.length
    if (leftBytes >= 0) return
    socket.off('data', onData).pause()
    onExcess()
  }
  socket.on('data', onData).once('close', () => limited.destroy())
  return limited
}

/** @throws canceled `caller-gone` */
function readBody(stream: ServerHttp2Stream): Promise<Buffer> {
  const chunks: Buffer[] = []
  return new Promise((resolve, reject) => {
    stream.on('data', (chunk: Buffer) => chunks.push(chunk))
    stream.once('end', () => resolve(Buffer.concat(chunks)))
    stream.once('aborted', () => reject(callerGone())).once('close', () => reject(callerGone()))
  })
}

/** @throws invalid-argument `request-refused` */
function parseRequest(method: JoinMethod['method'], body: Buffer): unknown {
  const isOnePlainMessage =
    body.length >= PREFIX_BYTES && body[0] === 0 && body.readUInt32BE(1) === body.length - PREFIX_BYTES
  const request = isOnePlainMessage
    ? unlessMalformed(() => method.requestDeserialize(body.subarray(PREFIX_BYTES)))
    : undefined
  if (request !== undefined) return request
  throw invalidArgument('request-refused', 'a call without a certificate must have one valid, uncompressed message')
}

function sendReply(stream: ServerHttp2Stream, message: Buffer): void {
  if (stream.closed || stream.destroyed) return
  const prefix = Buffer.alloc(PREFIX_BYTES)
  prefix.writeUInt32BE(message.length, 1)
  stream.respond(RESPONSE_HEADERS, { waitForTrailers: true })
  stream.once('wantTrailers', () => stream.sendTrailers({ 'grpc-status': status.OK }))
  stream.end(Buffer.concat([prefix, message]))
}

function sendError(stream: ServerHttp2Stream, error: unknown): void {
  if (stream.closed || stream.destroyed) return
  const { code, details, metadata } = toGrpcStatus(error)
  const trailers = { 'grpc-status': code, 'grpc-message': encodeURI(details.toWellFormed()) }
  stream.respond({ ...RESPONSE_HEADERS, ...trailers, ...metadata.toHttp2Headers() }, { endStream: true })
}
