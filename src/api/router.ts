/** Finds the route for a method and a path. */
import { unlessMalformed } from '../shared/base/errors.ts'
import type { ApiVersion, ApiRoute } from './route.ts'

/** The oldest and newest supported API versions, as minor numbers of 1.x. */
export const OLDEST_API_VERSION = 24
export const NEWEST_API_VERSION = 55

interface CompiledRoute {
  readonly route: ApiRoute
  readonly pattern: RegExp
  readonly names: readonly string[]
}

export interface Match {
  readonly route: ApiRoute
  readonly params: Readonly<Record<string, string>>
}

export interface ApiRouter {
  /** Returns undefined when no route has this method and path. */
  find(method: string, path: string): Match | undefined
}

/** Creates a router. It tries routes in the given order, but only those with the same first path segment. */
export function createRouter(routes: readonly ApiRoute[]): ApiRouter {
  const byFirstSegment = new Map<string, CompiledRoute[]>()
  for (const route of routes) {
    const first = firstSegment(route.path)
    const list = byFirstSegment.get(first) ?? []
    list.push(compile(route))
    byFirstSegment.set(first, list)
  }
  return {
    find(method, path) {
      for (const { route, pattern, names } of byFirstSegment.get(firstSegment(path)) ?? []) {
        if (route.method !== method) continue
        const found = pattern.exec(path)
        if (found === null) continue
        const params = decodeParams(names, found)
        if (params !== undefined) return { route, params }
      }
      return undefined
    },
  }
}

function firstSegment(path: string): string {
  return path.split('/', 2)[1] ?? ''
}

/** Compiles a route's path. `{id}` matches one segment, `{name...}` one or more. */
function compile(route: ApiRoute): CompiledRoute {
  const names: string[] = []
  const source = route.path
    .split(/(\{[a-zA-Z]+(?:\.\.\.)?\})/)
    .map((part) => {
      const name = /^\{([a-zA-Z]+)(\.\.\.)?\}$/.exec(part)
      if (name?.[1] === undefined) return RegExp.escape(part)
      names.push(name[1])
      if (route.takesLinkNames === true) return '([^/]+(?:/[^/]+)?)'
      return name[2] === undefined ? '([^/]+)' : '(.+)'
    })
    .join('')
  return { route, pattern: new RegExp(`^${source}/?$`), names }
}

function decodeParams(names: readonly string[], found: RegExpExecArray): Record<string, string> | undefined {
  // No object has a malformed escape in its name.
  return unlessMalformed(() =>
    Object.fromEntries(names.map((name, index) => [name, decodeURIComponent(found[index + 1] ?? '')])),
  )
}

export type VersionedPath =
  { readonly path: string; readonly version: ApiVersion } | { readonly path: string; readonly refusal: string }

/**
 * Splits `/v1.41/info` into version and path. Without a prefix, the version is the newest one. For an unsupported
 * version, returns Docker's error message.
 */
export function splitVersion(path: string): VersionedPath {
  const found = /^\/v(\d+)\.(\d+)(\/.*)$/.exec(path)
  if (found === null) return { path, version: NEWEST_API_VERSION }
  const [, major, minor, rest] = found as unknown as [string, string, string, string]
  const version = Number(minor)
  if (major !== '1' || version > NEWEST_API_VERSION) {
    return {
      path: rest,
      refusal: `client version ${major}.${minor} is too new. Maximum supported API version is 1.${String(NEWEST_API_VERSION)}`,
    }
  }
  if (version < OLDEST_API_VERSION) {
    return {
      path: rest,
      refusal:
        `client version ${major}.${minor} is too old. Minimum supported API version is 1.${String(OLDEST_API_VERSION)}, ` +
        'please upgrade your client to a newer version',
    }
  }
  return { path: rest, version }
}

/**
 * Splits a request's target into path and query. Accepts `/path?query`, also after a scheme and host, as proxies send
 * it. Does not normalise the path.
 */
export function splitTarget(target: string): { readonly path: string; readonly query: URLSearchParams } {
  const local = target.replace(/^https?:\/\/[^/?]*/i, '')
  const at = local.indexOf('?')
  return at < 0
    ? { path: local, query: new URLSearchParams() }
    : { path: local.slice(0, at), query: new URLSearchParams(local.slice(at + 1)) }
}
