/**
 * Assigns the addresses of local networks. Has one address space for each subnet, filled from the existing sandboxes.
 */
import { conflict, invalidArgument, resourceExhausted } from '../base/errors.ts'
import { shortId } from '../base/ids.ts'
import type { Ipv6State, NetworkDefinition } from './contract.ts'
import {
  AddressSpace,
  addressPart,
  containsAddress,
  containsAddress6,
  formatAddress6,
  pairedAddress,
  pairedAddress4,
  pairOf,
  parseAddress,
  parseAddress6,
  parseCidr,
  prefixSize,
} from './ipam/index.ts'

interface Assigned {
  readonly address: string
  readonly prefixLength: number
  readonly gateway: string
  readonly ipv6?: Ipv6State
}

export class AddressBook {
  /** IPv6 addresses in use, by network id. */
  readonly #used6 = new Map<string, Set<string>>()
  readonly #spaces = new Map<string, readonly { readonly space: AddressSpace; readonly gateway: string }[]>()

  #of(network: NetworkDefinition): readonly { readonly space: AddressSpace; readonly gateway: string }[] {
    let spaces = this.#spaces.get(network.id)
    if (spaces === undefined) {
      spaces = network.subnets.flatMap((definition) => {
        const subnet = parseCidr(definition.subnet)
        if (subnet === undefined) return []
        const gateway = definition.gateway ?? ''
        const used = [
          ...(gateway === '' ? [] : [gateway]),
          ...Object.values(definition.reserved ?? {}).map(addressPart),
        ]
        const range = definition.range === undefined ? undefined : parseCidr(definition.range)
        return [{ gateway, space: new AddressSpace({ subnet, used, ...(range === undefined ? {} : { range }) }) }]
      })
      this.#spaces.set(network.id, spaces)
    }
    return spaces
  }

  /**
   * Assigns the requested addresses, or the next free ones. By default, the IPv6 address is the one paired with the
   * IPv4 address. If it is in use, the next free address after all paired ones is taken.
   *
   * @throws conflict `address-in-use`; invalid-argument `address-outside`; resource-exhausted `addresses-exhausted`
   */
  assign(network: NetworkDefinition, asked: string | undefined, asked6?: string): Assigned {
    const requested = asked6 === undefined || asked6 === '' ? undefined : addressPart(asked6)
    const pair = network.ipv6 ? pairOf(network.subnets) : undefined
    if (pair === undefined) {
      if (requested !== undefined) throw outside(requested)
      return this.#assign4(network, asked)
    }
    const used = this.#used6.get(network.id) ?? new Set(reservedOf(network))
    this.#used6.set(network.id, used)
    const value = requested === undefined ? undefined : parseAddress6(requested)
    if (requested !== undefined && (value === undefined || !containsAddress6(pair.subnet6, value)))
      throw outside(requested)
    const exact = value === undefined ? undefined : formatAddress6(value)
    if (exact !== undefined && used.has(exact))
      throw conflict('address-in-use', 'Address already in use', { facts: { address: exact } })
    const partner =
      exact === undefined || asked !== undefined ? undefined : pairedAddress4(pair.subnet, pair.subnet6, exact)
    const isFree = partner !== undefined && this.#of(network).some(({ space }) => space.isFree(partner))
    const assigned = this.#assign4(network, isFree ? partner : asked)
    let address = exact ?? pairedAddress(pair.subnet, pair.subnet6, assigned.address) ?? ''
    // A container has requested the paired address. Take the next free one after all paired addresses.
    for (let next = pair.subnet6.base + BigInt(prefixSize(pair.subnet.prefixLength)); used.has(address); next += 1n)
      address = formatAddress6(next)
    used.add(address)
    const gateway = network.subnets.find((subnet) => subnet.subnet.includes(':'))?.gateway ?? ''
    return { ...assigned, ipv6: { address, prefixLength: pair.subnet6.prefixLength, gateway } }
  }

  #assign4(network: NetworkDefinition, asked: string | undefined): Assigned {
    const spaces = this.#of(network)
    for (const { space, gateway } of spaces) {
      const prefixLength = space.subnet.prefixLength
      if (asked === undefined || asked === '') {
        const address = space.allocate()
        if (address !== undefined) return { address, prefixLength, gateway }
        continue
      }
      const value = parseAddress(addressPart(asked))
      if (value === undefined || !containsAddress(space.subnet, value)) continue
      if (space.take(addressPart(asked)) === 'in-use')
        throw conflict('address-in-use', 'Address already in use', { facts: { address: asked } })
      return { address: addressPart(asked), prefixLength, gateway }
    }
    if (asked !== undefined && asked !== '') throw outside(asked)
    const message = `no available IPv4 addresses on this network's address pools: ${network.name} (${shortId(network.id)})`
    throw resourceExhausted('addresses-exhausted', message)
  }

  release(network: NetworkDefinition, address: string, address6?: string): void {
    if (address6 !== undefined) this.#used6.get(network.id)?.delete(address6)
    for (const { space } of this.#of(network)) space.release(address)
  }

  /** Forgets a network that was removed. */
  forget(networkId: string): void {
    this.#spaces.delete(networkId)
    this.#used6.delete(networkId)
  }
}

/** Returns the reserved IPv6 addresses: the gateway and the user's reservations. */
function reservedOf(network: NetworkDefinition): readonly string[] {
  const texts = network.subnets.flatMap((subnet) => [subnet.gateway ?? '', ...Object.values(subnet.reserved ?? {})])
  return texts.flatMap((text) => {
    const value = parseAddress6(addressPart(text))
    return value === undefined || !text.includes(':') ? [] : [formatAddress6(value)]
  })
}

function outside(address: string): Error {
  return invalidArgument(
    'address-outside',
    `invalid endpoint settings: no configured subnet or ip-range contain the IP address ${addressPart(address)}`,
  )
}
