/**
 * Serves the Engine API over HTTP: finds the route of a request, negotiates the API version, and converts errors to
 * responses.
 *
 * `serve` can be called for several `node:http(s)` servers. The code that creates a server decides who can connect to
 * it.
 */
import { IncomingMessage, ServerResponse, type Server } from 'node:http'
import { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { ALLOW_STALE_HEADER } from '../shared/api-types/dashboard.ts'
import { systemClock, type Clock } from '../shared/base/clock.ts'
import {
  EssaimError,
  invalidArgument,
  notFound,
  systemErrorCode,
  unavailable,
  notImplemented,
} from '../shared/base/errors.ts'
import { isBug, type Faults } from '../shared/base/faults.ts'
import type { Logger } from '../shared/base/logger.ts'
import { authorize, type Authorization } from './authorization.ts'
import { ConnectionLimit } from './connections.ts'
import { allowStaleReads } from './control-client.ts'
import { Exchange } from './exchange.ts'
import { KNOWN_ROUTES } from './known-routes.ts'
import type { Query, ApiRoute, Method } from './route.ts'
import { createRouter, NEWEST_API_VERSION, splitTarget, splitVersion, type ApiRouter } from './router.ts'
import { replyOfError } from './status.ts'

/** Limits for clients. */
export interface ApiLimits {
  /** Time for sending a request's headers. It is checked at the server's `connectionsCheckingInterval`. */
  readonly headMs: number
  /** Time for sending a JSON body. */
  readonly bodyMs: number
  /** Time without any data while an archive is being received. */
  readonly stallMs: number
  /** Time for which a client can continue to send after an error response, so that it can read the response. */
  readonly lingerMs: number
  /** Maximum number of connections, for all servers together. */
  readonly connections: number
  /** Number of connections that are reserved for short requests (see `ApiRoute.long`). */
  readonly kept: number
}

export const API_LIMITS: ApiLimits = {
  headMs: 60_000,
  bodyMs: 60_000,
  stallMs: 600_000,
  lingerMs: 5_000,
  connections: 4_096,
  kept: 64,
}
/**
 * Responses to errors of Node's parser whose status is not 400. The parser's limit for the headers, including the URL,
 * is 16 KiB.
 */
const MALFORMED: Readonly<Record<string, readonly [status: string, message: string]>> = {
  HPE_HEADER_OVERFLOW: ['431 Request Header Fields Too Large', 'the request headers are larger than 16 KiB'],
  ERR_HTTP_REQUEST_TIMEOUT: ['408 Request Timeout', 'timed out waiting for the request'],
}

export interface ApiServerComponents {
  readonly routes: readonly ApiRoute[]
  readonly logger: Logger
  readonly faults: Faults
  readonly clock?: Clock
  readonly authorization?: Authorization
  readonly observe?: RequestObserver
}

export interface ApiRequest {
  readonly message: IncomingMessage
  readonly exchange: Exchange
  /** Undefined if no route has the request's method and path. */
  readonly route: ApiRoute | undefined
}

export interface RequestOutcome {
  readonly status: number
  /** The error that the route has thrown, if any. */
  readonly error: unknown
}

/** Called at the start of each request. The server then calls `admitted` before the route runs, and `ended` always. */
export type RequestObserver = (
  request: ApiRequest,
) => { admitted(): Promise<void>; ended(outcome: RequestOutcome): void } | undefined

export interface ApiServerOptions {
  /** The product's version, for the header `Server`. */
  readonly version: string
  /** For the header `Docker-Experimental`. */
  readonly experimental?: boolean
  readonly limits?: Partial<ApiLimits>
}

export interface ApiServer {
  /** Serves the API on a server. The caller creates the server, starts listening, and closes it. */
  serve(server: Server, share?: ServerShare): void
}

/** Options for a server that is not open to all clients, or that also serves other requests. */
export interface ServerShare {
  /** Returns false for requests that are not for the API. By default, all requests are. */
  takes?(request: IncomingMessage): boolean
  /**
   * Called before a request is processed, with its route, such as `GET /containers/{id}/json`; undefined if there
   * is none. It may be asynchronous.
   * @throws permission-denied for a client without permission
   */
  admit(request: IncomingMessage, route: string | undefined): unknown
  /** Identifies the user before anything else, and returns the route that serves it. Undefined means "not found". */
  enter?(request: ApiRequest): Promise<ApiRoute | undefined>
}

export function createApiServer(components: ApiServerComponents, options: ApiServerOptions): ApiServer {
  const { logger, faults, clock = systemClock(), authorization, observe } = components
  const limits = { ...API_LIMITS, ...options.limits }
  const connections = new ConnectionLimit(limits.connections, clock, logger)
  const serving = { ...options, limits, connections, clock, logger, faults, authorization, observe }
  const router = createRouter([...components.routes, ...unservedRoutes(components.routes)])
  const respond = (request: IncomingMessage, response: ServerResponse, share?: ServerShare, socket?: Socket): void => {
    handle(router, request, response, { ...serving, socket, share }).catch((error: unknown) => {
      logger.error({ error, url: request.url }, 'request failed with an unexpected error')
      response.destroy()
    })
  }
  return {
    serve(server, share) {
      connections.watch(server)
      server.headersTimeout = limits.headMs
      // As in Docker, idle connections are not closed, because a client could be sending a request at that moment. They
      // are only closed when the limit for connections is reached.
      server.keepAliveTimeout = 0
      // The transfer of an archive and an attached stream have no timeout.
      server.requestTimeout = 0
      // Node's own listener comes first, and creates the parser.
      const connected = 'setSecureContext' in server ? 'secureConnection' : 'connection'
      server.on(connected, (socket: Duplex) => allowTakeover(socket, router))
      server.on('request', (request: IncomingMessage, response: ServerResponse) => {
        if (share?.takes?.(request) !== false) respond(request, response, share)
      })
      server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) => {
        // A client can close its connection at any time. The exchange handles this in `close`.
        socket.on('error', () => socket.destroy())
        // The client may close its sending side and still read output. Sockets of a TLS server do not allow this by
        // default.
        socket.allowHalfOpen = true
        if (!(socket instanceof Socket)) throw new TypeError("the HTTP server's socket is not a net.Socket")
        const response = new ServerResponse(request)
        try {
          response.assignSocket(socket)
        } catch (error) {
          if (systemErrorCode(error) !== 'ERR_HTTP_SOCKET_ASSIGNED') throw error
          // The client has not waited for the response to its previous request, which still owns the connection.
          socket.destroy()
          return
        }
        response.shouldKeepAlive = false
        if (request.headers.expect?.toLowerCase() === '100-continue') response.writeContinue()
        // This was a normal HTTP response. Close the connection, even if the client keeps its side open.
        response.on('finish', () => socket.destroySoon())
        if (head.length > 0) socket.unshift(head)
        respond(request, response, share, socket)
      })
      server.on('clientError', (error: Error, socket: Duplex) => {
        if (takeOverHttp2(server, socket, error)) return
        logger.debug({ error: error.message }, 'malformed HTTP request')
        refuseMalformed(error, socket)
      })
    },
  }
}

