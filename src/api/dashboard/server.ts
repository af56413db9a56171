/** Decides which requests come from the dashboard's own page, and who has sent them. */
import { createServer, STATUS_CODES, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import type { OutgoingHttpHeaders } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex, Writable } from 'node:stream'
import { json } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import type { LoginReply, LoginRequest } from '../../shared/api-types/dashboard.ts'
import { replyOfError } from '../status.ts'
import { upgradeToWebSocket } from '../web-socket.ts'
import { invalidArgument, notFound, permissionDenied } from '../../shared/base/errors.ts'
import { ApiProxy } from './api-proxy.ts'
import { serveFile } from './files.ts'
import { readBearer } from '../../shared/base/bearer-tokens.ts'

/** The behaviour that differs between `essaim dashboard` and a manager. */
export interface DashboardBackend {
  /** The directory of the built page. */
  readonly directory: string
  /** With `https`, half of each token is a cookie that scripts cannot read. */
  readonly scheme: 'http' | 'https'
  /** Returns whether the header `Host` names the dashboard. Other names may be an attacker's (DNS rebinding). */
  isOwnHost(host: string): boolean
  /** Returns the options for a login with a passkey. */
  offerLogin?(): Promise<object>
  /** Uses up a code or a challenge, and returns the token of a new session. @throws unauthenticated */
  logIn(login: LoginRequest, request: IncomingMessage): Promise<string>
  logOut(token: string, request: IncomingMessage): Promise<void>
  /** Returns the headers that tell the API who calls. @throws unauthenticated, unless the API checks the token */
  identify(token: string, request: IncomingMessage): OutgoingHttpHeaders
  /** Opens a connection to the API. */
  connect(): Promise<Duplex>
}

/** The terminal and the editor add style sheets. Styles cannot send data away, because they cannot load anything. */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self' 'unsafe-inline'",
  "img-src 'self' data:",
  "font-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  // The browser then refuses to parse any string as HTML.
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
]

const HEADERS = new Map([
  ['Content-Security-Policy', POLICY.join('; ')],
  ['Cross-Origin-Opener-Policy', 'same-origin'],
  ['Cross-Origin-Resource-Policy', 'same-origin'],
  ['Origin-Agent-Cluster', '?1'],
  ['Referrer-Policy', 'same-origin'],
  ['X-Content-Type-Options', 'nosniff'],
  ['Cache-Control', 'no-store'],
])

/** The prefix keeps a sibling domain from setting this cookie. Source: RFC 6265bis, section 4.1.3.2. */
const COOKIE = '__Host-essaim'
/** Longer than any session. The server decides when that ends. */
const COOKIE_SECONDS = 400 * 86_400
/** Longer than the pauses of an open page, so that no call meets a connection that is being closed. */
const IDLE_CONNECTION_MS = 120_000
const MAX_LOGIN_BYTES = 8_192
const API_PATH = /^\/v1\.\d+\//
const EXEC_PATH = /^\/v1\.\d+\/exec\/[\w.-]+\/start$/

/** A token is checked only when a call begins. So a logout must also end the streams and shells that are open. */
class OpenCalls {
  readonly #tokens = new Map<Writable, string>()

