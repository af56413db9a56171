/**
 * Maps names to addresses for each network. Pure: built from the model and used by the DNS server.
 *
 * Several services and containers can claim one name. A client then gets, in this order: the claims of its own stack,
 * the claims with the best `Rank`, and those on its first network. The addresses of equal claims are joined.
 *
 * A deployer may choose any alias on a network of its own, and an admin may add other stacks to that network later. So for
 * those stacks, its aliases and hostnames come last, and cannot stand for a domain or for the full name of a service.
 */
import { shortId } from '../../shared/base/ids.ts'
import type { ClusterNetworkState } from '../contract.ts'
import { addressPart } from '../../shared/ipam/cidr.ts'
import { isIpv6Text, pairedAddress, pairOf } from '../../shared/ipam/ipv6.ts'
import { clusterAddresses } from '../plan/desired.ts'
import {
  endpointAddresses,
  hasClusterAddresses,
  isDefaultBridge,
  type Model,
  type SandboxRecord,
} from '../plan/model.ts'
import { backendsOf } from '../plan/rules-input.ts'

/** Docker's time to live for names whose address does not change. */
const STABLE_TTL_S = 600
/** Time to live for addresses of tasks and containers, which can be reused. */
const BRIEF_TTL_S = 5

export interface NameEntry {
  readonly addresses: readonly string[]
  /** IPv6 addresses; empty when the network has none. */
  readonly addresses6: readonly string[]
  readonly ttlS: number
}

/** A lower rank wins. Hostnames also resolve before a task is healthy, because peers may need each other for that. */
const Rank = { NAME: 0, HOSTNAME: 1, HOSTNAME_NOT_SERVING: 2 } as const

interface Claim {
  readonly rank: (typeof Rank)[keyof typeof Rank]
  /** Name of the stack or Compose project, if any. */
  readonly stack: string | undefined
  /** Whether a deployer has made the claim. */
  readonly confined?: boolean | undefined
  /** IPv4 and IPv6 addresses, except those that `partnerOf` computes. */
  readonly addresses: readonly string[]
  readonly ttlS: number
}

interface NetworkNames {
  readonly name: string
  /** Whether the cluster provides the names. */
  readonly isShared: boolean
  readonly claims: Map<string, Claim[]>
  /** On overlays, returns the IPv6 address that is paired with an IPv4 address. */
  readonly partnerOf: (address: string) => string | undefined
  /** Names for PTR answers, by address. */
  readonly pointers: Map<string, string>
}

function isOpenToOthers({ confined, stack }: Claim, name: string): boolean {
  const plain = name.replace(/^tasks\./, '')
  return !confined || plain.startsWith(`${stack?.toLowerCase() ?? ''}_`) || !/[._]/.test(plain)
}

/** The names on all networks of this node, for one version of the model. */
export class NameTable {
  readonly #networks = new Map<string, NetworkNames>()
  /** Has no hostnames: a task may have its node's hostname, which other networks must still look up outside. */
  readonly #allNames = new Set<string>()
  readonly #stacksOfTasks = new Map<string, string | undefined>()
  readonly #confinedTasks = new Set<string>()

