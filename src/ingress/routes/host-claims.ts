/**
 * A grant such as `*.example.org` gives a deployer only the hosts that no other stack names. The leader refuses a
 * deployer that comes second. If the deployer was first, its routes lose those hosts here, on every node.
 */
import type { Router } from './labels.ts'
import type { RouteSource } from './route.ts'
import { escapePattern } from './pattern.ts'
import { hostOf, wildcardFor, type Condition, type Term } from './rule.ts'

/** The hosts that a wildcard has lost share patterns of this size, because each condition costs time in every request. */
const HOSTS_PER_PATTERN = 100

/** Returns whether the source has the host only through a grant with a wildcard. */
const isBorrowed = ({ grants }: RouteSource, host: string): boolean => grants?.hosts.includes(host) === false

export class HostClaims {
  /** The claims for `shop.example.org` and for `*.example.org` are both listed under `*.example.org`. */
  readonly #claims: ReadonlyMap<string, readonly { readonly host: string; readonly owner?: RouteSource }[]>

  /** @param reserved hosts that belong to the cluster itself */
  constructor(sources: readonly RouteSource[], reserved: readonly string[]) {
    const owners = sources.some(({ grants }) => grants !== undefined) ? sources : []
    const named = owners.flatMap((owner) =>
      owner.declarations.routers.flatMap(({ terms }) =>
        terms.flatMap((term) => hostOf(term) ?? []).flatMap((host) => (isBorrowed(owner, host) ? [] : { host, owner })),
      ),
    )
    this.#claims = Map.groupBy([...named, ...reserved.map((host) => ({ host }))], ({ host }) => wildcardFor(host))
  }

  /** Returns the router without the hosts of other stacks. It is the same object if it loses none. */
  restrict(source: RouteSource, router: Router): Router {
    if (source.grants === undefined) return router
    const lostHosts = new Set<string>()
    const terms = router.terms.flatMap((term): readonly Term[] => {
      const host = hostOf(term)
      const rivals = host !== undefined && isBorrowed(source, host) ? this.#findRivals(source, host) : []
      if (host === undefined || rivals.length === 0) return [term]
      const isLost = rivals.includes(host) || rivals.includes(wildcardFor(host))
      for (const each of isLost ? [host] : rivals) lostHosts.add(each)
      return isLost ? [] : [[...term, ...excluding(rivals)]]
    })
    if (lostHosts.size === 0) return router
    // A router without terms would count as an internal one.
    const rest = terms.length > 0 ? { terms } : { schemes: [], overHttps: undefined }
    return { ...router, ...rest, lostHosts: [...lostHosts] }
  }

  #findRivals({ grants }: RouteSource, host: string): readonly string[] {
    const rivals = (this.#claims.get(wildcardFor(host)) ?? []).filter(
      ({ host: other, owner }) =>
        (other === host || other.startsWith('*.') || host.startsWith('*.')) &&
        !(owner?.kind === 'service' && grants?.stacks.includes(owner.stack)),
    )
    return [...new Set(rivals.map((rival) => rival.host))].sort()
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
