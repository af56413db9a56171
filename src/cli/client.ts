/** A client of the Engine API: JSON calls, streams, and upgraded connections. */
import { once } from 'node:events'
import type { ClientRequest, IncomingMessage, RequestOptions } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex, Readable } from 'node:stream'
import {
  EssaimError,
  failedPrecondition,
  messageOf,
  systemErrorCode,
  unavailable,
  type ErrorClass,
} from '../base/errors.ts'
import type { EngineEndpoint } from './endpoint.ts'
import { dial, open } from './transport.ts'

/** The newest API version that this client supports. With an older engine, the client uses the engine's version. */
export const NEWEST_API_VERSION = 55

export type QueryValue =
  string | number | boolean | undefined | readonly string[] | Readonly<Record<string, readonly string[]>>

export interface ApiCallOptions {
  readonly query?: Readonly<Record<string, QueryValue>>
  readonly body?: unknown
  /** A body that is not JSON. */
  readonly stream?: Readable
  readonly contentType?: string
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal
}

export interface EngineClient {
  readonly endpoint: EngineEndpoint
  /** Returns the minor number of the API version in use. It is negotiated with the first call. */
  version(): Promise<number>
  /**
   * Returns the response's JSON, or undefined when the response is empty.
   * @throws the engine's error, with its status in `facts.status`
   */
  json<T = unknown>(method: string, path: string, options?: ApiCallOptions): Promise<T>
  /** Returns the response without reading its body. */
  raw(method: string, path: string, options?: ApiCallOptions): Promise<IncomingMessage>
  /** Yields the JSON messages of a streamed response (pull, push, load, events). */
  messages<T = unknown>(method: string, path: string, options?: ApiCallOptions): AsyncGenerator<T>
  /** Opens a plain connection to the engine. Returns before it is connected. */
  dial(): Promise<Socket>
  /** Upgrades a call for attach or exec. Returns the raw connection and the response's content type. */
  hijack(path: string, options?: ApiCallOptions): Promise<{ readonly socket: Duplex; readonly contentType: string }>
}

const CLASS_OF_STATUS: Readonly<Record<number, ErrorClass>> = {
  400: 'invalid-argument',
  401: 'unauthenticated',
  403: 'permission-denied',
  404: 'not-found',
  409: 'conflict',
  412: 'failed-precondition',
  501: 'not-implemented',
  503: 'unavailable',
}

export function createEngineClient(endpoint: EngineEndpoint, apiVersion?: string): EngineClient {
  let negotiated: Promise<number> | undefined
  const version = (): Promise<number> =>
    (negotiated ??= apiVersion === undefined ? negotiate(endpoint) : Promise.resolve(Number(apiVersion.split('.')[1])))
  const send = async (
    method: string,
    path: string,
    options: ApiCallOptions,
    extra: RequestOptions = {},
  ): Promise<ClientRequest> => {
    const request = await open(endpoint, {
      method,
      path: `/v1.${await version()}${path}${formatQuery(options.query)}`,
      headers: { Host: 'docker', 'User-Agent': 'essaim-client', ...options.headers, ...bodyHeaders(method, options) },
      ...(options.signal === undefined ? {} : { signal: options.signal }),
      ...extra,
    })
    if (options.stream !== undefined) sendStream(options.stream, request)
    else request.end(options.body === undefined ? undefined : JSON.stringify(options.body))
    return request
  }
  const raw = async (method: string, path: string, options: ApiCallOptions = {}): Promise<IncomingMessage> => {
    const request = await send(method, path, options)
    const response = await awaitResponse(request, endpoint)
    if ((response.statusCode ?? 500) >= 400) throw await readError(response)
    return response
  }
  return {
    endpoint,
    version,
    raw,
    dial: () => dial(endpoint),
    async json<T>(method: string, path: string, options?: ApiCallOptions) {
      const text = await readText(await raw(method, path, options))
      return (text.trim() === '' ? undefined : JSON.parse(text)) as T
    },
    async *messages<T>(method: string, path: string, options?: ApiCallOptions) {
      for await (const line of readLines(await raw(method, path, options))) yield JSON.parse(line) as T
    },
    async hijack(path, options = {}) {
      const request = await send('POST', path, {
        ...options,
        headers: { ...options.headers, Connection: 'Upgrade', Upgrade: 'tcp' },
      })
      return await awaitUpgrade(request, endpoint)
    },
  }
}

/**
 * Sends a stream as the request's body. The engine may respond and close before it has read the whole body. The rest is
 * then discarded, and the broken connection is not an error.
 */
