/** How a route is declared. */
import * as z from 'zod/mini'
import type { RouteName } from '../route-names.ts'
import type { UserRole } from '../allowed-values.ts'

/**
 * A request has a `body`, an `upload` or neither. A response has a `reply`, `lines`, a `download` or nothing.
 *
 * In a body, `z.object` ignores the fields that it does not name, and `z.strictObject` refuses them. A field that is
 * added later must be optional, because scripts and the managers of the previous release do not send it.
 */
export interface RouteDeclaration {
  /** The lowest role that may call the route. */
  readonly role: UserRole
  /** True for requests without a timeout. They may not use the server's last free connections. */
  readonly long?: boolean
  /** The parameters of the path that do not accept every text. */
  readonly params?: z.ZodMiniObject
  /** A list repeats its parameter. A record is JSON, as Docker's `filters` are. */
  readonly query?: z.ZodMiniObject
  readonly body?: z.ZodMiniObject
  /** The content type of a body that is not JSON. */
  readonly upload?: string
  /** The status of a success. Default: 200. After 101, the connection carries raw bytes in both directions. */
  readonly status?: 101 | 201 | 204
  readonly reply?: z.ZodMiniType
  /** The schema of each message, for a response with one JSON message per line. */
  readonly lines?: z.ZodMiniType
  /** The content type of a response that is not JSON. */
  readonly download?: string
}

export type RouteTable = Readonly<Record<RouteName, RouteDeclaration>>

type Frozen<T> = T extends object ? { readonly [Key in keyof T]: Frozen<T[Key]> } : T
/** The type of a value that has passed a schema, with its defaults. */
export type Infer<Schema> = Frozen<z.output<Schema>>
/** The type of what a client may send. */
export type InferInput<Schema> = Frozen<z.input<Schema>>

// Each schema takes memory in every daemon, so fields share these.
export const TEXT = z.string()
export const TEXTS = z.array(TEXT)
export const TEXT_MAP = z.record(TEXT, TEXT)
export const FLAG = z.boolean()
export const INTEGER = z.int()
export const NUMBER = z.number()
/** RFC 3339. */
export const TIME = z.iso.datetime({ offset: true })
/** An object that another standard describes, such as a service's spec in Docker's API. */
export const JSON_OBJECT = z.record(TEXT, z.unknown())

/** Returns the schema of an integer in a range, which includes both ends. */
export function between(least: number, most: number): typeof INTEGER {
  const problem = `must be from ${least} to ${most}`
  return INTEGER.check(z.minimum(least, problem), z.maximum(most, problem))
}
