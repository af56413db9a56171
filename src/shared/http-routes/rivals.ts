/** Narrows the sources down to those that can affect each other's requests, before any expensive comparison. */
import type { Declarations } from './labels.ts'
import type { RouteSource } from './route.ts'
import { hostsOf, isExactHost } from './rule.ts'

type Reach = readonly string[] | 'any-host'

const knownReaches = new WeakMap<Declarations, Reach>()

function reachOf({ declarations }: RouteSource): Reach {
  const known = knownReaches.get(declarations)
  if (known !== undefined) return known
  const terms = declarations.routers.flatMap((router) => router.terms)
  const reach = terms.every((term) => term.some(isExactHost)) ? hostsOf(terms) : 'any-host'
  knownReaches.set(declarations, reach)
  return reach
}

/** Returns `own`, and the other sources whose rules may match the same hosts. */
export function listRivals(sources: readonly RouteSource[], own: readonly RouteSource[]): readonly RouteSource[] {
  const reaches = own.map(reachOf)
  if (reaches.includes('any-host')) return sources
  const hosts = new Set(reaches.flat())
  return sources.filter((source) => {
    const reach = reachOf(source)
    return reach === 'any-host' || reach.some((host) => hosts.has(host)) || own.includes(source)
  })
}
