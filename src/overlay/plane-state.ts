/** Holds the plane's data in memory: networks, sandboxes, the cluster's state, and recently ended endpoints. */
import { invalidArgument, notFound } from '../shared/base/errors.ts'
import { shortId } from '../shared/base/ids.ts'
import type { ClusterNetworkState, NetworkDefinition, PlaneNotice } from './contract.ts'
import { NameTable } from './dns/names.ts'
import { addressPart } from '../shared/ipam/index.ts'
import { clusterAddresses, type NetworkAddress, bridgeNameOf } from './plan/desired.ts'
import type { Model, SandboxRecord, TunnelKeys, UnroutedLinks } from './plan/model.ts'
import { findChangedEndpoints, type Endpoints } from './plan/cluster-groups.ts'
import { PlanGuard, type GuardedModel } from './plan/guard.ts'
import { DEFAULT_BRIDGE } from './model/names.ts'
import type { PlaneStore } from './store.ts'
import { RecordSet } from './plan/record-set.ts'

/**
 * How long ended endpoints are remembered. After that, no flow to them exists any more: TCP retransmits for some 15
 * minutes.
 */
const DEAD_MEMORY_MS = 15 * 60_000
/** Maximum number of remembered addresses. The oldest are dropped. */
const DEAD_LIMIT = 4_096

export interface PlaneSettings {
  readonly owner: string
  readonly defaultMtu: number
  readonly neighbourTableSize: number
  readonly directRouting: boolean
}

/** Identifies a notice. A newer notice with the same key replaces the older one. */
export interface NoticeKey {
  readonly topic: 'bridge' | 'firewall' | 'forwarding' | 'encryption' | 'mesh' | 'programming' | 'connections' | 'ports'
  /** A container's id, a port of the mesh such as `80/tcp`, or '' for the whole node. */
  readonly subject: string
}

export class PlaneState {
  readonly store: PlaneStore
  readonly #settings: PlaneSettings
  readonly networks = new Map<string, NetworkDefinition>()
  readonly #sandboxes = new Map<string, SandboxRecord>()
  readonly heldMeshPorts: Model['heldMeshPorts'] = new RecordSet(['protocol', 'publishedPort'])
  readonly #notices = new RecordSet<NoticeKey & { notice: PlaneNotice }, keyof NoticeKey>(['topic', 'subject'])
  /** Time when each endpoint ended, on the monotonic clock, by network and address. */
  readonly #dead = new RecordSet<NetworkAddress & { diedAtMs: number }, keyof NetworkAddress>(['networkId', 'address'])
  /** The same for the model. It remains one object until `#dead` changes. */
  #deadByNetwork: Model['dead'] | undefined
  /** Containers that have filled the connection table, with the time when they last did, on the monotonic clock. */
  readonly throttled = new Map<string, number>()
  unrouted: UnroutedLinks = { ip: [], ip6: [] }
  #cluster: ClusterNetworkState | undefined
  #names: NameTable | undefined
  /** The last table that was built, even if it is outdated. The next one takes over its unchanged networks. */
  #lastNames: NameTable | undefined
  #newVips = new Set<string>()
  #guard = new PlanGuard()
  defaultBridgeName = DEFAULT_BRIDGE
  pathMtu = 1500
  isBehindNat = false
  hostAddresses: readonly string[] = []
  /** Whether the kernel has WireGuard. Checked only when an encrypted network needs it. */
  encrypts = true
  #tunnelKeys: TunnelKeys | undefined

  constructor(store: PlaneStore, settings: PlaneSettings) {
    this.store = store
    this.#settings = settings
  }

