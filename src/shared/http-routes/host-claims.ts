/**
 * A grant such as `*.example.org` gives a deployer only the hosts that no other stack names. The leader refuses a
 * deployer that comes second. If the deployer was first, its routes lose those hosts here, on every node.
 */
import type { Router } from './labels.ts'
import type { RouteSource } from './route.ts'
import { escapePattern } from './pattern.ts'
import { hostOf, wildcardFor, type Condition, type Term } from './rule.ts'

/**
 * The hosts that a wildcard has lost share patterns of this size, because each condition costs time in every request.
 */
const HOSTS_PER_PATTERN = 100
/** Each wildcard in the rules of a service repeats the hosts below it. Beyond this sum, it is lost as a whole. */
const EXCLUSION_LIMIT = 4_000

/** Returns whether the source has the host only through a grant with a wildcard. */
const isBorrowed = ({ grants }: RouteSource, host: string): boolean => grants?.hosts.includes(host) === false

/** Use each instance for one pass over the routers, because it counts their exclusions. */
export class HostClaims {
  /** The stacks that name each host. '' stands for all that are no service's stack. */
  readonly #stacks = new Map<string, Set<string>>()
  /** The named hosts, by the wildcard that matches them. */
  readonly #hosts: ReadonlyMap<string, readonly string[]>
  readonly #exclusions = new Map<RouteSource, number>()

  /** @param reserved hosts that belong to the cluster itself */
  constructor(sources: readonly RouteSource[], reserved: readonly string[]) {
    const add = (host: string, stack: string): unknown =>
      this.#stacks.set(host, (this.#stacks.get(host) ?? new Set<string>()).add(stack))
    for (const host of reserved) add(host, '')
    for (const owner of sources.some(({ grants }) => grants !== undefined) ? sources : []) {
      const hosts = owner.declarations.routers.flatMap(({ terms }) => terms.flatMap((term) => hostOf(term) ?? []))
      for (const host of hosts) if (!isBorrowed(owner, host)) add(host, owner.kind === 'service' ? owner.stack : '')
    }
    this.#hosts = Map.groupBy([...this.#stacks.keys()].sort(), wildcardFor)
  }

  /** Returns whether the source has the host only through a wildcard grant, and another stack names it. */
  hasLost(source: RouteSource, host: string): boolean {
    return isBorrowed(source, host) && [host, wildcardFor(host)].some((each) => this.#isTaken(source, each))
  }

  #isTaken({ grants }: RouteSource, host: string): boolean {
    return (
      this.#stacks
        .get(host)
        ?.values()
        .some((stack) => grants?.stacks.includes(stack) !== true) === true
    )
  }

  /** Returns the router without the hosts of other stacks. It is the same object if it loses none. */
  restrict(source: RouteSource, router: Router): Router {
    if (source.grants === undefined) return router
    const lostHosts = new Set<string>()
    const terms = router.terms.flatMap((term): readonly Term[] => {
      const host = hostOf(term)
      if (host === undefined || !isBorrowed(source, host)) return [term]
      const below = this.#hosts.get(host) ?? []
      const isLost = this.hasLost(source, host) || !this.#mayExclude(source, below.length)
      const lost = isLost ? [host] : below.filter((each) => this.#isTaken(source, each))
      for (const each of lost) lostHosts.add(each)
      return isLost ? [] : [[...term, ...excluding(lost)]]
    })
    if (lostHosts.size === 0) return router
    // A router without terms would count as an internal one.
    const rest = terms.length > 0 ? { terms } : { schemes: [], overHttps: undefined }
    return { ...router, ...rest, lostHosts: [...lostHosts] }
  }

  #mayExclude(source: RouteSource, count: number): boolean {
    const total = (this.#exclusions.get(source) ?? 0) + count
    if (total <= EXCLUSION_LIMIT) this.#exclusions.set(source, total)
    return total <= EXCLUSION_LIMIT
  }
}

function excluding(hosts: readonly string[]): readonly Condition[] {
  const groups = Map.groupBy(hosts, (_, at) => Math.floor(at / HOSTS_PER_PATTERN))
  return [...groups.values()].map((group) => ({
    subject: 'host',
    name: '',
    test: 'regexp',
    value: `^(?:${group.map(escapePattern).join('|')})$`,
    negated: true,
  }))
}
