/** The networks with an IPAM plugin, during one term of a leader. Each has its own loop, so none waits for another. */
import type { Network } from '../../../proto/gen/objects.ts'
import { ipamPluginOf } from '../../shared/service-spec/plugin-names.ts'
import type { AllocationOwner, AddressOutcome, ExternalAddresses, Holding } from './allocations.ts'
import type { IpamQueries } from './ipam-queries.ts'
import { PluginNetwork, type PluginNetworkComponents } from './plugin-network.ts'

type Shared = Pick<PluginNetworkComponents, 'store' | 'clock' | 'logger' | 'lingering' | 'onResponse'>

export interface PluginNetworksComponents extends Shared {
  readonly ipam: IpamQueries
}

export class PluginNetworks implements ExternalAddresses {
  readonly #components: PluginNetworksComponents
  readonly #stopping = new AbortController()
  /** By id. A removed network stays until its plugin has everything back. */
  readonly #networks = new Map<string, { readonly plugin: string; readonly network: PluginNetwork }>()

  constructor(components: PluginNetworksComponents) {
    this.#components = components
  }

  /** Starts the network's loop at the first call. Returns false if the network has no IPAM plugin. */
  follow(stored: Network): boolean {
    const plugin = ipamPluginOf(stored.spec?.ipam?.driver?.name)?.replace(/:latest$/, '')
    if (plugin === undefined || this.#networks.has(stored.id)) return plugin !== undefined
    const components: PluginNetworkComponents = {
      ...this.#components,
      ask: (query) => this.#components.ipam.ask(query, this.#stopping.signal),
      allPools: () => this.#networksOf(plugin).flatMap(({ pools }) => pools),
      onOfferedTwice: (subnet) => {
        for (const other of this.#networksOf(plugin)) other.maybeAnnounce(subnet)
      },
      onReleased: () => {
        network.stop()
        this.#networks.delete(stored.id)
      },
    }
    const network = new PluginNetwork(components, stored)
    this.#networks.set(stored.id, { plugin, network })
    return true
  }

  remove(networkId: string): void {
    this.#networks.get(networkId)?.network.remove()
  }

  assign(networkId: string, owner: AllocationOwner, asked: string | undefined): AddressOutcome | undefined {
    return this.#networks.get(networkId)?.network.assign(owner, asked)
  }

  hold(owner: AllocationOwner, holdings: readonly Holding[]): void {
    for (const [id, { network }] of this.#networks)
      network.hold(owner, holdings.find(({ networkId }) => networkId === id)?.address)
  }

  /** Call when an owner no longer waits for any address. */
  cancel(owner: AllocationOwner): void {
    for (const { network } of this.#networks.values()) network.cancel(owner)
  }

  stop(): void {
    for (const { network } of this.#networks.values()) network.stop()
    this.#stopping.abort(new Error('this manager is no longer the leader'))
  }

  #networksOf(plugin: string): readonly PluginNetwork[] {
    return [...this.#networks.values()].filter((each) => each.plugin === plugin).map(({ network }) => network)
  }
}