/** Responds to a malformed request, if the connection is still open, and closes the connection. */
function refuseMalformed(error: Error, socket: Duplex): void {
  if (!socket.writable || systemErrorCode(error) === 'ECONNRESET') {
    socket.destroy()
    return
  }
  const [status, message] = MALFORMED[systemErrorCode(error) ?? ''] ?? ['400 Bad Request', 'malformed HTTP request']
  const body = `${JSON.stringify({ message })}\n`
  socket.end(
    `HTTP/1.1 ${status}\r\nContent-Type: application/json\r\nContent-Length: ${String(body.length)}\r\nConnection: close\r\n\r\n${body}`,
    () => socket.destroy(),
  )
}

export function isLong({ long = false }: ApiRoute, query: Query): boolean {
  return typeof long === 'function' ? long(query) : long
}

interface Serving extends Pick<ApiServerOptions, 'version' | 'experimental'> {
  readonly limits: ApiLimits
  readonly connections: ConnectionLimit
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  readonly socket: Socket | undefined
  readonly share: ServerShare | undefined
  readonly authorization: Authorization | undefined
  readonly observe: RequestObserver | undefined
}

/**
 * Returns whether an error is a bug or failure of the daemon. Docker uses status 500 also for some refused requests
 * (`update out of sequence`), so the error's class decides.
 */
