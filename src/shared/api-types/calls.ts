/** The types with which the command and the dashboard call a route by its name. */
import type { DockerLines, DockerReplies } from './docker-replies.ts'
import type { ParamsIn } from './route-names.ts'
import type { Infer, InferInput } from './routes/declaration.ts'
import type { OwnRoute, OwnRoutes } from './routes/index.ts'

/** A list repeats the parameter. An object is sent as JSON, as `filters` needs. Undefined and '' are left out. */
export type QueryValue =
  string | number | boolean | undefined | readonly string[] | Readonly<Record<string, readonly string[]>>

/** A request to one of Docker's routes, whose fields are not declared. */
export interface PlainRequest {
  readonly query?: Readonly<Record<string, QueryValue>>
  /** Sent as JSON. */
  readonly body?: unknown
}

/** A request to any route. */
export interface AnyRequest extends PlainRequest {
  readonly params?: Readonly<Record<string, string | number>>
}

type RoutesWith<Key extends string> = { [Name in OwnRoute]: Key extends keyof OwnRoutes[Name] ? Name : never }[OwnRoute]
export type DownloadRoute = RoutesWith<'download'>

/** The reply of each route that responds with JSON, or with nothing. */
export type Replies = DockerReplies & {
  readonly [Name in Exclude<OwnRoute, RoutesWith<'lines'> | DownloadRoute>]: OwnRoutes[Name] extends {
    reply: infer Schema
  }
    ? Infer<Schema>
    : undefined
}

/** The messages of each route that streams JSON. After a failure, the last one has `error`. */
export type Lines = DockerLines & {
  readonly [Name in RoutesWith<'lines'>]: Infer<OwnRoutes[Name]['lines']> & { readonly error?: string }
}

type ParamsPart<Name> = [ParamsIn<Name>] extends [never]
  ? unknown
  : { readonly params: Readonly<Record<ParamsIn<Name>, string | number>> }

type QueryPart<Route> = Route extends { query: infer Schema }
  ? object extends InferInput<Schema>
    ? { readonly query?: InferInput<Schema> }
    : { readonly query: InferInput<Schema> }
  : { readonly query?: never }

type BodyPart<Route> = Route extends { body: infer Schema }
  ? { readonly body: InferInput<Schema> }
  : { readonly body?: never }

/** The `params`, `query` and `body` that a route takes. */
export type RouteRequest<Name> = ParamsPart<Name> &
  (Name extends OwnRoute ? QueryPart<OwnRoutes[Name]> & BodyPart<OwnRoutes[Name]> : PlainRequest)

/** The argument after a route's name: its request, with a client's own options. It is optional if all of it is. */
export type RequestArgument<Name, Options> =
  object extends RouteRequest<Name> ? [request?: RouteRequest<Name> & Options] : [request: RouteRequest<Name> & Options]
