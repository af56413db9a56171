/** Server and clients name a route by its method and the pattern of its path: `GET /stacks/{name}`. */
import { invalidArgument } from '../base/errors.ts'

export type Method = 'GET' | 'HEAD' | 'POST' | 'PUT' | 'DELETE'
/** `{id}` stands for one segment of the path, and `{name...}` for one or more. */
export type RouteName = `${Method} /${string}`

/** The names of the parameters in a route's path. */
export type ParamsIn<Name> = Name extends `${string}{${infer Param}}${infer Rest}`
  ? (Param extends `${infer Bare}...` ? Bare : Param) | ParamsIn<Rest>
  : never

export function splitRoute(name: RouteName): { readonly method: Method; readonly path: string } {
  const [method, path] = name.split(' ') as [Method, string]
  return { method, path }
}

/**
 * Returns the method and the path of a call, with its parameters escaped.
 *
 * @throws invalid-argument `bad-parameter` for an empty parameter, with which the call would reach another route
 */
export function fillRoute(
  name: RouteName,
  params: Readonly<Record<string, string | number>> = {},
): ReturnType<typeof splitRoute> {
  const { method, path } = splitRoute(name)
  const fill = (_match: string, key: string, dots: string | undefined): string => {
    const value = String(params[key] ?? '')
    if (value === '') throw invalidArgument('bad-parameter', 'invalid name or ID: value is empty')
    const segments = dots === undefined ? [value] : value.split('/')
    return segments.map(encodeURIComponent).join('/')
  }
  return { method, path: path.replaceAll(/\{(\w+)(\.\.\.)?\}/g, fill) }
}
