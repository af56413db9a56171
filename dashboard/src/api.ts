/**
 * The page's client of the Engine API. It has the permissions of the user who has logged in.
 *
 * A route's name gives a call its types: `api.call('GET /services/{id}', { params: { id } })`.
 * A browser opens only six connections to `essaim dashboard`, for all tabs together, so end streams in a hidden tab.
 */
import { ALLOW_STALE_HEADER } from '../../src/shared/api-types/dashboard.ts'
import type { AnyRequest, DownloadRoute, Lines, Replies, RequestArgument } from '../../src/shared/api-types/calls.ts'
import { fillRoute, type RouteName } from '../../src/shared/api-types/route-names.ts'
import { withoutRpcPrefix } from '../../src/shared/causes/foreign-texts.ts'
import { endSession, readToken } from './login/session.ts'

const PREFIX = '/v1.55'

export class ApiError extends Error {
  /** The HTTP status, or 0 if the cluster was not reached. */
  readonly status: number

  constructor(status: number, message: string) {
    super(withoutRpcPrefix(message))
    this.status = status
  }
}

export interface CallOptions {
  readonly signal?: AbortSignal | undefined
  /** Asks the leader, and fails without one. By default, the manager that gets a read serves it. */
  readonly fromLeader?: boolean
  /** `lines` calls it when the stream has begun. */
  readonly onOpen?: () => void
}

/** All calls reject with an `ApiError`, or with the reason of their signal. An empty response is undefined. */
export const api = { call, lines, download, startShell }

/** Resolves when the headers of a successful response have arrived. */
async function send(name: RouteName, request: unknown = {}): Promise<Response> {
  const { params, query, body, signal, fromLeader } = request as AnyRequest & CallOptions
  const { method, path } = fillRoute(name, params)
  const token = readToken()
  const response = await fetch(`${PREFIX}${path}${formatQuery(query)}`, {
    method,
    headers: {
      Authorization: `Bearer ${token}`,
      'Content-Type': 'application/json',
      ...(!fromLeader && { [ALLOW_STALE_HEADER]: '1' }),
    },
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? null,
  }).catch(() => failConnection(signal))
  if (response.ok) return response
  const { message } = (await response.json().catch(() => ({}))) as { readonly message?: string }
  // A registry's refusal also has the status 401, but not this header.
  if (response.headers.has('WWW-Authenticate')) endSession(token, message ?? '')
  // The status 502, and a response without a message, come from a proxy.
  if (message === undefined || response.status === 502) throw new ApiError(0, message ?? NO_CONNECTION)
  throw new ApiError(response.status, message)
}

/** Returns the response of a route that sends no JSON. */
function download<Name extends DownloadRoute | 'GET /_ping'>(
  name: Name,
  ...[options]: RequestArgument<Name, CallOptions>
): Promise<Response> {
  return send(name, options)
}

async function call<Name extends keyof Replies>(
  name: Name,
  ...[options]: RequestArgument<Name, CallOptions>
): Promise<Replies[Name]> {
  const text = await (await send(name, options)).text().catch(() => failConnection(options?.signal))
  return (text.trim() === '' ? undefined : JSON.parse(text)) as Replies[Name]
}

/** Yields the JSON lines of a streamed response, such as events or logs. */
async function* lines<Name extends keyof Lines>(
  name: Name,
  ...[options]: RequestArgument<Name, CallOptions>
): AsyncGenerator<Lines[Name]> {
  const { body } = await send(name, options)
  options?.onOpen?.()
  if (body === null) return
  const reader = body.pipeThrough(new TextDecoderStream()).getReader()
  try {
    for (let rest = ''; ;) {
      const { done, value = '\n' } = await reader.read().catch(() => failConnection(options?.signal))
      const received = (rest + value).split('\n')
      rest = received.pop() ?? ''
      for (const line of received) if (line.trim() !== '') yield JSON.parse(line) as Lines[Name]
      if (done) return
    }
  } finally {
    reader.cancel().catch(() => undefined)
  }
}

/**
 * Starts an exec that was created with `Tty: true`. Messages in both directions are the terminal's bytes. Received ones
 * are `ArrayBuffer`s.
 */
function startShell(execId: string): WebSocket {
  const url = `${location.origin.replace(/^http/, 'ws')}${PREFIX}/exec/${encodeURIComponent(execId)}/start`
  const socket = new WebSocket(url, ['essaim', readToken()])
  socket.binaryType = 'arraybuffer'
  return socket
}

const NO_CONNECTION = 'the cluster does not respond'

function failConnection(signal: AbortSignal | undefined): never {
  signal?.throwIfAborted()
  throw new ApiError(0, NO_CONNECTION)
}

function formatQuery(query: AnyRequest['query'] = {}): string {
  const params = new URLSearchParams()
  for (const [key, value] of Object.entries(query)) {
    if (value === undefined || value === '') continue
    if (Array.isArray(value)) for (const each of value as readonly string[]) params.append(key, each)
    else params.append(key, typeof value === 'object' ? JSON.stringify(value) : String(value))
  }
  return params.size === 0 ? '' : `?${params.toString()}`
}
