/**
 * Maps names to addresses for each network. Pure: built from the model and used by the DNS server.
 *
 * Several services and containers can claim one name. A client then gets, in this order: the claims of its own stack,
 * the claims with the best `Rank`, and those on its first network. The addresses of equal claims are joined.
 *
 * A deployer may choose any alias on a network of its own, and an admin may add other stacks to that network later. So
 * for those stacks, its aliases and hostnames come last. They see none that could stand for a domain, for the full name
 * of a service, or for a replica as Compose names it (`isPublicAlias`).
 */
import { isPublicAlias } from '../../shared/base/stack-labels.ts'
import { isIpv6Text } from '../../shared/ipam/ipv6.ts'
import { gatewayEndpoint, isDefaultBridge, type Model, type SandboxRecord } from '../plan/model.ts'
import { endpointsOn, servicesOn } from '../plan/cluster-groups.ts'
import { guardOf } from '../plan/guard.ts'
import { isSameData } from '../plan/same-data.ts'
import { BRIEF_TTL_S, NetworkNames, STABLE_TTL_S, type NameClaim, type LocalMember } from './network-names.ts'

export interface NameEntry {
  readonly addresses: readonly string[]
  /** IPv6 addresses; empty when the network has none. */
  readonly addresses6: readonly string[]
  readonly ttlS: number
}

function isOpenToOthers({ confined, stack }: NameClaim, name: string): boolean {
  return !confined || isPublicAlias(stack ?? '', name.replace(/^tasks\./, ''))
}

/** The names on all networks of this node, for one version of the model. */
export class NameTable {
  readonly #networks = new Map<string, NetworkNames>()
  readonly #stacksOfTasks = new Map<string, string | undefined>()
  readonly #confinedTasks = new Set<string>()

  /**
   * @param newVips VIPs that the kernel does not translate yet. Their names have no address
   * @param previous a table from which the unchanged networks are taken
   */
  constructor(model: Model, newVips: ReadonlySet<string> = new Set(), previous?: NameTable) {
    const { cluster } = model
    const guard = guardOf(model)
    const localTasks = new Set(model.sandboxes.map(({ taskId }) => taskId))
    const localEndpoints = cluster?.endpoints.filter(({ taskId }) => localTasks.has(taskId)) ?? []
    for (const { taskId, stack, confined } of localEndpoints) {
      this.#stacksOfTasks.set(taskId, stack)
      if (confined) this.#confinedTasks.add(taskId)
    }
    const members = model.sandboxes.flatMap((sandbox) => this.#toMembers(sandbox))
    const membersByNetwork = Map.groupBy(members, ({ endpoint }) => endpoint.networkId)
    for (const network of [...model.networks, ...(cluster?.networks ?? [])]) {
      // As in Docker, the default bridge has no names.
      if (isDefaultBridge(network)) continue
      const services = servicesOn(cluster, network.id)
      const sources = {
        network,
        services,
        newVips: services.flatMap(({ virtualAddress }) => virtualAddress ?? []).filter((vip) => newVips.has(vip)),
        endpoints: endpointsOn(cluster, network.id),
        members: membersByNetwork.get(network.id) ?? [],
      }
      const known = previous === undefined ? undefined : previous.#networks.get(network.id)
      const isCurrent = known?.guard === guard && isSameData(known.sources, sources)
      const collect = () => (isCurrent ? known : new NetworkNames(sources, guard))
      const names = guard.attempt({ type: 'network', id: network.id }, collect) ?? known
      if (names !== undefined) this.#networks.set(network.id, names)
    }
  }

  /** A task that an earlier build has started has its stack only in the cluster's state. */
  #stackOf(sandbox: SandboxRecord): string | undefined {
    return this.#stacksOfTasks.get(sandbox.taskId) || sandbox.stack
  }