function sendStream(stream: Readable, request: ClientRequest): void {
  stream.pipe(request)
  stream.once('error', (error) => request.destroy(error))
  request.once('close', () => stream.destroy())
  request.once('response', (response: IncomingMessage) => {
    request.on('error', () => undefined)
    response.once('close', () => {
      stream.unpipe(request)
      stream.destroy()
      request.destroy()
    })
  })
}

function bodyHeaders(method: string, options: ApiCallOptions): Record<string, string> {
  if (options.stream !== undefined)
    return { 'Content-Type': options.contentType ?? 'application/x-tar', 'Transfer-Encoding': 'chunked' }
  if (options.body !== undefined)
    return {
      'Content-Type': 'application/json',
      'Content-Length': String(Buffer.byteLength(JSON.stringify(options.body))),
    }
  return method === 'POST' ? { 'Content-Length': '0' } : {}
}

function formatQuery(query: ApiCallOptions['query'] = {}): string {
  const params = new URLSearchParams()
  for (const [key, value] of Object.entries(query)) {
    if (value === undefined || value === false || value === '') continue
    if (Array.isArray(value)) for (const each of value as readonly string[]) params.append(key, each)
    else params.append(key, typeof value === 'object' ? JSON.stringify(value) : value === true ? '1' : String(value))
  }
  const text = params.toString()
  return text === '' ? '' : `?${text}`
}

async function negotiate(endpoint: EngineEndpoint): Promise<number> {
  const request = await open(endpoint, { method: 'HEAD', path: '/_ping', headers: { Host: 'docker' } })
  request.end()
  const response = await awaitResponse(request, endpoint)
  response.resume()
  const offered = Number(/^1\.(\d+)$/.exec(String(response.headers['api-version'] ?? ''))?.[1] ?? NEWEST_API_VERSION)
  return Math.min(offered, NEWEST_API_VERSION)
}

async function awaitResponse(request: ClientRequest, endpoint: EngineEndpoint): Promise<IncomingMessage> {
  try {
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    return response
  } catch (error) {
    throw connectionError(error, endpoint)
  }
}

function connectionError(error: unknown, endpoint: EngineEndpoint): Error {
  const code = systemErrorCode(error)
  if (code === 'EACCES')
    return failedPrecondition(
      'no-permission',
      `permission denied while trying to connect to the engine at ${endpoint.url}`,
    )
  if (code === 'ABORT_ERR') return error as Error
  if (error instanceof EssaimError) return error
  if (/CERT|SSL|TLS|VERIFY/.test(code ?? ''))
    return failedPrecondition('tls', `TLS with the engine at ${endpoint.url} fails: ${messageOf(error)}`, {
      cause: error,
    })
  return unavailable('no-engine', `Cannot connect to the engine at ${endpoint.url}. Is essaimd running?`, {
    cause: error,
  })
}

async function awaitUpgrade(
  request: ClientRequest,
  endpoint: EngineEndpoint,
): Promise<{ socket: Duplex; contentType: string }> {
  return new Promise((resolve, reject) => {
    request.once('error', (error) => reject(connectionError(error, endpoint)))
    request.once('upgrade', (response: IncomingMessage, socket: Duplex, head: Buffer) => {
      if (head.length > 0) socket.unshift(head)
      resolve({ socket, contentType: String(response.headers['content-type'] ?? '') })
    })
    request.once('response', (response: IncomingMessage) => {
      readError(response).then(reject, reject)
    })
  })
}

async function readText(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = []
  for await (const chunk of response as AsyncIterable<Buffer>) chunks.push(chunk)
  return Buffer.concat(chunks).toString('utf8')
}

async function* readLines(response: IncomingMessage): AsyncGenerator<string> {
  let rest = ''
  response.setEncoding('utf8')
  for await (const chunk of response as AsyncIterable<string>) {
    const lines = (rest + chunk).split('\n')
    rest = lines.pop() ?? ''
    for (const line of lines) if (line.trim() !== '') yield line
  }
  if (rest.trim() !== '') yield rest
}

async function readError(response: IncomingMessage): Promise<EssaimError> {
  const status = response.statusCode ?? 500
  const text = await readText(response)
  let message = text.trim()
  try {
    message = (JSON.parse(text) as { message?: string }).message ?? message
  } catch {
    // The body is not JSON, for example a proxy's error page. Use its text as the message.
  }
  return new EssaimError({
    class: CLASS_OF_STATUS[status] ?? 'internal',
    code: 'engine',
    message: `Error response from daemon: ${message}`,
    facts: { status },
  })
}
