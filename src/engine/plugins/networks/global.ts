/**
 * The calls that managers make to a network plugin with the scope `global`. Source: moby, libnetwork/drivers/remote.
 */
import { hasCode, ignoreFailedRequest, invalidArgument } from '../../../shared/base/errors.ts'
import type { NetworkDefinition } from '../../../overlay/contract.ts'
import { callPlugin, type PluginAddress } from '../call.ts'
import type { PluginCatalog } from '../catalog.ts'
import { nothing, object, texts } from '../shape.ts'
import { GET_SCOPE, poolsOf } from './driver.ts'

export type GlobalNetwork = Pick<NetworkDefinition, 'id' | 'subnets' | 'ipv6' | 'options' | 'global'> & {
  readonly plugin: string
}

export class GlobalDrivers {
  readonly #catalog: PluginCatalog

  constructor(catalog: PluginCatalog) {
    this.#catalog = catalog
  }

  /**
   * Returns whether a driver is a plugin of this node with the scope `global`.
   *
   * @throws invalid-argument `legacy-plugin` for such a socket plugin, as Docker does; the errors of `callPlugin`
   */
  async isGlobal(driver: string): Promise<boolean> {
    // Creating the network reports a missing plugin. For a network of the cluster, other nodes may have it.
    const plugin = await this.#catalog.find('networkdriver', driver).catch(ignoreFailedRequest)
    if (plugin === undefined || (await this.#catalog.call('networkdriver', driver, GET_SCOPE)).Scope !== 'global')
      return false
    if (this.#catalog.isManaged(driver)) return true
    throw invalidArgument(
      'legacy-plugin',
      `legacy plugin ${driver} of type NetworkDriver is not supported in swarm mode`,
      {
        hint: 'package it as a managed plugin',
      },
    )
  }

  /** Announces a network. Returns the options that the plugin wants on every node, such as the id of a segment. */
  async allocate(network: GlobalNetwork): Promise<Readonly<Record<string, string>>> {
    const pools = { IPv4Data: poolsOf(network, 4), IPv6Data: poolsOf(network, 6) }
    const body = { NetworkID: network.id, Options: network.options, ...pools }
    const call = { method: 'NetworkDriver.AllocateNetwork', body, reply: object({ Options: texts }) }
    return (await callPlugin(await this.#addressOf(network.plugin), call)).Options
  }

  /** Tells the plugin that a network was removed. A refusal is final: the plugin may no longer have the network. */
  async free({ id, plugin }: GlobalNetwork): Promise<void> {
    const call = { method: 'NetworkDriver.FreeNetwork', body: { NetworkID: id }, reply: nothing }
    await callPlugin(await this.#addressOf(plugin), call).catch((error: unknown) => {
      if (!hasCode(error, 'plugin-refused') && !hasCode(error, 'plugin-method-unknown')) throw error
    })
  }

  async #addressOf(plugin: string): Promise<PluginAddress> {
    return (await this.#catalog.find('networkdriver', plugin)).address
  }
}