function isInternalFailure(error: unknown, status: number): boolean {
  return (
    status >= 500 && status !== 501 && status !== 503 && !(error instanceof EssaimError && error.class !== 'internal')
  )
}

async function handle(
  router: ApiRouter,
  request: IncomingMessage,
  response: ServerResponse,
  serving: Serving,
): Promise<void> {
  const { version, experimental = false, limits, connections, clock, socket, share, authorization, observe } = serving
  response.setHeader('Api-Version', `1.${String(NEWEST_API_VERSION)}`)
  response.setHeader('Docker-Experimental', String(experimental))
  response.setHeader('Ostype', 'linux')
  response.setHeader('Server', `Essaim/${version} (linux)`)
  const { path, query } = splitTarget(request.url ?? '/')
  const versioned = splitVersion(path)
  const found = router.find(request.method ?? 'GET', versioned.path)
  const exchange = new Exchange({
    request,
    response,
    ...(socket === undefined ? {} : { socket }),
    path: versioned.path,
    version: 'version' in versioned ? versioned.version : NEWEST_API_VERSION,
    params: found?.params ?? {},
    query,
    limits,
    clock,
  })
  if (request.method === 'GET' && request.headers[ALLOW_STALE_HEADER] === '1') allowStaleReads(exchange.signal)
  const incoming = { message: request, exchange, route: found?.route }
  const observer = observe?.(incoming)
  try {
    const route = share?.enter ? await share.enter(incoming) : found?.route
    if (share) await share.admit(request, found && `${found.route.method} ${found.route.path}`)
    if ('refusal' in versioned) throw invalidArgument('api-version', versioned.refusal)
    if (found === undefined || route === undefined) throw notFound('page-not-found', 'page not found')
    const since = found.route.since ?? 0
    if (exchange.version < since) {
      throw invalidArgument(
        'api-version',
        `${found.route.path} requires API version 1.${String(since)}, but the Docker API version is 1.${String(exchange.version)}`,
      )
    }
    if (connections.free < limits.kept && isLong(found.route, exchange.query)) {
      throw unavailable(
        'too-many-streams',
        'too many streaming connections: the remaining ones are reserved for short requests; try again later',
      )
    }
    if (socket !== undefined) await exchange.text()
    if (authorization?.names().length) await authorize(authorization, request, exchange, found.route.path)
    if (observer) await observer.admitted()
    await route.handle(exchange)
    observer?.ended({ status: response.statusCode, error: undefined })
  } catch (error) {
    const { status, message } = replyOfError(error)
    const { logger, faults } = serving
    const facts = { method: exchange.method, path: exchange.path, status, message }
    // If the client has closed the connection, errors that follow from this are not failures.
    if (exchange.signal.aborted || response.destroyed) logger.debug(facts, 'client disconnected')
    else if (isBug(error)) faults.note({ part: 'API' }, error)
    else if (isInternalFailure(error, status)) logger.error({ ...facts, error }, 'request failed')
    else logger.debug(facts, 'request refused')
    observer?.ended({ status, error })
    exchange.fail(error)
  }
}

