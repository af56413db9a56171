/** A client of the Engine API: JSON calls, streams, and upgraded connections. */
import { once } from 'node:events'
import type { ClientRequest, IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex, Readable } from 'node:stream'
import { text as readText } from 'node:stream/consumers'
import { failedPrecondition, hasCode, unavailable } from '../shared/base/errors.ts'
import type { AnyRequest, DownloadRoute, Lines, PlainRequest, RequestArgument } from '../shared/api-types/calls.ts'
import { fillRoute, type RouteName } from '../shared/api-types/route-names.ts'
import { readError, toConnectionError, warnOfOlderEngine } from './client-errors.ts'
import type { EngineEndpoint } from './endpoint.ts'
import { findEngine, type Contact, type KnownManagers } from './failover.ts'
import { dial, open } from './transport.ts'
import type { ClientReplies } from './swarm-types.ts'
import { VERSION } from './version.ts'

/** The newest API version that this client supports. With an older engine, the client uses the engine's version. */
export const NEWEST_API_VERSION = 55

interface TransferOptions {
  /** A body that is not JSON. */
  readonly stream?: Readable
  readonly contentType?: string
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal
}

export type ApiCallOptions = PlainRequest & TransferOptions

/** Calls routes by their names, with their types: `call('GET /stacks/{name}', { params: { name } })`. */
export interface EngineClient extends PathClient {
  /** Returns a route's reply. @throws the engine's error, with its status in `facts.status` */
  call<Name extends keyof ClientReplies>(
    name: Name,
    ...request: RequestArgument<Name, TransferOptions>
  ): Promise<ClientReplies[Name]>
  /** Yields the messages of a route that streams JSON. */
  lines<Name extends keyof Lines>(
    name: Name,
    ...request: RequestArgument<Name, TransferOptions>
  ): AsyncGenerator<Lines[Name]>
  /** Returns the response of a route that sends no JSON, without reading its body. */
  download<Name extends DownloadRoute>(
    name: Name,
    ...request: RequestArgument<Name, TransferOptions>
  ): Promise<IncomingMessage>
}

/** Calls any path, and knows nothing about requests and replies. */
interface PathClient {
  /** The endpoint that the user has named. */
  readonly endpoint: EngineEndpoint
  /** Returns that endpoint, or another manager if it does not work now. */
  findEndpoint(): Promise<EngineEndpoint>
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

export interface ClientOptions {
  /** Such as `1.44`. By default, it is negotiated. */
  readonly apiVersion?: string | undefined
  readonly others?: KnownManagers | undefined
  /** Gets each warning once. */
  readonly warn?: (text: string) => void
}

export function createEngineClient(endpoint: EngineEndpoint, settings: ClientOptions = {}): EngineClient {
  const calls = new Calls(endpoint, settings)
  const raw = async (method: string, path: string, options: ApiCallOptions = {}): Promise<IncomingMessage> => {
    const response = await calls.make(method, path, options, awaitResponse)
    if ((response.statusCode ?? 500) >= 400) throw await readError(response)
    return response
  }
  return withRoutes({
    endpoint,
    findEndpoint: () => calls.findEndpoint(),
    version: async () => calls.versionOf(await calls.contact()),
    // An open connection would keep the command running if the caller does not read the response.
    raw: (method, path, options) =>
      raw(method, path, { ...options, headers: { ...options?.headers, Connection: 'close' } }),
    dial: () => dial(endpoint),
    async json<T>(method: string, path: string, options?: ApiCallOptions) {
      const response = await raw(method, path, options)
      const text = await readText(response).catch((error: unknown) => {
        throw options?.signal?.aborted === true ? error : brokenOff(method, error)
      })
      return (text.trim() === '' ? undefined : parseResponse(text, endpoint)) as T
    },
    async *messages<T>(method: string, path: string, options?: ApiCallOptions) {
      for await (const line of readLines(await raw(method, path, options))) yield parseResponse(line, endpoint) as T
    },
    hijack(path, options = {}) {
      const headers = { ...options.headers, Connection: 'Upgrade', Upgrade: 'tcp' }
      return calls.make('POST', path, { ...options, headers }, awaitUpgrade)
    },
  })
}

/** Adds the calls by a route's name. */
export function withRoutes(client: PathClient): EngineClient {
  const byPath = (name: RouteName, request: unknown): [method: string, path: string, options: ApiCallOptions] => {
    const { params, ...options } = (request ?? {}) as AnyRequest & TransferOptions
    const { method, path } = fillRoute(name, params)
    return [method, path, options]
  }
  return {
    ...client,
    call: async (name, ...[request]) => client.json(...byPath(name, request)),
    lines: (name, ...[request]) => client.messages(...byPath(name, request)),
    download: async (name, ...[request]) => client.raw(...byPath(name, request)),
  }
}

const isRead = (method: string): boolean => method === 'GET' || method === 'HEAD'

function brokenOff(method: string, cause: unknown): Error {
  const doubt = isRead(method) ? '' : '. The change may have been made: check that before you run the command again'
  return unavailable('connection-lost', `the connection to the engine broke before its response${doubt}`, { cause })
}

function parseResponse(text: string, { url }: EngineEndpoint): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw failedPrecondition('no-api', `${url} does not speak the Engine API`, { cause })
  }
}

