/**
 * Serves the routes that `src/shared/api-types/routes` declares. A handler gets a checked request, and returns its
 * reply.
 */
import { Readable, type Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type * as z from 'zod/mini'
import { splitRoute, type ParamsIn } from '../shared/api-types/route-names.ts'
import type { Infer, RouteDeclaration } from '../shared/api-types/routes/declaration.ts'
import { OWN_ROUTES, type OwnRoute, type OwnRoutes } from '../shared/api-types/routes/index.ts'
import { definitionOf, parseBody, parseParameter } from '../shared/api-types/routes/parse.ts'
import { Query, type ApiRoute, type JsonStream, type RouteContext } from './route.ts'
import { requiredBody } from './routes/cluster-requests.ts'
import { joinConnections } from './routes/stdio-stream.ts'

/** Who calls a route. */
export type Caller = Pick<RouteContext, 'user' | 'proof' | 'headers' | 'version' | 'signal'>

type Part<Route, Key extends string> = Route extends Record<Key, infer Schema> ? Infer<Schema> : unknown
type Params<Name, Declared> = Declared & Readonly<Record<Exclude<ParamsIn<Name>, keyof Declared>, string>>

/** A request that has passed the checks of its route. */
export type RouteCall<Name extends OwnRoute> = Caller & {
  readonly params: Params<Name, Part<OwnRoutes[Name], 'params'>>
  readonly query: Part<OwnRoutes[Name], 'query'>
  readonly body: OwnRoutes[Name] extends { upload: string } ? Readable : Part<OwnRoutes[Name], 'body'>
}

type Download = string | Uint8Array | AsyncIterable<Uint8Array>

type RouteResponse<Route> = Route extends { reply: infer Schema }
  ? Promise<Infer<Schema>>
  : Route extends { lines: infer Schema }
    ? AsyncIterable<Infer<Schema>>
    : Route extends { download: string }
      ? Promise<Download>
      : Route extends { status: 101 }
        ? Promise<Duplex>
        : Promise<void>

/**
 * Returns a declared route with its handler. The route refuses a request that does not fit the declaration, with
 * invalid-argument `bad-parameter`, `no-body` or `bad-field`.
 */
export function ownRoute<Name extends OwnRoute>(
  name: Name,
  handler: NoInfer<(call: RouteCall<Name>) => RouteResponse<OwnRoutes[Name]>>,
): ApiRoute {
  const declaration: RouteDeclaration = OWN_ROUTES[name]
  return {
    ...splitRoute(name),
    role: declaration.role,
    long: declaration.long ?? false,
    takesOver: declaration.status === 101,
    async handle(ctx) {
      const call = (await readCall(ctx, declaration)) as RouteCall<Name>
      await send(ctx, declaration, await handler(call))
    },
  }
}

async function readCall(ctx: RouteContext, { params, query, body, upload }: RouteDeclaration): Promise<Caller> {
  const { user, proof = '', headers, version, signal } = ctx
  const typedParams = params && readParameters(params, new Query(new URLSearchParams(ctx.params)))
  const request = {
    params: { ...ctx.params, ...typedParams },
    query: query && readParameters(query, ctx.query),
    body: upload === undefined ? body && parseBody(body, await requiredBody(ctx)) : ctx.bodyStream,
  }
  return { user, proof, headers, version, signal, ...request }
}

/** Returns the declared parameters, and ignores others. @throws invalid-argument `bad-parameter`, `bad-filter` */
export function readParameters<Schema extends z.ZodMiniObject>(schema: Schema, query: Query): Infer<Schema> {
  const entries = Object.entries<z.core.$ZodType>(schema.shape).map(([name, field]) => {
    const value = query.has(name) ? decodeParameter(query, name, field) : undefined
    return [name, parseParameter(name, field, value)]
  })
  return Object.fromEntries(entries) as Infer<Schema>
}

function decodeParameter(query: Query, name: string, schema: z.core.$ZodType): unknown {
  switch (definitionOf(schema).type) {
    case 'boolean':
      return query.flag(name)
    case 'number':
      return query.integer(name)
    case 'array':
      return query.all(name)
    case 'record':
      return Object.fromEntries(query.filters(name))
    case 'enum':
      return query.text(name) || undefined
    default:
      return query.text(name)
  }
}

async function send(
  ctx: RouteContext,
  { status, reply, lines, download }: RouteDeclaration,
  response: unknown,
): Promise<void> {
  if (reply !== undefined) ctx.json(status ?? 200, response)
  else if (lines !== undefined) await sendLines(ctx, response as AsyncIterable<unknown>)
  else if (download !== undefined) await sendDownload(ctx, download, response as Download)
  else if (status === 101) await joinConnections(ctx.hijack('application/vnd.docker.raw-stream'), response as Duplex)
  else ctx.empty(status ?? 200)
}

/** Sends the status with the first message, so that an earlier error can still set it. */
async function sendLines(ctx: RouteContext, messages: AsyncIterable<unknown>): Promise<void> {
  let stream: JsonStream | undefined
  for await (const message of messages) {
    stream ??= ctx.jsonStream()
    await stream.write(message)
  }
  stream ??= ctx.jsonStream()
  stream.end()
}

async function sendDownload(ctx: RouteContext, contentType: string, content: Download): Promise<void> {
  const response = ctx.stream(200, contentType)
  if (typeof content === 'string' || content instanceof Uint8Array) {
    response.end(content)
    return
  }
  try {
    await pipeline(content, response)
  } finally {
    // `pipeline` leaves the other direction of a connection open.
    if (content instanceof Readable) content.destroy()
  }
}