  #toMembers(sandbox: SandboxRecord): readonly LocalMember[] {
    const stack = this.#stackOf(sandbox)
    const confined = this.#confinedTasks.has(sandbox.taskId)
    return sandbox.endpoints.map((endpoint) => ({ sandbox, endpoint, stack, confined }))
  }

  #hasName(name: string): boolean {
    return this.#networks.values().some((network) => network.hasName(name))
  }

  /**
   * Returns the entry for a plain name or `<name>.<network>`, as a client in this stack sees it on these networks.
   *
   * @param omittedId a service whose claim counts, but whose addresses are left out
   */
  #entry(
    networkIds: readonly string[],
    name: string,
    stack: string | undefined,
    omittedId = '',
  ): NameEntry | undefined {
    const all = networkIds.flatMap((id) => {
      const network = this.#networks.get(id)
      if (network === undefined) return []
      const bare = name.endsWith(`.${network.name}`) ? name.slice(0, -network.name.length - 1) : name
      const claimed = network.claimsOf(name).length > 0 ? name : bare
      const claims = network.claimsOf(claimed).map((claim) => ({ ...claim, network }))
      return claims.filter((claim) => claim.stack === stack || isOpenToOthers(claim, claimed))
    })
    const own = stack ? all.filter((claim) => claim.stack === stack) : []
    const candidates = [own, all.filter(({ confined }) => !confined)].find((each) => each.length > 0) ?? all
    const [best] = candidates.toSorted((left, right) => left.rank - right.rank)
    if (best === undefined) return undefined
    const equal = candidates.filter(({ rank, network }) => rank === best.rank && network === best.network)
    const addresses = [...new Set(equal.flatMap((claim) => (claim.serviceId === omittedId ? [] : claim.addresses)))]
    return {
      addresses: addresses.filter((address) => !isIpv6Text(address)),
      addresses6: addresses.flatMap((address) =>
        isIpv6Text(address) ? address : (best.network.partnerOf(address) ?? []),
      ),
      ttlS: equal.some(({ ttlS }) => ttlS === BRIEF_TTL_S) ? BRIEF_TTL_S : STABLE_TTL_S,
    }
  }

  /** Returns the entry for a name as this sandbox sees it. Its links come first. */
  lookup(sandbox: SandboxRecord, asked: string): NameEntry | undefined {
    const name = asked.toLowerCase()
    const stack = this.#stackOf(sandbox)
    const endpoints = sandbox.endpoints.filter((endpoint) => !endpoint.ingress)
    for (const { networkId, links } of endpoints) {
      const link = links?.find(({ alias }) => alias.toLowerCase() === name)
      const found = link && this.#entry([networkId], link.name.toLowerCase(), stack)
      if (found !== undefined) return found
    }
    const networkIds = endpoints.map(({ networkId }) => networkId)
    return this.#ownEntry(sandbox, name, stack) ?? this.#entry(networkIds, name, stack)
  }

  /** Returns the task's own address, if the name stands for that, and those of the peers that share the name. */
  #ownEntry({ taskId, endpoints }: SandboxRecord, name: string, stack: string | undefined): NameEntry | undefined {
    const named = endpoints.filter(
      ({ networkId, ingress }) => !ingress && this.#networks.get(networkId)?.ownNames.get(taskId)?.names.includes(name),
    )
    // Published ports and routes lead to the address with the default route, so a server must bind to that.
    const own = gatewayEndpoint(named) ?? named[0]
    if (own === undefined) return undefined
    const network = this.#networks.get(own.networkId)
    const peers = this.#entry([own.networkId], name, stack, network?.ownNames.get(taskId)?.replacedServiceId)
    const addresses = [...new Set([own.address, ...(peers?.addresses ?? [])])]
    return { addresses, addresses6: addresses.flatMap((each) => network?.partnerOf(each) ?? []), ttlS: BRIEF_TTL_S }
  }

  /** Returns the name `<name>.<network>` for an address on one of the sandbox's networks. */
  pointer(sandbox: SandboxRecord, address: string): string | undefined {
    for (const endpoint of sandbox.endpoints) {
      const network = this.#networks.get(endpoint.networkId)
      const name = network?.pointerOf(address)
      if (network !== undefined && name !== undefined) return `${name}.${network.name}`
    }
    return undefined
  }

  /**
   * Returns true if any network of this node has the name. If `lookup` has not found it, it is on a network that the
   * sandbox is not on, and the query must not be forwarded. The exception is a name with dots, such as the alias
   * `api.example.com`, which may also exist in public DNS.
   */
  isPrivate(asked: string): boolean {
    const name = asked.toLowerCase()
    if (name.startsWith('tasks.') && this.#hasName(name)) return true
    if (!name.includes('.')) return this.#hasName(name)
    for (const network of this.#networks.values()) {
      if (
        !network.name.includes('.') &&
        name.endsWith(`.${network.name}`) &&
        this.#hasName(name.slice(0, -network.name.length - 1))
      )
        return true
    }
    return false
  }
}
