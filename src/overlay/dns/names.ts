/** Maps names to addresses for each network. Pure: built from the model and used by the DNS server. */
import { shortId } from '../../base/ids.ts'
import { addressPart } from '../ipam/cidr.ts'
import { isIpv6Text, pairedAddress, pairOf } from '../ipam/ipv6.ts'
import { backendsOf, clusterAddresses } from '../plan/desired.ts'
import { endpointAddresses, hasClusterAddresses, type Model, type SandboxRecord } from '../plan/model.ts'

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

interface NetworkNames {
  readonly name: string
  /** Whether the cluster provides the names. */
  readonly isShared: boolean
  /** Entries by name, with IPv4 and IPv6 addresses. The IPv6 addresses that `partnerOf` computes are not stored. */
  readonly entries: Map<string, Omit<NameEntry, 'addresses6'>>
  /** On overlays, returns the IPv6 address that is paired with an IPv4 address. */
  readonly partnerOf: (address: string) => string | undefined
  /** Names for PTR answers, by address. */
  readonly pointers: Map<string, string>
}

/** The names on all networks of this node, for one version of the model. */
export class NameTable {
  readonly #networks = new Map<string, NetworkNames>()
  readonly #allNames = new Set<string>()

  constructor(model: Model) {
    for (const network of [...model.networks, ...(model.cluster?.networks ?? [])]) {
      const pair = network.ipv6 && hasClusterAddresses(network) ? pairOf(network.subnets) : undefined
      const partnerOf = (address: string): string | undefined =>
        pair && pairedAddress(pair.subnet, pair.subnet6, address)
      this.#networks.set(network.id, {
        name: network.name.toLowerCase(),
        isShared: hasClusterAddresses(network),
        entries: new Map(),
        pointers: new Map(),
        partnerOf,
      })
    }
    for (const sandbox of model.sandboxes) this.#addSandbox(model, sandbox)
    this.#addCluster(model)
    for (const network of this.#networks.values()) for (const name of network.entries.keys()) this.#allNames.add(name)
  }

  #put(networkId: string, names: readonly string[], addresses: readonly string[], ttlS: number): void {
    const network = this.#networks.get(networkId)
    if (network === undefined) return
    for (const given of names) {
      const name = given.toLowerCase()
      if (name === '') continue
      const known = network.entries.get(name)
      // Several containers can share an alias. The answer then has all their addresses.
      const merged = known === undefined ? addresses : [...new Set([...known.addresses, ...addresses])]
      network.entries.set(name, { addresses: merged, ttlS: known === undefined ? ttlS : Math.min(ttlS, known.ttlS) })
    }
  }

  #putPointer(networkId: string, address: string, name: string): void {
    const network = this.#networks.get(networkId)
    for (const each of [address, network?.partnerOf(address)]) {
      if (network !== undefined && each !== undefined && !network.pointers.has(each)) network.pointers.set(each, name)
    }
  }

  #addSandbox(model: Model, sandbox: SandboxRecord): void {
    const clustered = clusterAddresses(model.cluster)
    for (const endpoint of sandbox.endpoints) {
      const isShared = endpoint.driver === 'overlay' || this.#networks.get(endpoint.networkId)?.isShared === true
      if (isShared) {
        // The cluster's state tells which tasks are serving. The short id is only known on this node.
        this.#put(endpoint.networkId, [shortId(sandbox.containerId)], [endpoint.address], BRIEF_TTL_S)
        if (clustered.has(endpoint)) continue
      }
      const addresses = isShared ? [endpoint.address] : endpointAddresses(endpoint)
      this.#put(endpoint.networkId, namesOf(sandbox, endpoint.aliases), addresses, BRIEF_TTL_S)
      for (const address of addresses) this.#putPointer(endpoint.networkId, address, sandbox.containerName)
    }
  }

  #addCluster(model: Model): void {
    const { cluster } = model
    if (cluster === undefined) return
    const backends = backendsOf(cluster)
    for (const service of cluster.services) {
      const tasks = backends.get(service)?.addresses ?? []
      const names = [service.name, ...service.aliases]
      if (service.mode === 'vip' && service.virtualAddress !== undefined) {
        this.#put(service.networkId, names, [service.virtualAddress], STABLE_TTL_S)
        this.#putPointer(service.networkId, service.virtualAddress, service.name)
      } else this.#put(service.networkId, names, tasks, BRIEF_TTL_S)
      this.#put(
        service.networkId,
        names.map((name) => `tasks.${name}`),
        tasks,
        BRIEF_TTL_S,
      )
    }
    for (const endpoint of cluster.endpoints) {
      if (!endpoint.serving) continue
      const address = addressPart(endpoint.address)
      const own = endpoint.serviceId === '' ? [endpoint.name, ...endpoint.aliases] : [endpoint.name]
      this.#put(endpoint.networkId, own, [address], BRIEF_TTL_S)
      this.#putPointer(endpoint.networkId, address, endpoint.name)
    }
  }

  #entry(networkId: string, name: string): NameEntry | undefined {
    const network = this.#networks.get(networkId)
    if (network === undefined) return undefined
    const bare = name.endsWith(`.${network.name}`) ? name.slice(0, -network.name.length - 1) : name
    const found = network.entries.get(name) ?? network.entries.get(bare)
    return (
      found && {
        addresses: found.addresses.filter((address) => !isIpv6Text(address)),
        addresses6: found.addresses.flatMap((address) =>
          isIpv6Text(address) ? address : (network.partnerOf(address) ?? []),
        ),
        ttlS: found.ttlS,
      }
    )
  }

  /**
   * Returns the entry for a name as this sandbox sees it. Its networks are searched in order, for the plain name and
   * for `<name>.<network>`. Its links come first.
   */
  lookup(sandbox: SandboxRecord, asked: string): NameEntry | undefined {
    const name = asked.toLowerCase()
    const endpoints = sandbox.endpoints.filter((endpoint) => !endpoint.ingress)
    for (const { networkId, links } of endpoints) {
      const link = links?.find(({ alias }) => alias.toLowerCase() === name)
      const found = link && this.#entry(networkId, link.name.toLowerCase())
      if (found !== undefined) return found
    }
    for (const { networkId } of endpoints) {
      const found = this.#entry(networkId, name)
      if (found !== undefined) return found
    }
    return undefined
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
 * Returns the names by which other containers on a network find this one. The hostname of a task is left out: its
 * service often has the same name, which must resolve to all tasks.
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
