/**
 * An IPAM plugin that keeps its state in memory. It assigns from the top of a /24, and refuses what it has given out.
 */
import assert from 'node:assert/strict'
import type { PluginMethods } from './test-plugin.ts'

export interface IpamCall {
  readonly AddressSpace?: string
  readonly Pool?: string
  readonly PoolID?: string
  readonly Address?: string
  readonly Options?: Readonly<Record<string, string>>
}

export class AddressPlugin {
  /** By pool id. */
  readonly pools = new Map<string, { readonly prefix: string; readonly addresses: Set<string> }>()
  /** Addresses per pool, without the gateway. */
  capacity = 100
  #poolsCreated = 0

  readonly methods: PluginMethods<IpamCall> = {
    'IpamDriver.GetCapabilities': () => ({ RequiresRequestReplay: true }),
    'IpamDriver.GetDefaultAddressSpaces': () => ({
      LocalDefaultAddressSpace: 'node',
      GlobalDefaultAddressSpace: 'site',
    }),
    'IpamDriver.RequestPool': ({ AddressSpace, Pool, Options }) => {
      assert.equal(AddressSpace, 'site')
      const isFree = (prefix: string): boolean => ![...this.pools.values()].some((pool) => pool.prefix === prefix)
      const choices = [1, 2, 3, 4, 5].map((third) => `10.${Options?.['site'] ?? '77'}.${third}.`)
      const prefix = (Pool ? [Pool.replace('0/24', '')] : choices).find(isFree)
      assert.ok(prefix, 'the pool is taken')
      this.#poolsCreated += 1
      const PoolID = `${prefix}#${this.#poolsCreated}`
      this.pools.set(PoolID, { prefix, addresses: new Set() })
      return { PoolID, Pool: `${prefix}0/24` }
    },
    'IpamDriver.ReleasePool': ({ PoolID = '' }) => {
      assert.equal(this.pools.get(PoolID)?.addresses.size, 0, 'the pool is unknown or not empty')
      this.pools.delete(PoolID)
    },
    'IpamDriver.RequestAddress': ({ PoolID = '', Address, Options }) => {
      const { prefix, addresses } = this.pools.get(PoolID) ?? assert.fail('unknown pool')
      const range = Array.from({ length: this.capacity }, (_, at) => `${prefix}${200 - at}`)
      const choices = Address ? [Address] : Options?.['RequestAddressType'] ? [`${prefix}254`] : range
      const address = choices.find((each) => !addresses.has(each))
      assert.ok(address, Address ? 'the address is taken' : 'the pool is full')
      addresses.add(address)
      return { Address: `${address}/24` }
    },
    'IpamDriver.ReleaseAddress': ({ PoolID = '', Address = '' }) => {
      assert.ok(this.pools.get(PoolID)?.addresses.delete(Address), 'unknown address')
    },
  }

  /** Returns the addresses that are not released, sorted. */
  held(): readonly string[] {
    return [...this.pools.values()].flatMap(({ addresses }) => [...addresses]).sort()
  }
}