/** Returns the routes of the Engine API that are not implemented. They respond with 501 and their name. */
export function unservedRoutes(served: readonly ApiRoute[]): readonly ApiRoute[] {
  const has = new Set(served.map((route) => `${route.method} ${route.path}`))
  return KNOWN_ROUTES.filter((route) => !has.has(route)).map((route) => {
    const [method, path] = route.split(' ') as [Method, string]
    return {
      method,
      path,
      role: 'admin',
      handle: () => Promise.reject(notImplemented('route-not-served', `${route} is not served by this engine yet`)),
    }
  })
}

/** Node's HTTP parser of a connection. It is not a public API. */
interface HttpParser {
  /** Called after the headers of each request. The result is that of llhttp's `on_headers_complete`. */
  onIncoming: (request: IncomingMessage & { upgrade: boolean }, keepAlive: boolean) => number
}

/** Tells llhttp to expect neither a body nor another request. */
const STOP_PARSING = 2

/**
 * Lets the requests on a connection take it over, if their route has `takesOver`. Node then emits `upgrade` with the
 * raw connection, which starts after the headers.
 *
 * By default, Node only provides the raw connection if the client sends both upgrade headers, and it parses the body
 * first. dockerd takes over the connection regardless of the headers, and some clients rely on this: they send standard
 * input right after the request. Node would read it as the next request. Its `shouldUpgradeCallback` cannot prevent
 * that, because it is only asked about requests with the headers.
 */
function allowTakeover(socket: Duplex & { readonly parser?: HttpParser | null }, router: ApiRouter): void {
  const { parser } = socket
  // The connection has already been closed.
  if (!parser) return
  const { onIncoming } = parser
  parser.onIncoming = (request, keepAlive) => {
    request.upgrade = isTakenOver(request, router)
    const result = onIncoming(request, keepAlive)
    // Node clears the flag if it refuses the request.
    return request.upgrade ? STOP_PARSING : result
  }
}

function isTakenOver({ method = '', url = '', headers }: IncomingMessage, router: ApiRouter): boolean {
  // No route has this method. Node closes the connection.
  if (method === 'CONNECT') return true
  if (router.find(method, splitVersion(splitTarget(url).path).path)?.route.takesOver !== true) return false
  // A chunked body needs Node's parser, so its connection is not taken over. The exception is a client that requests an
  // upgrade: it may send `Transfer-Encoding: chunked`, but never sends a chunk.
  return headers['transfer-encoding'] === undefined || headers.upgrade !== undefined
}

const PREFACE = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')

/** The error of the event `clientError`. */
interface ParseError extends Error {
  readonly code?: string
  /** The last chunk that the parser has received. */
  readonly rawPacket?: Buffer
  /** The part of that chunk that it has used. */
  readonly bytesParsed?: number
}

/** Connections that speak HTTP/2. The HTTP/1 server still reports errors for them, such as its header timeout. */
const takenOver = new WeakSet<Duplex>()

/**
 * Takes over a connection if the HTTP/1 parser has stopped at the preface of HTTP/2 (RFC 9113, section 3.3). Since API
 * 1.53, clients may speak gRPC directly on the socket. Such a connection is handled as `POST /grpc` with an upgrade, so
 * the same limits and permissions apply.
 *
 * HTTP/2 could also be detected from the first bytes of every connection, but that would slow down all other clients.
 *
 * @returns true if the connection speaks HTTP/2, so that the error must be ignored
 */
function takeOverHttp2(server: Server, socket: Duplex, { code, rawPacket, bytesParsed }: ParseError): boolean {
  if (takenOver.has(socket)) return true
  if (code !== 'HPE_PAUSED_H2_UPGRADE' || rawPacket === undefined) return false
  // The preface must be the first data on the connection. If more bytes were read, it follows an HTTP/1 request and is
  // an error.
  const head = Buffer.concat([PREFACE, rawPacket.subarray(bytesParsed)])
  if (!(socket instanceof Socket) || socket.bytesRead !== head.length) return false
  takenOver.add(socket)
  // Node's HTTP parser reads directly from the socket until a `data` listener is added. Add one to detach the parser.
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
