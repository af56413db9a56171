/**
 * The page's client of the Engine API. It has the rights of the user who has logged in.
 *
 * Paths have no version: `api.get('/services')`. Pass every name that is part of a path through `encodeURIComponent`.
 * A browser opens only six connections to `essaim dashboard`, for all tabs together, so end streams in a hidden tab.
 */
import { ALLOW_STALE_HEADER } from '../../src/shared/api-types/dashboard.ts'
import { endSession, readToken } from './login/session.ts'

const PREFIX = '/v1.55'

export class ApiError extends Error {
  /** The HTTP status, or 0 if the cluster was not reached. */
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

/** A list repeats the parameter. An object is sent as JSON, as `filters` needs. Undefined and '' are left out. */
export type QueryValue =
  string | number | boolean | undefined | readonly string[] | Readonly<Record<string, readonly string[]>>

export interface CallOptions {
  readonly query?: Readonly<Record<string, QueryValue>>
  /** Sent as JSON. */
  readonly body?: unknown
  readonly signal?: AbortSignal | undefined
  /** Asks the leader, and fails without one. By default, the manager that gets a read answers it. */
  readonly fromLeader?: boolean
  /** `messages` calls it when the stream has begun. */
  readonly onOpen?: () => void
}

/** All calls reject with an `ApiError`, or with the reason of their signal. An empty answer is undefined. */
export const api = {
  get: <T>(path: string, options?: CallOptions) => json<T>('GET', path, options),
  post: <T = undefined>(path: string, options?: CallOptions) => json<T>('POST', path, options),
  put: <T = undefined>(path: string, options?: CallOptions) => json<T>('PUT', path, options),
  delete: <T = undefined>(path: string, options?: CallOptions) => json<T>('DELETE', path, options),
  json,
  raw,
  messages,
  startShell,
}

/** Resolves when the headers of a successful answer have arrived. */
async function raw(
  method: string,
  path: string,
  { query, body, signal, fromLeader }: CallOptions = {},
): Promise<Response> {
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
  // The status 502, and an answer without a message, come from a proxy.
  if (message === undefined || response.status === 502) throw new ApiError(0, message ?? NO_CONNECTION)
  throw new ApiError(response.status, message)
}

async function json<T>(method: string, path: string, options?: CallOptions): Promise<T> {
  const text = await (await raw(method, path, options)).text().catch(() => failConnection(options?.signal))
  return (text.trim() === '' ? undefined : JSON.parse(text)) as T
}

/** Yields the JSON lines of a streamed answer, such as events or logs. */
async function* messages<T>(method: string, path: string, options?: CallOptions): AsyncGenerator<T> {
  const { body } = await raw(method, path, options)
  options?.onOpen?.()
  if (body === null) return
  const reader = body.pipeThrough(new TextDecoderStream()).getReader()
  try {
    for (let rest = ''; ;) {
      const { done, value = '\n' } = await reader.read().catch(() => failConnection(options?.signal))
      const lines = (rest + value).split('\n')
      rest = lines.pop() ?? ''
      for (const line of lines) if (line.trim() !== '') yield JSON.parse(line) as T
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

const NO_CONNECTION = 'the cluster does not answer'

function failConnection(signal: AbortSignal | undefined): never {
  signal?.throwIfAborted()
  throw new ApiError(0, NO_CONNECTION)
}

function formatQuery(query: CallOptions['query'] = {}): string {
  const params = new URLSearchParams()
  for (const [key, value] of Object.entries(query)) {
    if (value === undefined || value === '') continue
    if (Array.isArray(value)) for (const each of value as readonly string[]) params.append(key, each)
    else params.append(key, typeof value === 'object' ? JSON.stringify(value) : String(value))
  }
  return params.size === 0 ? '' : `?${params.toString()}`
}
