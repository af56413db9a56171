/**
 * Keeps a service whose routes HAProxy refuses from blocking the changes of all others.
 *
 * The label parser should accept only what HAProxy accepts. This is the safety net for its gaps, and for other versions
 * of HAProxy.
 */
import { isPlainTerm } from '../../shared/http-routes/index.ts'
import type { DesiredRoute } from './layout.ts'
import { conditionsKey } from './matching.ts'
import { PLAIN_PROFILE } from './profile.ts'
import { fingerprint } from './syntax.ts'

/** Returns HAProxy's message if it refuses a configuration with these routes. */
type Check = (routes: readonly DesiredRoute[]) => Promise<string | undefined>

/** The routes of one service or container. */
type Group = readonly DesiredRoute[]

const toGroups = (routes: readonly DesiredRoute[]): Group[] => [...Map.groupBy(routes, sourceId).values()]
const sourceId = ({ route }: DesiredRoute): string => route.source.id

/** Changes with everything that the routes put into the configuration. */
const toVersion = (group: Group): string =>
  fingerprint(group.map(({ route, profile }) => `${conditionsKey(route)}\n${profile.key}`).join('\n'))

export class Quarantine {
  /** By the id of the service or container. */
  readonly #refused = new Map<string, { readonly version: string; readonly message: string }>()

  /** Returns the routes, after closing the routes of refused services. A service is released when its routes change. */
  filter(routes: readonly DesiredRoute[]): readonly DesiredRoute[] {
    if (this.#refused.size === 0) return routes
    const groups = Map.groupBy(routes, sourceId)
    for (const [id, { version }] of this.#refused)
      if (toVersion(groups.get(id) ?? []) !== version) this.#refused.delete(id)
    return routes.map((desired) => {
      const refusal = this.#refused.get(sourceId(desired))
      return refusal === undefined ? desired : close(desired, refusal.message)
    })
  }

  /** Finds the services that HAProxy refuses, by bisection. */
  async search(routes: readonly DesiredRoute[], check: Check): Promise<void> {
    const bisect = async (groups: readonly Group[]): Promise<void> => {
      const message = await check(groups.flat())
      if (message === undefined) return
      if (groups.length > 1) {
        await bisect(groups.slice(0, groups.length >> 1))
        await bisect(groups.slice(groups.length >> 1))
        return
      }
      const [first] = groups.flat()
      if (first !== undefined) this.#refused.set(sourceId(first), { version: toVersion(groups.flat()), message })
    }
    // No service is to blame if HAProxy fails without any.
    if ((await check([])) === undefined) await bisect(toGroups(routes))
  }
}

/**
 * Makes a route respond with 503. All routes of a service are closed together, so none gets the requests of a protected
 * one.
 */
function close({ route }: DesiredRoute, message: string): DesiredRoute {
  const terms = route.router.terms.filter(isPlainTerm)
  // A router without terms would count as an internal one.
  const router = terms.length > 0 ? { ...route.router, terms } : { ...route.router, schemes: [] }
  const problem = `HAProxy refuses the routes of ${route.source.name}: ${message}`
  return { route: { ...route, router, problem, targets: [] }, profile: PLAIN_PROFILE, servers: [] }
}