  add<Call extends Writable>(call: Call, token: string): Call {
    this.#tokens.set(call, token)
    return call.once('close', () => this.#tokens.delete(call))
  }

  end(token: string): void {
    for (const [call, own] of this.#tokens) if (own === token) call.destroy()
  }
}

/** Returns a server that does not listen yet. */
export function createDashboardServer(backend: DashboardBackend): Server {
  const proxy = new ApiProxy(() => backend.connect())
  const calls = new OpenCalls()
  const respond = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { method, url = '', headers } = request
    const isCall = method !== 'GET' || API_PATH.test(url)
    response.setHeaders(HEADERS)
    checkSender(backend, request, isCall)
    if (!isCall) return serveFile(backend.directory, request, response)
    if (method === 'POST' && url === '/login') return logIn(backend, request, response)
    if (method === 'POST' && url === '/login/options' && backend.offerLogin)
      return void response.setHeader('Content-Type', 'application/json').end(JSON.stringify(await backend.offerLogin()))
    const token = joinToken(backend, request, readBearer(headers))
    if (API_PATH.test(url)) return proxy.forward(request, calls.add(response, token), backend.identify(token, request))
    if (method !== 'POST' || url !== '/logout') throw notFound('page-not-found', 'page not found')
    await backend.logOut(token, request)
    calls.end(token)
    response.writeHead(204).end()
  }
  return createServer({ noDelay: true, keepAliveTimeout: IDLE_CONNECTION_MS }, (request, response) => {
    respond(request, response).catch((error: unknown) => refuse(response, error))
  })
    .on('upgrade', (request: IncomingMessage, socket: Socket) => {
      socket.on('error', () => socket.destroy())
      openShell({ backend, proxy, calls }, request, socket).catch((error: unknown) => {
        const { status } = replyOfError(error)
        socket.end(`HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ''}\r\nConnection: close\r\n\r\n`, () =>
          socket.destroy(),
        )
      })
    })
    .on('close', () => proxy.destroy())
}

/**
 * Refuses requests from other origins, including sibling domains and other ports, which `SameSite` does not stop. A
 * browser names the origin in every request but a page's reads from its own server.
 *
 * @param isCall false for the page's files, to which any page may link
 */
function checkSender(backend: DashboardBackend, { method, headers }: IncomingMessage, isCall: boolean): void {
  const { host = '', origin, upgrade, 'sec-fetch-site': site = 'same-origin' } = headers
  if (!backend.isOwnHost(host)) throw permissionDenied('foreign-host', 'the dashboard has another address')
  const onlyReads = (method === 'GET' || method === 'HEAD') && upgrade === undefined
  const isOwn = origin === undefined ? onlyReads : origin === `${backend.scheme}://${host}`
  if (isCall && (!isOwn || site !== 'same-origin'))
    throw permissionDenied('foreign-origin', 'requests from other pages are refused')
}

async function logIn(backend: DashboardBackend, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const isSmall = Number(request.headers['content-length']) <= MAX_LOGIN_BYTES
  // eslint-disable-next-line essaim/no-discarded-errors -- every error refuses the login
  const { Code, Passkey } = Object(isSmall ? await json(request).catch(() => null) : null) as Record<string, unknown>
  const login = typeof Code === 'string' ? { Code } : typeof Passkey === 'string' ? { Passkey } : undefined
  if (login === undefined) throw invalidArgument('bad-login', 'Code must be the code of a link')
  const token = await backend.logIn(login, request)
  const cut = backend.scheme === 'https' ? Math.ceil(token.length / 2) : token.length
  const attributes = `Path=/; Secure; HttpOnly; SameSite=Strict; Max-Age=${COOKIE_SECONDS}`
  if (cut < token.length) response.setHeader('Set-Cookie', `${COOKIE}=${token.slice(cut)}; ${attributes}`)
  response.setHeader('Content-Type', 'application/json')
  response.end(JSON.stringify({ Token: token.slice(0, cut) } satisfies LoginReply))
}

/** A browser sends the cookie to every port of the host, and any service may publish one. So it is only a half. */
function joinToken({ scheme }: DashboardBackend, { headers }: IncomingMessage, fromPage = ''): string {
  const cookie = headers.cookie?.split(/;\s*/).find((each) => each.startsWith(`${COOKIE}=`))
  return scheme === 'https' ? fromPage + (cookie?.slice(COOKIE.length + 1) ?? '') : fromPage
}

/** A browser cannot take over a connection as `docker exec` does, so a WebSocket carries that connection. */
async function openShell(
  { backend, proxy, calls }: { backend: DashboardBackend; proxy: ApiProxy; calls: OpenCalls },
  request: IncomingMessage,
  socket: Socket,
) {
  const { url = '', headers } = request
  checkSender(backend, request, true)
  if (!EXEC_PATH.test(url)) throw notFound('page-not-found', 'page not found')
  const token = joinToken(backend, request, /^essaim, *(\S+)$/.exec(headers['sec-websocket-protocol'] ?? '')?.[1])
  calls.add(socket, token)
  const exec = await proxy.startExec(url, backend.identify(token, request))
  try {
    const page = upgradeToWebSocket(request, socket, { text: false })
    // The exec's end closes the WebSocket after the last output. The page's end must not wait for the exec.
    page.once('end', () => exec.destroy())
    page.pipe(exec)
    // eslint-disable-next-line essaim/no-discarded-errors -- every error closes the connection
    await pipeline(exec, page).catch(() => socket.destroy())
  } finally {
    exec.destroy()
  }
}

function refuse(response: ServerResponse, error: unknown): void {
  if (response.headersSent) return void response.destroy()
  const { status, message } = replyOfError(error)
  response.writeHead(status, {
    'Content-Type': 'application/json',
    // Otherwise the connection would wait for the rest of a stranger's body.
    ...(!response.req.complete && { Connection: 'close' }),
    ...(status === 401 && { 'WWW-Authenticate': 'Bearer' }),
  })
  response.end(JSON.stringify({ message }))
}