  get tunnelKeys(): TunnelKeys {
    return (this.#tunnelKeys ??= this.store.tunnelKeys())
  }

  get cluster(): ClusterNetworkState | undefined {
    return this.#cluster
  }

  setCluster(cluster: ClusterNetworkState | undefined): void {
    this.#cluster = cluster
    this.#names = undefined
  }

  setGuard(guard: PlanGuard): void {
    this.#guard = guard
    this.#names = undefined
  }

  /**
   * Keeps the VIPs that `next` adds out of DNS until the kernel has their rules. The kernel would never translate a UDP
   * flow that began before.
   */
  noteNewVips(next: ClusterNetworkState | undefined): void {
    if (next?.services === this.#cluster?.services) return
    const programmed = vipsOf(this.#cluster).difference(this.#newVips)
    this.#newVips = vipsOf(next).difference(programmed)
  }

  noteProgrammedVips(programmed: ClusterNetworkState | undefined): void {
    if (this.#newVips.size === 0) return
    this.#newVips = this.#newVips.difference(vipsOf(programmed))
    this.#names = undefined
  }

  model(): GuardedModel {
    this.#deadByNetwork ??= groupAddresses(this.#dead)
    return {
      ...this.#settings,
      defaultBridgeName: this.defaultBridgeName,
      pathMtu: this.pathMtu,
      isBehindNat: this.isBehindNat,
      networks: [...this.networks.values()],
      sandboxes: [...this.#sandboxes.values()],
      cluster: this.#cluster,
      tunnelKeys: this.tunnelKeys,
      encrypts: this.encrypts,
      hostAddresses: this.hostAddresses,
      heldMeshPorts: this.heldMeshPorts,
      dead: this.#deadByNetwork,
      throttled: [...this.throttled.keys()].flatMap((id) => this.sandbox(id)?.endpoints ?? []),
      unrouted: this.unrouted,
      guard: this.#guard,
    }
  }

  names(): NameTable {
    this.#names ??= new NameTable(this.model(), this.#newVips, this.#lastNames)
    this.#lastNames = this.#names
    return this.#names
  }

  /** The last table that `names` could build. */
  get lastNames(): NameTable | undefined {
    return this.#lastNames
  }

  sandbox(containerId: string): SandboxRecord | undefined {
    return this.#sandboxes.get(containerId)
  }

  sandboxes(): readonly SandboxRecord[] {
    return [...this.#sandboxes.values()]
  }

  /** Stores a record in memory and on disk. */
  putSandbox(record: SandboxRecord): void {
    this.store.saveSandbox(record)
    this.#sandboxes.set(record.containerId, record)
    this.#names = undefined
  }

  /** Forgets a sandbox. The caller removes its file. */
  dropSandbox(containerId: string): void {
    this.#sandboxes.delete(containerId)
    this.clearNotice({ topic: 'ports', subject: containerId })
    this.#names = undefined
  }

  putNetwork(network: NetworkDefinition): void {
    this.networks.set(network.id, network)
    this.#saveNetworks()
  }

  dropNetwork(id: string): void {
    this.networks.delete(id)
    this.#saveNetworks()
  }

  #saveNetworks(): void {
    this.#names = undefined
    this.store.saveNetworks([...this.networks.values()])
  }

  /** Returns the names of the links that this node creates for its networks and sandboxes. */
  madeLinks(): { readonly bridges: ReadonlySet<string>; readonly ports: ReadonlySet<string> } {
    const local = [...this.networks.values()].filter(
      (network) => network.driver === 'bridge' && !network.externalBridge,
    )
    const ports = this.sandboxes().flatMap((sandbox) => sandbox.endpoints.map((endpoint) => endpoint.hostInterface))
    return { bridges: new Set(local.map((network) => bridgeNameOf(this, network))), ports: new Set(ports) }
  }

  /** Returns every network that a sandbox of this node can use. */
  allNetworks(): readonly NetworkDefinition[] {
    return [
      ...this.networks.values(),
      ...[...(this.#cluster?.networks ?? []), ...(this.#cluster?.templates ?? [])].filter(
        (network) => !this.networks.has(network.id),
      ),
    ]
  }

  /**
   * Finds a network by id, by name, or by the unique start of an id, in this order.
   *
   * @throws invalid-argument `network-ambiguous` if several ids have the prefix
   */
  find(reference: string): NetworkDefinition | undefined {
    const all = this.allNetworks()
    const exact = all.find((network) => network.id === reference) ?? all.find((network) => network.name === reference)
    if (exact !== undefined || reference === '') return exact
    const matches = all.filter((network) => network.id.startsWith(reference))
    if (matches.length > 1)
      throw invalidArgument(
        'network-ambiguous',
        `network ${reference} is ambiguous (${matches.length} matches found on ID prefix)`,
      )
    return matches[0]
  }

  /** @throws not-found `network-not-found`; invalid-argument `network-ambiguous` */
  require(reference: string): NetworkDefinition {
    const network = this.find(reference)
    if (network === undefined)
      throw notFound('network-not-found', `network ${reference} not found`, { facts: { reference } })
    return network
  }

  /**
   * Records the endpoints of `before` that are missing in `after`. Forgets addresses that are in use again.
   *
   * @returns the newly ended endpoints, whose flows must end
   */
  noteEndedEndpoints(
    before: ClusterNetworkState | undefined,
    after: ClusterNetworkState | undefined,
    nowMs: number,
  ): Endpoints {
    const { earlier, later } = findChangedEndpoints(before, after)
    const liveAddresses = clusterAddresses(later)
    const died: Endpoints[number][] = []
    for (const endpoint of earlier) {
      const entry = { networkId: endpoint.networkId, address: addressPart(endpoint.address), diedAtMs: nowMs }
      if (liveAddresses.has(entry) || this.#dead.has(entry)) continue
      this.#dead.add(entry)
      this.#deadByNetwork = undefined
      died.push(endpoint)
    }
    for (const entry of liveAddresses) this.#forgetEnded(entry)
    // This keeps the limit. The audit forgets the old ones in any case.
    if (died.length > 0) this.forgetEndedEndpoints(nowMs)
    return died
  }

  /** Forgets endpoints that ended long ago. Returns true when the rules must be updated for this. */
  forgetEndedEndpoints(nowMs: number): boolean {
    const oldestFirst = [...this.#dead].sort((left, right) => left.diedAtMs - right.diedAtMs)
    const excess = oldestFirst.length - DEAD_LIMIT
    const forgotten = oldestFirst.filter(({ diedAtMs }, index) => index < excess || nowMs - diedAtMs > DEAD_MEMORY_MS)
    for (const entry of forgotten) this.#forgetEnded(entry)
    return forgotten.length > 0
  }

  #forgetEnded(entry: NetworkAddress): void {
    if (!this.#dead.has(entry)) return
    this.#dead.delete(entry)
    this.#deadByNetwork = undefined
  }

  notice(key: NoticeKey, notice: PlaneNotice): void {
    this.#notices.add({ ...key, notice })
  }

  clearNotice(key: NoticeKey): void {
    this.#notices.delete(key)
  }

  noticeKeys(topic: NoticeKey['topic']): readonly NoticeKey[] {
    return [...this.#notices].filter((key) => key.topic === topic)
  }

  notices(): readonly PlaneNotice[] {
    const disconnected = Array.from(this.store.corruptSandboxes, shortId).map((id) => ({
      code: 'record-quarantined',
      message: `container ${id} has lost its networks, because their record is corrupt: run "docker restart ${id}"`,
    }))
    return [...Array.from(this.#notices, ({ notice }) => notice), ...disconnected]
  }
}

function groupAddresses(entries: Iterable<NetworkAddress>): Model['dead'] {
  const groups = Map.groupBy(entries, ({ networkId }) => networkId)
  return new Map(groups.entries().map(([networkId, group]) => [networkId, group.map(({ address }) => address)]))
}

const vipsOf = (cluster: ClusterNetworkState | undefined): Set<string> =>
  new Set(cluster?.services.flatMap((service) => service.virtualAddress ?? []))