/** Sends the calls of one command to one engine, and changes to another manager when that one fails. */
class Calls {
  readonly #own: EngineEndpoint
  readonly #settings: ClientOptions
  readonly #warnings = new Set<string | undefined>([undefined])
  #contact: Promise<Contact> | undefined

  constructor(own: EngineEndpoint, settings: ClientOptions) {
    this.#own = own
    this.#settings = settings
  }

  get #mayFailOver(): boolean {
    const { others } = this.#settings
    return others?.mayReplace === true && others.endpoints.length > 0
  }

  async contact(signal?: AbortSignal): Promise<Contact> {
    // Other calls must not wait for a ping that this one may abort.
    if (signal !== undefined) this.#contact ??= Promise.resolve(await this.#find(signal))
    return await (this.#contact ??= this.#find().catch((error: unknown) => {
      this.#contact = undefined
      throw error
    }))
  }

  async #find(signal?: AbortSignal): Promise<Contact> {
    const { apiVersion, others } = this.#settings
    if (apiVersion !== undefined && !this.#mayFailOver) return { endpoint: this.#own, headers: {} }
    const contact = await findEngine(this.#own, others, signal)
    others?.learn(contact)
    if (contact.endpoint !== this.#own) this.#warn(`${this.#own.url} is not available; using ${contact.endpoint.url}`)
    return contact
  }

  async findEndpoint(): Promise<EngineEndpoint> {
    return this.#mayFailOver ? (await this.#find()).endpoint : this.#own
  }

  versionOf({ headers }: Contact): number {
    const { apiVersion } = this.#settings
    if (apiVersion !== undefined) return Number(apiVersion.split('.')[1])
    const offered = /^1\.(\d+)$/.exec(String(headers['api-version']))?.[1] ?? NEWEST_API_VERSION
    return Math.min(Number(offered), NEWEST_API_VERSION)
  }

  #warn(text: string | undefined): void {
    if (!this.#warnings.has(text)) this.#settings.warn?.(text ?? '')
    this.#warnings.add(text)
  }

  /** Repeats a call once on another manager, if it only reads or if it has not reached the first one. */
  async make<T>(
    method: string,
    path: string,
    options: ApiCallOptions,
    waitForResponse: (request: ClientRequest) => Promise<T>,
    mayRepeat = this.#mayFailOver && options.stream === undefined,
  ): Promise<T> {
    const contact = await this.contact(options.signal)
    const { endpoint } = contact
    if (options.body !== undefined) this.#warn(warnOfOlderEngine(contact.headers))
    const request = await open(endpoint, {
      method,
      path: `/v1.${this.versionOf(contact)}${path}${formatQuery(options.query)}`,
      headers: {
        Host: 'docker',
        'User-Agent': `essaim-client/${VERSION}`,
        ...options.headers,
        ...bodyHeaders(method, options),
      },
      ...(options.signal === undefined ? {} : { signal: options.signal }),
    })
    const wasConnected = watchConnection(request, endpoint)
    if (this.#mayFailOver) limitConnecting(request, wasConnected)
    if (options.stream !== undefined) sendStream(options.stream, request)
    else request.end(options.body === undefined ? undefined : JSON.stringify(options.body))
    try {
      return await waitForResponse(request)
    } catch (cause) {
      const error = toConnectionError(cause, endpoint)
      if (!hasCode(error, 'no-engine') && !hasCode(error, 'ssh')) throw error
      if (this.#mayFailOver) this.#contact = undefined
      if (wasConnected() && !isRead(method)) throw brokenOff(method, cause)
      if (!mayRepeat) throw error
      return await this.make(method, path, options, waitForResponse, false)
    }
  }
}

/** A machine that is switched off sends no refusal, and the system would try to reach it for minutes. */
const CONNECT_TIMEOUT_MS = 5_000

function limitConnecting(request: ClientRequest, wasConnected: () => boolean): void {
  const timer = setTimeout(() => {
    if (!wasConnected()) request.destroy(Object.assign(new Error('connect ETIMEDOUT'), { code: 'ETIMEDOUT' }))
  }, CONNECT_TIMEOUT_MS)
  timer.unref()
}

/** Returns a function that tells whether the engine may have received the request. ssh does not show that. */
function watchConnection(request: ClientRequest, endpoint: EngineEndpoint): () => boolean {
  if (endpoint.kind === 'ssh') return () => true
  let isConnected = false
  request.once('socket', (socket) => {
    isConnected = !socket.connecting && !socket.destroyed
    socket.once('connect', () => {
      isConnected = true
      // The probes find a machine that has died during the call.
      socket.setKeepAlive(true, 5_000)
    })
  })
  return () => isConnected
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

async function awaitResponse(request: ClientRequest): Promise<IncomingMessage> {
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  return response
}

function awaitUpgrade(request: ClientRequest): Promise<{ socket: Duplex; contentType: string }> {
  return new Promise((resolve, reject) => {
    request.once('error', reject)
    request.once('upgrade', (response: IncomingMessage, socket: Duplex, head: Buffer) => {
      if (head.length > 0) socket.unshift(head)
      resolve({ socket, contentType: String(response.headers['content-type'] ?? '') })
    })
    request.once('response', (response: IncomingMessage) => {
      readError(response).then(reject, reject)
    })
  })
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
