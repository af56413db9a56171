/**
 * Defines the routes of the Engine API. `server.ts` creates a `RouteContext` for each request. The directory `routes`
 * contains the routes.
 *
 * A handler responds exactly once (`json`, `empty`, `stream`, `hijack`, `webSocket`) or throws. An error becomes
 * Docker's `{"message": …}`, with the status of its class (`status.ts`). In the middle of a progress stream, it becomes
 * an `{"error": …}` line.
 */
import type { Duplex, Readable, Writable } from 'node:stream'
import type { IncomingHttpHeaders } from 'node:http'
import type { StoredUser } from '../../proto/gen/objects.ts'
import type { UserRole } from '../shared/api-types/users.ts'
import { invalidArgument, unlessMalformed } from '../shared/base/errors.ts'
import type { Method } from '../shared/api-types/route-names.ts'

export type { Method }

/** The minor number of API version 1.x. */
export type ApiVersion = number

export interface RouteContext {
  readonly method: Method
  /** The path after the version prefix. */
  readonly path: string
  /**
   * The decoded values of `{name}` and `{name...}` (the rest of the path) in the route's path. A route that has
   * resolved a name can set the id here before it calls another route.
   */
  params: Readonly<Record<string, string>>
  readonly query: Query
  readonly headers: IncomingHttpHeaders
  /** The version in the path, or the newest one. `ctx.version < 44` means "before API 1.44". */
  readonly version: ApiVersion
  /** Undefined on the sockets of `--host`, whose clients are admins. See `src/shared/access`. */
  readonly user: StoredUser | undefined
  /** The credential that the user has presented: see `UserCaller`. */
  readonly proof?: string
  /** Aborts when the client closes the connection. */
  readonly signal: AbortSignal

  /**
   * Returns the body as JSON, or undefined for an empty body. The limit is 16 MiB. Malformed JSON is refused with
   * Docker's message.
   */
  body(): Promise<unknown>
  /** The body as a stream, for archives. */
  readonly bodyStream: Readable

  /** Adds a header to the response, which must not have started. */
  setHeader(name: string, value: string): void
  json(status: number, value: unknown): void
  /** Responds with a status and no body: 200, 201, 204 or 304. */
  empty(status: number): void
  /** Starts a streamed response. The caller writes to the returned stream and ends it. */
  stream(status: number, contentType: string, headers?: Readonly<Record<string, string>>): Writable
  /** Starts a response of JSON messages, one per line (pull, push, build, load, events, stats). */
  jsonStream(status?: number, contentType?: string): JsonStream
  /**
   * Takes over the connection (attach, exec) and returns it as a raw stream. Responds with 101 UPGRADED if the client
   * requested an upgrade, and otherwise with 200. Only for routes with `takesOver`.
   */
  hijack(contentType: string): Duplex
  /**
   * Takes over the connection as a WebSocket. Returns a stream of the messages' content. Written data is sent as binary
   * messages (as text before API 1.28), and ending the stream closes the WebSocket.
   *
   * @throws invalid-argument `not-websocket` when the client did not request a WebSocket
   */
  webSocket(): Promise<Duplex>
}

/** The content type of JSON messages that each start with a record separator (RFC 7464). */
export const JSON_SEQUENCE = 'application/json-seq'

export interface JsonStream {
  /** Writes a message. Resolves when the client can receive more. */
  write(message: unknown): Promise<void>
  end(): void
  readonly closed: boolean
}

export interface ApiRoute {
  readonly method: Method
  /** For example `/containers/{id}/json` or `/images/{name...}/json`. */
  readonly path: string
  /** The lowest role that may call the route. If in doubt, use `admin`. Other roles need more: see HACKING.md. */
  readonly role: UserRole
  /** Whether `{id}` can also be the name of a link, which has a slash: `web/db`. */
  readonly takesLinkNames?: boolean
  /** Minor number of the first API version with this route. Defaults to 24. */
  readonly since?: ApiVersion
  /**
   * True for requests without a timeout, such as following logs or transferring images. They may not use the last
   * free connections, so that `ps` and `stop` always work. Defaults to false.
   */
  readonly long?: boolean | ((query: Query) => boolean)
  /** True when the route takes over the connection (`hijack`, `webSocket`). Defaults to false. */
  readonly takesOver?: boolean
  /** Handles a request. `docs/reference/engine-api.md` lists the fields of query and body. */
  handle(ctx: RouteContext): Promise<void>
}

/** Returns whether a request for logs follows them. Then it is a long request. */
export const follows = (query: Query): boolean => query.flag('follow')

/** Reads query parameters with the rules of the Engine API. */
export class Query {
  readonly #params: URLSearchParams

  constructor(params: URLSearchParams) {
    this.#params = params
  }

  text(name: string): string | undefined {
    return this.#params.get(name) ?? undefined
  }

  all(name: string): readonly string[] {
    return this.#params.getAll(name)
  }

  has(name: string): boolean {
    return this.#params.has(name)
  }

  /** Returns the query as it was sent, without the question mark. */
  toString(): string {
    return this.#params.toString()
  }

  /** Returns a boolean. As in Docker, all values except '', '0', 'no', 'false' and 'none' are true. */
  flag(name: string, fallback = false): boolean {
    const value = this.#params.get(name)
    if (value === null) return fallback
    return !['', '0', 'no', 'false', 'none'].includes(value.trim().toLowerCase())
  }

  /**
   * Returns an integer, or undefined when the parameter is absent or empty.
   *
   * @throws invalid-argument `bad-parameter` if the value is not an integer
   */
  integer(name: string): number | undefined {
    const value = this.#params.get(name)
    if (value === null || value === '') return undefined
    if (!/^-?\d+$/.test(value))
      throw invalidArgument('bad-parameter', `invalid value "${value}" for parameter "${name}": an integer is expected`)
    return Number(value)
  }

  /** Parses `filters={"label":["a=b"]}`, and the form `{"label":{"a=b":true}}` of old clients. */
  filters(name = 'filters'): ReadonlyMap<string, readonly string[]> {
    const text = this.#params.get(name)
    if (text === null || text === '') return new Map()
    return parseFilters(text)
  }
}

function parseFilters(text: string): ReadonlyMap<string, readonly string[]> {
  const malformed = (): never => {
    throw invalidArgument('bad-filter', `invalid filter: ${text} is not a JSON object of lists`)
  }
  const parsed = unlessMalformed((): unknown => JSON.parse(text))
  if (parsed === undefined) malformed()
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) return malformed()
  return new Map(
    Object.entries(parsed).map(([key, values]: [string, unknown]) => {
      if (Array.isArray(values) && values.every((value) => typeof value === 'string')) return [key, values]
      if (typeof values === 'object' && values !== null && !Array.isArray(values)) return [key, Object.keys(values)]
      return malformed()
    }),
  )
}

/**
 * Refuses filters that the route does not know, with Docker's message.
 *
 * @throws invalid-argument `bad-filter` for an unknown filter
 */
export function checkFilterKeys(filters: ReadonlyMap<string, readonly string[]>, known: readonly string[]): void {
  for (const key of filters.keys()) {
    if (!known.includes(key)) throw invalidArgument('bad-filter', `invalid filter '${key}'`)
  }
}