  /** @param newVips VIPs that the kernel does not translate yet. Their names have no address */
  constructor(model: Model, newVips: ReadonlySet<string> = new Set()) {
    for (const network of [...model.networks, ...(model.cluster?.networks ?? [])]) {
      // As in Docker, the default bridge has no names.
      if (isDefaultBridge(network)) continue
      const pair = network.ipv6 && hasClusterAddresses(network) ? pairOf(network.subnets) : undefined
      const partnerOf = (address: string): string | undefined =>
        pair && pairedAddress(pair.subnet, pair.subnet6, address)
      this.#networks.set(network.id, {
        name: network.name.toLowerCase(),
        isShared: hasClusterAddresses(network),
        claims: new Map(),
        pointers: new Map(),
        partnerOf,
      })
    }
    if (model.cluster !== undefined) {
      this.#addServices(model.cluster, newVips)
      this.#addEndpoints(model.cluster)
    }
    const clustered = clusterAddresses(model.cluster)
    for (const sandbox of model.sandboxes) this.#addSandbox(sandbox, clustered)
  }

  #put(networkId: string, names: readonly string[], claim: Claim): void {
    const claims = this.#networks.get(networkId)?.claims
    if (claims === undefined) return
    for (const given of names) {
      const name = given.toLowerCase()
      if (name === '') continue
      if (claim.rank === Rank.NAME) this.#allNames.add(name)
      const others = claims.get(name)
      if (others === undefined) claims.set(name, [claim])
      else others.push(claim)
    }
  }

  #putPointer(networkId: string, address: string, name: string): void {
    const network = this.#networks.get(networkId)
    for (const each of [address, network?.partnerOf(address)]) {
      if (network !== undefined && each !== undefined && !network.pointers.has(each)) network.pointers.set(each, name)
    }
  }

  /** A task that an earlier build has started has its stack only in the cluster's state. */
  #stackOf(sandbox: SandboxRecord): string | undefined {
    return this.#stacksOfTasks.get(sandbox.taskId) || sandbox.stack
  }

  #addSandbox(sandbox: SandboxRecord, clustered: ReturnType<typeof clusterAddresses>): void {
    for (const endpoint of sandbox.endpoints) {
      const { networkId } = endpoint
      const isShared = endpoint.driver === 'overlay' || this.#networks.get(networkId)?.isShared === true
      const addresses = isShared ? [endpoint.address] : endpointAddresses(endpoint)
      const confined = this.#confinedTasks.has(sandbox.taskId)
      const claim = { stack: this.#stackOf(sandbox), confined, addresses, ttlS: BRIEF_TTL_S }
      // This node knows these names before the managers do.
      const hostnames = [sandbox.hostname, shortId(sandbox.containerId)]
      this.#put(networkId, hostnames, { ...claim, rank: Rank.HOSTNAME_NOT_SERVING })
      // The cluster's state tells which tasks are serving.
      if (isShared && clustered.has(endpoint)) continue
      this.#put(networkId, namesOf(sandbox, endpoint.aliases), { ...claim, rank: Rank.NAME })
      for (const address of addresses) this.#putPointer(networkId, address, sandbox.containerName)
    }
  }

  #addServices(cluster: ClusterNetworkState, newVips: ReadonlySet<string>): void {
    const backends = backendsOf(cluster)
    for (const service of cluster.services) {
      const { networkId, stack, confined, virtualAddress: vip } = service
      const tasks = {
        rank: Rank.NAME,
        stack,
        confined,
        addresses: backends.get(service)?.addresses ?? [],
        ttlS: BRIEF_TTL_S,
      }
      const names = [service.name, ...service.aliases]
      if (service.mode === 'vip' && vip !== undefined) {
        this.#put(networkId, names, { ...tasks, addresses: newVips.has(vip) ? [] : [vip], ttlS: STABLE_TTL_S })
        this.#putPointer(networkId, vip, service.name)
      } else this.#put(networkId, names, tasks)
      this.#put(
        networkId,
        names.map((name) => `tasks.${name}`),
        tasks,
      )
    }
  }

  #addEndpoints(cluster: ClusterNetworkState): void {
    for (const endpoint of cluster.endpoints) {
      const { networkId, name, stack, confined, serving, hostnames = [] } = endpoint
      const address = addressPart(endpoint.address)
      const claim = { stack, confined, addresses: [address], ttlS: BRIEF_TTL_S }
      const aliases = serving && endpoint.serviceId === '' ? endpoint.aliases : []
      this.#put(networkId, [name, ...aliases], { ...claim, rank: serving ? Rank.NAME : Rank.HOSTNAME_NOT_SERVING })
      this.#put(networkId, hostnames, { ...claim, rank: serving ? Rank.HOSTNAME : Rank.HOSTNAME_NOT_SERVING })
      this.#putPointer(networkId, address, name)
      this.#stacksOfTasks.set(endpoint.taskId, stack)
      if (confined) this.#confinedTasks.add(endpoint.taskId)
    }
  }

  /** Returns the entry for a plain name or `<name>.<network>`, as a client in this stack sees it on these networks. */
  #entry(networkIds: readonly string[], name: string, stack: string | undefined): NameEntry | undefined {
    const all = networkIds.flatMap((id) => {
      const network = this.#networks.get(id)
      if (network === undefined) return []
      const bare = name.endsWith(`.${network.name}`) ? name.slice(0, -network.name.length - 1) : name
      const claimed = network.claims.has(name) ? name : bare
      const claims = (network.claims.get(claimed) ?? []).map((claim) => ({ ...claim, network }))
      return claims.filter((claim) => claim.stack === stack || isOpenToOthers(claim, claimed))
    })
    const own = stack ? all.filter((claim) => claim.stack === stack) : []
    const candidates = [own, all.filter(({ confined }) => !confined)].find((each) => each.length > 0) ?? all
    const [best] = candidates.toSorted((left, right) => left.rank - right.rank)
    if (best === undefined) return undefined
    const equal = candidates.filter(({ rank, network }) => rank === best.rank && network === best.network)
    const addresses = [...new Set(equal.flatMap((claim) => claim.addresses))]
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
    return this.#entry(
      endpoints.map(({ networkId }) => networkId),
      name,
      stack,
    )
  }

  /** Returns the name `<name>.<network>` for an address on one of the sandbox's networks. */
  pointer(sandbox: SandboxRecord, address: string): string | undefined {
    for (const endpoint of sandbox.endpoints) {
      const network = this.#networks.get(endpoint.networkId)
      const name = network?.pointers.get(address)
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
    if (name.startsWith('tasks.') && this.#allNames.has(name)) return true
    if (!name.includes('.')) return this.#allNames.has(name)
    for (const network of this.#networks.values()) {
      if (
        !network.name.includes('.') &&
        name.endsWith(`.${network.name}`) &&
        this.#allNames.has(name.slice(0, -network.name.length - 1))
      )
        return true
    }
    return false
  }
}

/**
 * Returns the names by which other containers on a network find this one. The hostname of a task is left out: it
 * has a lower rank, because its service often has the same name.
 */
export function namesOf(
  {
    containerName,
    containerId,
    hostname,
    taskId,
  }: Pick<SandboxRecord, 'containerName' | 'containerId' | 'hostname' | 'taskId'>,
  aliases: readonly string[],
): readonly string[] {
  return [...new Set([containerName, ...aliases, shortId(containerId), ...(taskId === '' ? [hostname] : [])])].filter(
    (name) => name !== '',
  )
}
